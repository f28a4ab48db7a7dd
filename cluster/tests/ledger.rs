//! The replicated ledger, with real processes and a buyer who keeps buying.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use agora_clients::{BuyerClient, Cents, ItemId, SellerClient};
use agora_frontends::payment::{Card, Payment, PaymentClient};
use agora_proto::financial::SNAPSHOT_PATH;
use agora_proto::shop::shop_client::ShopClient;
use agora_proto::shop::{DescribeRequest, HEADER, Wanted};
use agora_runtime::{ClusterConfig, Role};
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::common::*;
use crate::market::{PATIENT_PAYMENTS, card, lamp, log_in, sign_up};

fn shop(data: &Path) -> ClusterConfig {
    let mut file = small_cluster(data);
    file.financial.approval_rate = 1.0;
    file
}

async fn open_shop(file: &ClusterConfig) -> (BuyerClient, ItemId) {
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
    let leader = until_some("the ledger has a leader", || {
        processes(data).into_iter().find(|it| it["role"] == "financial" && it["raft_role"] == "leader")
    });
    leader["name"].as_str().unwrap().to_owned()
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
    // The frontend's file lists only the first member, which it polls for the others.
    until("the frontend knows both", || {
        let log = std::fs::read_to_string(data.join("logs/buyer-1.log")).unwrap();
        log.matches("a member was added").count() >= 2
    });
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
    until_refused(&["remove-node", "financial"], &data, "2 voters would be left");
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
    let written = ClusterConfig::read(&restored.join("cluster.toml")).unwrap();
    assert_eq!(written.members(Role::Financial).into_keys().collect::<Vec<_>>(), [1, 2, 3]);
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
    restart_unready("financial", &data);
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
    let purchase = reqwest::Client::new().post(file.url(&file.buyer[0].address) + "/v1/purchases");
    let response = purchase.bearer_auth(buyer.token().unwrap()).json(&card).send().await.unwrap();
    assert_eq!(response.status(), 503);
    let url = file.url(&file.financial.members[0].address);
    let mut ledger = ShopClient::new(channel(&file, Role::Financial));
    let wanted = Wanted::Rebuild(ledger.describe(DescribeRequest::default()).await.unwrap().get_ref().group);
    let totals = ledger_http(&file).get(url + "/ledger").header(HEADER, wanted.to_header().unwrap());
    let totals: Value = totals.send().await.unwrap().json().await.unwrap();
    // A void is not confirmed either, since the real ledger may hold the charge.
    assert_eq!((&totals["approved"]["count"], &totals["voided_unseen"]), (&0.into(), &0.into()));

    let backup = directory.path().join("shop.bak");
    until_refused(&["backup", backup.to_str().unwrap()], &data, "recover financial");
    assert!(!backup.exists());

    for expected in ["Rebuilt 3 charges", "the ledger had 3 already"] {
        let printed = done(&["recover", "financial"], &data);
        assert!(printed.contains(expected) && printed.contains("declined"), "{printed}");
    }
    buyer.purchase(&crate::market::card()).await.unwrap();
    assert_eq!(audited_purchases(&data), 4);
    until("healthy", || cluster(&["health"], &data).status.success());
    assert_eq!(cluster(&["recover", "product-1"], &data).status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_second_ledger_is_neither_filled_nor_backed_up() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = shop(&data);
    let stale = write(&file, directory.path());
    let _launcher = Launcher::up(&stale);
    let (buyer, item) = open_shop(&file).await;
    buy(&buyer, item).await;
    for _ in 0..2 {
        done(&["add-node", "financial"], &data);
    }
    for name in ["financial-3", "financial-2", "financial"] {
        done(&["kill", name], &data);
    }
    std::fs::remove_dir_all(data.join("financial")).unwrap();
    let mut serve = std::process::Command::new(PROGRAM);
    serve.args(["serve", "financial", "--config"]).arg(&stale).stderr(Stdio::null());
    let _second = Background(serve.spawn().unwrap());
    until_health(directory.path(), "--config small.toml", 2, &["financial service: not the shop's"]);
    std::thread::scope(|scope| {
        scope.spawn(|| restart("financial-2", &data));
        restart("financial-3", &data);
    });
    restart("buyer-1", &data);

    until_refused(&["recover", "financial"], &data, "belong to different groups");
    buy(&buyer, item).await;
    assert_eq!(audited_purchases(&data), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_voids_the_charge_of_an_aborted_purchase() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = shop(&directory.path().join("data"));
    file.financial.approval_rate = 0.0;
    let _launcher = Launcher::up(&write(&file, directory.path()));
    let (buyer, item) = open_shop(&file).await;
    buyer.add_to_cart(item, 1).await.unwrap();
    buyer.purchase(&card()).await.unwrap_err();
    let url = file.url(&file.financial.members[0].address);
    let snapshot =
        ledger_http(&file).get(url.clone() + SNAPSHOT_PATH).send().await.unwrap().bytes().await.unwrap();
    let aborted = agora_ledger::snapshot::read(&snapshot[..]).next().unwrap().unwrap().transaction_id;

    // A ledger in which that purchase is charged, as if its void were lost.
    done(&["kill", "financial"], &file.data);
    std::fs::remove_dir_all(file.data_of("financial")).unwrap();
    file.financial.approval_rate = 1.0;
    std::fs::write(file.data.join("cluster.toml"), file.to_toml().unwrap()).unwrap();
    restart_unready("financial", &file.data);
    done(&["recover", "financial"], &file.data);
    let agora_clients::model::Card { name, number, expiry, security_code } = card();
    let payment = Payment {
        transaction_id: &aborted,
        card: &Card { name, number, expiry, security_code },
        amount: Cents(2490),
    };
    assert!(
        PaymentClient::with_dialer(url, PATIENT_PAYMENTS, &file.dialer(Role::Financial).unwrap())
            .unwrap()
            .authorize(&payment)
            .await
            .unwrap()
            .approved
    );
    assert_eq!(cluster(&["audit"], &file.data).status.code(), Some(1));
    assert!(done(&["recover", "financial"], &file.data).contains("Voided the charges of 1 aborted"));
    assert_eq!(audited_purchases(&file.data), 0);
}

#[test]
fn members_that_the_file_lists_beside_an_existing_ledger_are_added() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = shop(&directory.path().join("data"));
    let mut launcher = Launcher::up(&write(&file, directory.path()));
    done(&["stop"], &file.data);
    launcher.ended();
    agora_admin::addresses::set_ledger_members(&mut file, 3);
    let config = write(&file, directory.path());
    let mut up = std::process::Command::new(PROGRAM);
    let _up = Background(up.arg("up").arg("--config").arg(config).stdout(Stdio::null()).spawn().unwrap());
    until("the first member serves", || {
        cluster(&["status"], &file.data).status.success()
            && status_of("financial", &file.data)["ready"] == true
    });
    assert!(
        done(&["add-node", "financial", "--name", "financial-3"], &file.data).contains("financial-3: added")
    );
    assert!(done(&["add-node", "financial"], &file.data).contains("financial-2: added"));
    until_replicas_agree("financial", 3, &file.data);
}

#[test]
fn init_replicates_the_ledger_across_three_hosts() {
    let home = tempfile::tempdir().unwrap();
    let members = |words: &str| {
        let printed = command_in(home.path(), words).output().unwrap().stdout;
        let file = ClusterConfig::parse_toml(&text(&printed)).unwrap();
        let members = file.endpoints(Role::Financial).iter();
        members.map(|it| format!("{} {}", it.name, it.address)).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(members("init --host a --host b"), "financial a:8000, financial-2 b:8001");
    assert_eq!(
        members("init --host a --host b --host c"),
        "financial a:8000, financial-2 b:8001, financial-3 c:8002"
    );
    assert_eq!(members("init --host a --host b --host c --financial 1"), "financial a:8000");
    assert!(members("init --financial 3").ends_with("financial-3 127.0.0.1:8002"));
}
