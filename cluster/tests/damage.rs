//! Rot and deleted directories.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use agora_clients::model::Page;
use agora_clients::{BuyerClient, ItemId, SellerClient};
use agora_machine::CLUSTER_VERSION;
use agora_runtime::ClusterConfig;

use crate::common::*;
use crate::market::{card, lamp, sign_up, until_version};

/// A shop that scrubs every two seconds, with a buyer, a seller and an item.
pub struct Shop {
    pub launcher: Launcher,
    pub file: ClusterConfig,
    pub buyer: BuyerClient,
    pub item: ItemId,
    home: tempfile::TempDir,
}

impl Shop {
    pub async fn open(customer_nodes: usize, product_nodes: usize) -> Shop {
        Shop::with_settings(customer_nodes, product_nodes, "").await
    }

    async fn with_settings(customer_nodes: usize, product_nodes: usize, settings: &str) -> Shop {
        let home = tempfile::tempdir().unwrap();
        let mut file = small_cluster_of(customer_nodes, product_nodes, &home.path().join("data"));
        file.financial.approval_rate = 1.0;
        let config = write(&file, home.path());
        fs::write(&config, file.to_toml().unwrap() + "\n[history]\nscrub_interval_s = 2\n" + settings)
            .unwrap();
        let launcher = Launcher::up(&config);
        until_version(&file, CLUSTER_VERSION);
        let seller: SellerClient = sign_up(&file.seller, "sam").await;
        let item = seller.register_item(&lamp("lamp", 100)).await.unwrap().item_id;
        Shop { launcher, buyer: sign_up(&file.buyer, "ada").await, file, item, home }
    }

    async fn buy(&self) {
        self.buyer.add_to_cart(self.item, 1).await.unwrap();
        self.buyer.purchase(&card()).await.unwrap();
    }

    fn run(&self, words: &str) -> (i32, String) {
        run_in(self.home.path(), words)
    }

    fn must(&self, words: &str) {
        let (code, output) = self.run(words);
        assert_eq!(code, 0, "{words}: {output}");
    }

    fn alarm(&self, name: &str, kind: &str) -> Option<String> {
        let status = status_of(name, &self.file.data);
        let alarm = status["alarms"].as_array()?.iter().find(|alarm| alarm["kind"] == kind)?;
        Some(alarm["detail"].as_str()?.into())
    }

    /// A node's files that have `part` in their path, but for those of the history engine's own keyspace.
    fn files(&self, name: &str, part: &str) -> Vec<PathBuf> {
        let is_wanted = |path: &str| path.contains(part) && !path.contains("/keyspaces/0/");
        files(&self.file.data_of(name)).into_iter().filter(|path| is_wanted(path.to_str().unwrap())).collect()
    }

    /// Flips a bit in each such file until the node notices, since it may replace them first. Returns the files.
    fn rot(&self, name: &str, part: &str, at: fn(u64) -> u64) -> Vec<PathBuf> {
        let (mut seen, mut flipped) = (Vec::new(), Vec::new());
        until(&format!("{name} is marked"), || {
            // A file from the previous round is complete by now.
            for path in std::mem::replace(&mut seen, self.files(name, part)) {
                if !flipped.contains(&path) && flip(&path, at).is_ok() {
                    flipped.push(path);
                }
            }
            self.alarm(name, "damaged").is_some() || self.file.data_of(name).join("repairs").exists()
        });
        flipped
    }

    async fn assert_whole(&self, purchases: usize) {
        until("it is healthy", || self.run("health").0 == 0);
        self.buy().await;
        assert_eq!(self.buyer.orders(&Page::default()).await.unwrap().orders.len(), purchases + 1);
        self.must("audit");
    }
}

