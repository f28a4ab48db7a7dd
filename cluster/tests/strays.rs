//! Nodes that start a group of their own, and what frontends and backups make of them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use agora_clients::{BuyerClient, ItemId, SellerClient};
use agora_runtime::{ClusterConfig, Endpoint, FreePorts};
use serde_json::Value;

use crate::common::*;
use crate::market::{card, lamp, log_in, sign_up};

/// The members of a group, of which the first is on the machine that loses its disk.
type Group = [&'static str; 3];

const CUSTOMER: Group = ["customer-1", "customer-2", "customer-3"];
const PRODUCT: Group = ["product-1", "product-2", "product-3"];
const LEDGER: Group = ["financial", "financial-2", "financial-3"];

/// A shop whose groups have grown from one node to three. It runs without a launcher.
struct Shop {
    processes: BTreeMap<&'static str, Background>,
    file: ClusterConfig,
    current: PathBuf,
    /// The cluster file from before the growth.
    stale: PathBuf,
}

impl Shop {
    fn grow(root: &Path, ports: &mut FreePorts) -> Shop {
        let mut file = small_cluster(&root.join("data"));
        file.financial.approval_rate = 1.0;
        file.buyer.push(Endpoint {
            tcp: None,
            name: "buyer-2".into(),
            address: ports.next().unwrap().into(),
        });
        let (stale, current) = (write(&file, root), root.join("current.toml"));
        let mut launcher = Launcher::up(&stale);
        for group in ["customer", "product", "financial"].repeat(2) {
            done(&["add-node", group], &file.data);
        }
        done(&["stop"], &file.data);
        launcher.ended();
        let file = ClusterConfig {
            data: file.data.clone(),
            ..ClusterConfig::read(&file.data.join("cluster.toml")).unwrap()
        };
        fs::write(&current, file.to_toml().unwrap()).unwrap();
        let mut shop = Shop { processes: BTreeMap::new(), file, current, stale };
        for name in [CUSTOMER, PRODUCT, LEDGER, ["buyer-1", "buyer-2", "seller-1"]].concat() {
            shop.start(name);
        }
        shop
    }

    fn start(&mut self, name: &'static str) {
        self.start_with(name, &self.current.clone());
    }

    fn start_with(&mut self, name: &'static str, config: &Path) {
        self.processes.remove(name);
        let mut serve = Command::new(PROGRAM);
        serve.args(["serve", name, "--config"]).arg(config).stdout(Stdio::null());
        serve.stderr(File::create(self.current.with_file_name(name)).unwrap());
        self.processes.insert(name, Background(serve.spawn().unwrap()));
    }

    /// Waits until a process answers with this status and these words.
    async fn until_get(&self, name: &str, path: &str, status: u16, words: &str) {
        let ledger = self.file.endpoints(agora_runtime::Role::Financial);
        let all = [&self.file.customer[..], &self.file.product, &self.file.buyer, ledger].concat();
        let url = self.file.url(&all.iter().find(|it| it.name == name).unwrap().address) + path;
        let (began, mut last) = (Instant::now(), (0, String::new()));
        while last.0 != status || !last.1.contains(words) {
            let log = || fs::read_to_string(self.current.with_file_name(name)).unwrap();
            assert!(began.elapsed() < TIMEOUT, "{name}{path}: {last:?}, not {status} {words}\n{}", log());
            tokio::time::sleep(Duration::from_millis(20)).await;
            if let Ok(response) = ledger_http(&self.file).get(&url).send().await {
                last = (response.status().as_u16(), response.text().await.unwrap_or_default());
            }
        }
    }

    /// Stops these groups, and starts the first node of each with the stale file and an empty directory.
    fn start_strays(&mut self, groups: &[Group]) {
        self.processes.retain(|name, _| !groups.concat().contains(name));
        for [stray, ..] in groups {
            fs::rename(self.file.data_of(stray), self.file.data_of(stray).with_extension("real")).unwrap();
            self.start_with(stray, &self.stale.clone());
        }
        self.start("buyer-2");
    }

    /// Gives a stray its own data back.
    async fn repair(&mut self, stray: &'static str) {
        self.processes.remove(stray);
        fs::remove_dir_all(self.file.data_of(stray)).unwrap();
        fs::rename(self.file.data_of(stray).with_extension("real"), self.file.data_of(stray)).unwrap();
        self.start(stray);
        self.until_get(stray, "/readyz", 200, "").await;
    }

    fn run(&self, words: &str) -> (i32, String) {
        run_in(self.current.parent().unwrap(), words)
    }
}

/// Users of a frontend that keeps running, and of one that starts beside each stray.
struct Users {
    seller: SellerClient,
    buyers: [BuyerClient; 2],
    newest: ItemId,
    purchases: u64,
}

impl Users {
    /// A stray would not know the sessions or the item, would number items anew, or would keep a charge from the backup.
    async fn assert_served_by(&mut self, shop: &Shop) {
        for buyer in self.buyers.iter().cycle().take(4) {
            buyer.add_to_cart(self.newest, 1).await.unwrap();
            buyer.purchase(&card()).await.unwrap();
            self.purchases += 1;
            let item =
                self.seller.register_item(&lamp(&format!("lamp {}", self.purchases), 1)).await.unwrap();
            assert!(item.item_id > std::mem::replace(&mut self.newest, item.item_id));
        }
        let (code, printed) = shop.run(&format!("backup {}.bak --config current.toml", self.purchases));
        assert_eq!(code, 0, "{printed}");
        let (code, printed) = shop.run(&format!("restore {}.bak --check", self.purchases));
        assert!(code == 0 && printed.contains(&format!("purchases: {} ", self.purchases)), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_real_nodes_serve_every_call_and_a_stray_serves_none() {
    let (root, mut ports) = (tempfile::tempdir().unwrap(), FreePorts::claim(1).unwrap());
    let mut shop = Shop::grow(root.path(), &mut ports);
    let seller: SellerClient = sign_up(&shop.file.seller, "mina").await;
    let newest = seller.register_item(&lamp("lamp", 1)).await.unwrap().item_id;
    let buyers = [sign_up(&shop.file.buyer[..1], "ada").await, log_in(&shop.file.buyer[1..], "ada").await];
    let mut users = Users { seller, buyers, newest, purchases: 0 };

    // The other stores expose a single stray. Its peers start only after it has bootstrapped.
    for group @ [stray, second, third] in [CUSTOMER, PRODUCT, LEDGER] {
        shop.start_strays(&[group]);
        shop.until_get(stray, "/readyz", 503, "is not the shop's").await;
        shop.start(second);
        shop.start(third);
        users.assert_served_by(&shop).await;
        shop.until_get(stray, "/readyz", 503, "another group").await;
        shop.repair(stray).await;
    }

    // Three strays create a shop of their own, which only the clients can doubt.
    let groups = [CUSTOMER, PRODUCT, LEDGER];
    shop.start_strays(&groups);
    tokio::join!(
        shop.until_get("buyer-1", "/readyz", 503, "another shop"),
        shop.until_get("buyer-2", "/readyz", 503, "outside its shop"),
    );
    let (code, printed) = shop.run("backup fork.bak --config current.toml --timeout 1s");
    assert!(code == 1 && !root.path().join("fork.bak").exists(), "{printed}");
    groups.iter().flat_map(|group| &group[1..]).for_each(|name| shop.start(name));
    users.assert_served_by(&shop).await;
    for [stray, ..] in groups {
        shop.until_get(stray, "/readyz", 503, "another group").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_frontends_follow_a_restore() {
    let root = tempfile::tempdir().unwrap();
    let mut file = small_cluster(&root.path().join("data"));
    file.financial.approval_rate = 1.0;
    let _launcher = Launcher::up(&write(&file, root.path()));
    let seller: SellerClient = sign_up(&file.seller, "mina").await;
    let item = seller.register_item(&lamp("lamp", 5)).await.unwrap().item_id;
    let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
    let (backup, restored) = (root.path().join("shop.bak"), root.path().join("restored"));
    done(&["backup", backup.to_str().unwrap()], &file.data);
    done(&["restore", backup.to_str().unwrap()], &restored);
    let lost: BuyerClient = sign_up(&file.buyer, "lost").await;
    lost.add_to_cart(item, 1).await.unwrap();

    let nodes = [CUSTOMER[0], PRODUCT[0], LEDGER[0]];
    for name in nodes {
        done(&["kill", name], &file.data);
        fs::remove_dir_all(file.data_of(name)).unwrap();
        fs::rename(restored.join(name), file.data_of(name)).unwrap();
    }
    nodes.into_iter().for_each(|name| restart(name, &file.data));
    assert_eq!(lost.add_to_cart(item, 1).await.unwrap_err().code(), Some("invalid_session"));
    buyer.add_to_cart(item, 1).await.unwrap();
    buyer.purchase(&card()).await.unwrap();
    let audit: Value = serde_json::from_str(&done(&["audit", "--json"], &file.data)).unwrap();
    assert_eq!(audit["purchases"], 1);
}
