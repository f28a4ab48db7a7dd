//! The replicated ledger, with real processes and a buyer who keeps buying.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use agora_clients::{BuyerClient, ItemId, SellerClient};
use agora_process::{ClusterFile, Role};
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::common::*;
use crate::market::{card, lamp, log_in, sign_up};

fn shop(data: &Path) -> ClusterFile {
    let mut file = small_cluster(data);
    file.financial.approval_rate = 1.0;
    file
}

async fn open_shop(file: &ClusterFile) -> (BuyerClient, ItemId) {
    let seller: SellerClient = sign_up(&file.seller, "mina").await;
    let item = seller.register_item(&lamp("lamp", 1_000_000)).await.unwrap().item_id;
    (sign_up(&file.buyer, "ada").await, item)
}

async fn buy(buyer: &BuyerClient, item: ItemId) {
    buyer.add_to_cart(item, 1).await.unwrap();
    buyer.purchase(&card()).await.unwrap();
}

/// The number of purchases in books that must balance.
fn audited_purchases(data: &Path) -> u64 {
    let audit: Value = serde_json::from_str(&done(&["audit", "--json"], data)).unwrap();
    audit["purchases"].as_u64().unwrap()
}

fn leader(data: &Path) -> String {
    let mut leader = None;
    until("the ledger has a leader", || {
        leader =
            processes(data).into_iter().find(|it| it["role"] == "financial" && it["raft_role"] == "leader");
        leader.is_some()
    });
    leader.unwrap()["name"].as_str().unwrap().to_owned()
}

/// Purchases, none of which may fail.
struct Load {
    bought: Arc<AtomicU64>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Load {
    fn start(buyer: BuyerClient, item: ItemId) -> Load {
        let (bought, stop) = (Arc::new(AtomicU64::new(0)), CancellationToken::new());
        let (count, stopped) = (Arc::clone(&bought), stop.clone());
        let task = tokio::spawn(async move {
            while !stopped.is_cancelled() {
                buy(&buyer, item).await;
                count.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        Load { bought, stop, task }
    }

    fn assert_progress(&self) {
        let before = self.bought.load(Ordering::Relaxed);
        until("two more purchases", || {
            assert!(!self.task.is_finished(), "a purchase failed");
            self.bought.load(Ordering::Relaxed) >= before + 2
        });
    }

    async fn end(self) -> u64 {
        self.stop.cancel();
        self.task.await.unwrap();
        self.bought.load(Ordering::Relaxed)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_lone_ledger_grows_and_then_survives_the_loss_of_each_member() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = shop(&data);
    let launcher = Launcher::up(&write(&file, directory.path()));
    let (buyer, item) = open_shop(&file).await;
    let load = Load::start(buyer, item);
    load.assert_progress();
    assert!(refused(&["replace-node", "financial"], &data).contains("can't be replaced now"));
    for name in ["financial-2", "financial-3"] {
        assert!(done(&["add-node", "financial"], &data).contains(&format!("{name}: added as a voter")));
    }
    // The frontends' file lists only the first member.
    for name in ["financial", "financial-2", "financial-3"] {
        done(&["kill", name], &data);
        load.assert_progress();
        audited_purchases(&data);
        replace(&[name], &data);
    }
    let frozen = leader(&data);
    done(&["pause", &frozen], &data);
    load.assert_progress();
    done(&["resume", &frozen], &data);
    until_replicas_agree("financial", 3, &data);
    assert!(refused(&["remove-node", "financial"], &data).contains("2 voters would be left"));
    done(&["add-node", "financial"], &data);
    remove("financial", &data);
    load.assert_progress();
    let bought = load.end().await;
    assert_eq!(audited_purchases(&data), bought);

    let (backup, restored) = (directory.path().join("shop.bak"), directory.path().join("restored"));
    done(&["backup", backup.to_str().unwrap()], &data);
    done(&["stop"], &data);
    drop(launcher);
    done(&["restore", backup.to_str().unwrap()], &restored);
    let _launcher = Launcher::start(&["--data", restored.to_str().unwrap()]);
    let members = ClusterFile::read(&restored.join("cluster.toml")).unwrap().members(Role::Financial);
    assert_eq!(members.into_keys().collect::<Vec<_>>(), [1, 2, 3]);
    buy(&log_in(&file.buyer, "ada").await, item).await;
    assert_eq!(audited_purchases(&restored), bought + 1);
    until_replicas_agree("financial", 3, &restored);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_ledger_takes_no_payment_until_its_charges_are_rebuilt() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = shop(&data);
    let _launcher = Launcher::up(&write(&file, directory.path()));
    let (buyer, item) = open_shop(&file).await;
    for _ in 0..3 {
        buy(&buyer, item).await;
    }
    done(&["kill", "financial"], &data);
    std::fs::remove_dir_all(data.join("financial")).unwrap();
    done(&["restart", "financial"], &data);
    // A frontend that has just started knows of no earlier payment.
    restart("buyer-1", &data);

    until("the ledger is reported", || {
        let health = cluster(&["health"], &data);
        health.status.code() == Some(2) && text(&health.stdout).contains("recover financial")
    });
    buyer.add_to_cart(item, 1).await.unwrap();
    let card = serde_json::json!({
        "card": { "name": "Ada", "number": "4111111111111111", "expiry": "12/2040", "security_code": "737" }
    });
    let purchase = reqwest::Client::new().post(file.url(file.buyer[0].address) + "/v1/purchases");
    let response = purchase.bearer_auth(buyer.token().unwrap()).json(&card).send().await.unwrap();
    assert_eq!(response.status(), 503);
    let totals = reqwest::get(file.url(file.financial.address) + "/ledger").await.unwrap();
    assert_eq!(totals.json::<Value>().await.unwrap()["approved"]["count"], 0);

    for expected in ["Rebuilt 3 charges", "the ledger had 3 already"] {
        let printed = done(&["recover", "financial"], &data);
        assert!(printed.contains(expected) && printed.contains("declined"), "{printed}");
    }
    buyer.purchase(&crate::market::card()).await.unwrap();
    assert_eq!(audited_purchases(&data), 4);
    until("healthy", || cluster(&["health"], &data).status.success());
    assert_eq!(cluster(&["recover", "product-1"], &data).status.code(), Some(2));
}

#[test]
fn init_replicates_the_ledger_across_three_hosts() {
    let members = |words: &str| {
        let printed = command_in(Path::new("."), words).output().unwrap().stdout;
        let members =
            ClusterFile::parse_toml(&text(&printed)).unwrap().endpoints(Role::Financial).into_iter();
        members.map(|it| format!("{} {}", it.name, it.host_port())).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(members("init --host a --host b"), "financial a:8000");
    assert_eq!(
        members("init --host a --host b --host c"),
        "financial a:8000, financial-2 b:8001, financial-3 c:8002"
    );
    assert_eq!(members("init --host a --host b --host c --financial 1"), "financial a:8000");
    assert!(members("init --financial 3").ends_with("financial-3 127.0.0.1:8002"));
}