fn files(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn flip(path: &Path, at: fn(u64) -> u64) -> std::io::Result<()> {
    let (file, mut byte) = (File::options().read(true).write(true).open(path)?, [0]);
    let at = at(file.metadata()?.len());
    file.read_exact_at(&mut byte, at)?;
    file.write_all_at(&[byte[0] ^ 1], at)
}

/// No call reads the end of a history file, so only a scrub finds this byte.
fn last_byte(length: u64) -> u64 {
    length.saturating_sub(1)
}

#[tokio::test(flavor = "multi_thread")]
async fn running_nodes_with_rot_repair_themselves_and_health_warns_afterwards() {
    let shop = Shop::open(3, 3).await;
    shop.buy().await;
    let pids = shop.launcher.pids();
    for name in ["customer-2", "product-2"] {
        shop.rot(name, "/tables/", last_byte);
        until("it is repaired", || shop.run(&format!("logs {name}")).1.contains("the repair is complete"));
        assert_ne!(shop.files(name, "/repairs/"), [] as [PathBuf; 0], "the old data stays for a day");
    }
    shop.assert_whole(1).await;
    assert_eq!(alive(&pids), pids);
    until("health warns", || {
        let (code, health) = shop.run("health");
        code == 0 && health.contains("warning: customer-2, product-2: it has repaired itself once")
    });
    for (node, repairs) in shop.file.product.iter().zip([0, 1, 0]) {
        let metrics =
            reqwest::get(format!("http://{}/metrics", node.address)).await.unwrap().text().await.unwrap();
        assert!(
            metrics.contains(&format!("agora_recent_repairs{{database=\"product\"}} {repairs}\n")),
            "{metrics}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_with_rot_in_different_places_stays_marked_until_it_is_replaced_without_loss() {
    // Otherwise the first node would be repaired before the second has its rot.
    let shop = Shop::with_settings(3, 3, "[repair]\nautomatic = false\n").await;
    shop.buy().await;
    std::thread::scope(|scope| {
        for group in ["customer", "product"] {
            let (shop, name) = (&shop, format!("{group}-1"));
            scope.spawn(move || shop.rot(&format!("{group}-2"), "/base-", last_byte));
            scope.spawn(move || {
                let flipped = shop.rot(&name, "/tables/", last_byte);
                shop.must(&format!("kill {name}"));
                // Now only the mark tells of it.
                flipped.iter().for_each(|path| _ = flip(path, last_byte));
            });
        }
    });
    for name in ["customer-1", "product-1"] {
        until("a restart names the cause", || {
            shop.run(&format!("restart {name}")).1.contains("restarted, but its data is corrupt")
        });
        until("it remembers", || shop.alarm(name, "damaged").is_some());
    }
    until("health names the remedy", || {
        let (code, health) = shop.run("health");
        assert_ne!(code, 0, "{health}");
        health.contains("corrupt") && health.contains("replace-node")
    });
    shop.must("backup shop.bak");
    for name in ["customer-1", "product-1", "customer-2", "product-2"] {
        replace(&[name], &shop.file.data);
    }
    shop.assert_whole(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ledger_of_one_can_follow_its_advice() {
    let shop = Shop::open(1, 1).await;
    let ledger = shop.file.data_of("financial");
    shop.buy().await;
    let flipped = shop.rot("financial", "/base-", last_byte);
    let advice = until_health(shop.home.path(), "--data data", 2, &["`agora recover financial --into DIR`"]);
    assert!(!advice.contains("replace-node"), "{advice}");
    until("the checkpoint is rewritten from memory", || !flipped.iter().any(|path| path.exists()));
    shop.must("kill financial");
    shop.must("recover financial --into new");
    fs::remove_dir_all(&ledger).unwrap();
    fs::rename(shop.home.path().join("new/financial"), &ledger).unwrap();
    restart("financial", &shop.file.data);
    shop.assert_whole(1).await;

    // Payments have no second copy in memory.
    shop.rot("financial", "/tables/", |_| 40);
    shop.must("kill financial");
    let (code, advice) = shop.run("recover financial --into new");
    assert!(code == 1 && advice.trim_end().ends_with("run `agora recover financial`"), "{advice}");
    fs::remove_dir_all(&ledger).unwrap();
    shop.run("restart financial");
    shop.must("recover financial");
    shop.assert_whole(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_whose_directories_are_all_deleted_ask_for_a_backup_and_give_a_whole_one() {
    let mut shop = Shop::open(1, 1).await;
    let names = ["customer-1", "product-1", "financial"];
    shop.buy().await;
    until("history is in files", || names.iter().all(|name| !shop.files(name, "/tables/").is_empty()));
    shop.buy().await;
    for path in names.map(|name| shop.file.data_of(name)) {
        until("it is deleted", || fs::remove_dir_all(&path).is_ok());
    }
    for name in names {
        until("it asks for a backup", || {
            shop.alarm(name, "deleted").is_some_and(|it| it.contains("back up now"))
        });
        until("it has needed a new file", || {
            shop.run(&format!("logs {name}")).1.contains("scrub is incomplete")
        });
    }
    until("health calls for action", || shop.run("health").0 == 2);
    shop.must("backup shop.bak");
    assert_eq!(alive(&shop.launcher.pids()), shop.launcher.pids());
    shop.launcher.crash();
    fs::remove_dir_all(&shop.file.data).unwrap();
    shop.must("restore shop.bak --data data");
    shop.launcher = Launcher::start(&["--data", shop.file.data.to_str().unwrap()]);
    shop.assert_whole(2).await;
}
