//! Data written by a release opens whole. Never regenerate the fixtures.
//!
//! There is an archive `RELEASE-WAL.tar.gz` for each release and kind of product WAL. Each has:
//! - `data/`: the directories of three customer nodes, three product nodes and the ledger, after kill -9.
//! - `shop.bak`: a backup of the same state, and `TABLE.jsonl`: its exports.
//! - `calls.jsonl`: reads, and mutations with their idempotency keys, as that release answered them to the seller
//!   mina and the buyer ada.
//!
//! In those of 97b8a18, one round of trade is in the checkpoints, one in the journals, and the last account and
//! item are only in the WALs.
//!
//! Those of dceeebc were written by its release build under `agora up`, through the REST API, with a ledger of
//! three. A round of trade lists and edits items with details, buys them with and without an address, and leaves
//! lines paid, shipped, cancelled, and refunded with and without a restock.
//! 1. The first round was backed up and restored, which put it into the checkpoints and the history stores.
//! 2. The second round is in the journals. It also refunds a line of the first, and rotates the JWT key.
//! 3. All processes were killed right after one more purchase and cancellation, so that the nodes need their WALs.
//! 4. The release then ran on a copy of the directories, for the reads, the exports and the backup.
//!
//! Those of d048094 were made in the same steps, by its test build. A second seller, noor, has a feed of her own.
//! Items are edited and removed after their sale, so that only the lines have the details they were bought with.
//! - A purchase between the backup and the restore left a cursor that has expired.
//! - Every node scrubbed before the second round, which put the shop's identity into the checkpoints too.
//! - `old/` has copies of two nodes from before that scrub. Their peers have seen later stamps of them.
//! - `shop.jsonl` has the shop's id, and the cursor at the end of mina's feed.
//!
//! Those of 407d57e were made in the same four steps, by its test build. Their rounds also buy with expected lines and
//! a saved cart's version, and correct a tracking note. noor's password was reset. Between the rounds, a node repaired
//! itself after a flipped bit: customer-2 with the WAL in files, and product-2 with the one in sled.
//!
//! Those of 0cb04b2 were made in the same four steps, by its release build, in a shop whose currency is EUR. Their rounds
//! also buy with quotes, have a stale one refused, and take back a vote by a cancellation. In each round, the operator
//! disables a further seller, whose item stays off sale, and refunds that seller's line. noor was disabled and enabled again.
//! - The same nodes repaired themselves, and still have their old data in `repairs/`, with its flipped bit.
//! - Every node has a `position`, and so has that old data. `shop.jsonl` also has the ids of the three groups.
//!
//! They were packed with `tar --sparse`, because each history store preallocates 64 MiB. The recorded keys, events
//! and JWT keys do not expire as the archives age, because downtime counts for at most 15 minutes. The nodes of
//! d048094 start with a scrub once theirs is overdue.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use agora_clients::model::{DetailedSale, EventKind, EventStart, Page};
use agora_clients::{BuyerClient, SellerClient};
use agora_launcher::StartOptions;
use agora_machine::CLUSTER_VERSION;
use agora_proto::Currency;
use agora_runtime::{ClusterConfig, LogStore};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::{
    Launcher, answered, command_in, done, processes, run_in, serve, small_cluster_of, until, until_health,
    until_replicas_agree, write,
};
use crate::market::{card, log_in, set_clocks};

const WALS: [(&str, LogStore); 2] = [("files", LogStore::Files), ("sled", LogStore::Sled)];

struct Release {
    commit: &'static str,
    has_replicated_ledger: bool,
    has_identity_and_events: bool,
    currency: &'static str,
    /// The tables that it could export.
    tables: &'static [&'static str],
}

const RELEASE_97B8A18: Release = Release {
    commit: "97b8a18",
    has_replicated_ledger: false,
    has_identity_and_events: false,
    currency: "USD",
    tables: &["accounts", "items", "purchases", "charges"],
};
const RELEASE_DCEEEBC: Release = Release {
    commit: "dceeebc",
    has_replicated_ledger: true,
    has_identity_and_events: false,
    currency: "USD",
    tables: &["accounts", "items", "purchases", "charges", "refunds"],
};
const RELEASE_D048094: Release =
    Release { commit: "d048094", has_identity_and_events: true, ..RELEASE_DCEEEBC };
const RELEASE_407D57E: Release = Release { commit: "407d57e", ..RELEASE_D048094 };
const RELEASE_0CB04B2: Release = Release { commit: "0cb04b2", currency: "EUR", ..RELEASE_407D57E };

/// What the cluster starts from.
#[derive(Clone, Copy)]
enum Origin {
    Directories,
    Backup,
}

impl Release {
    fn unpack(&self, log: &str) -> TempDir {
        let root = tempfile::tempdir().unwrap();
        let archive = format!("{}/tests/fixtures/{}-{log}.tar.gz", env!("CARGO_MANIFEST_DIR"), self.commit);
        assert!(
            Command::new("tar").args(["-xzf", &archive, "-C"]).arg(root.path()).status().unwrap().success()
        );
        root
    }

    /// The processes that wrote the fixtures, on free ports.
    fn cluster(&self, data: &Path) -> ClusterConfig {
        let mut options = StartOptions::new(small_cluster_of(3, 3, data));
        if self.has_replicated_ledger {
            options.replicate_ledger();
        }
        options.config.shop.currency = Currency::from_code(self.currency).unwrap();
        options.config
    }
}

fn parse(lines: &str) -> Vec<Value> {
    assert!(!lines.is_empty());
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn recorded(fixture: &Path, name: &str) -> Vec<Value> {
    parse(&std::fs::read_to_string(fixture.join(format!("{name}.jsonl"))).unwrap())
}

/// Equal, except that objects may have gained fields.
fn extends(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(name, old)| new.get(name).is_some_and(|new| extends(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| extends(new, old))
        }
        _ => new == old,
    }
}

async fn send(call: &Value, frontend: &str, token: &str) -> (u16, Value) {
    let [method, path] = ["method", "path"].map(|field| call[field].as_str().unwrap());
    let mut request = reqwest::Client::new().request(method.parse().unwrap(), format!("{frontend}{path}"));
    if let Some(key) = call["key"].as_str() {
        request = request.header("Idempotency-Key", key).json(&call["body"]);
    }
    let response = answered(request.bearer_auth(token)).await;
    (response.status().as_u16(), response.json().await.unwrap())
}

async fn replay(calls: &[Value], file: &ClusterConfig) {
    for user in ["mina", "noor", "ada"] {
        let mut calls = calls.iter().filter(|call| call["user"] == user).peekable();
        let (frontends, token) = match (user, calls.peek()) {
            (_, None) => continue,
            ("ada", _) => (&file.buyer, BuyerClient::token(&log_in(&file.buyer, user).await)),
            _ => (&file.seller, SellerClient::token(&log_in(&file.seller, user).await)),
        };
        for call in calls {
            let (status, body) = send(call, &file.url(&frontends[0].address), token.as_ref().unwrap()).await;
            let is_same = call["status"] == status && extends(&body, &call["response"]);
            assert!(is_same, "{status} {body} for {call}");
        }
    }
}

/// A refund needs the release's records in all three groups: the order, the item and the charge.
async fn refund_old_sale(frontend: &str, token: &str, lines: &[Value]) {
    // The exports of 97b8a18 have no status, and all of its lines are paid.
    let line = lines.iter().find(|line| line["status"].is_null() || line["status"] == "paid").unwrap();
    let [purchase, item] = ["purchase_id", "item_id"].map(|field| line[field].as_str().unwrap());
    let path = format!("/v1/sales/{purchase}/{item}/refund");
    let call = json!({ "method": "POST", "path": path, "key": "new-refund", "body": { "restock": true } });
    let (status, body) = send(&call, frontend, token).await;
    assert_eq!(status, 200, "{body} for {line}");
}

/// Waits until all three stores serve one shop, and returns its id.
fn shop_id(file: &ClusterConfig) -> Value {
    let mut shops = Vec::new();
    until("all three stores have one identity", || {
        let nodes = processes(&file.data)
            .into_iter()
            .filter(|node| node["role"] != "buyer" && node["role"] != "seller");
        shops = nodes.map(|node| node["shop"].clone()).collect();
        shops.iter().all(|shop| shop.is_string() && *shop == shops[0])
    });
    shops.remove(0)
}

async fn serves_everything(release: &Release, mut file: ClusterConfig, fixture: &Path, origin: Origin) {
    file.financial.approval_rate = 1.0;
    let _launcher = Launcher::up(&write(&file, fixture));
    // A ledger of one reports no version, so only the two databases are counted.
    until("the databases have the current cluster version", || {
        let nodes = processes(&file.data).into_iter().filter(|node| node["role"] != "financial");
        nodes.filter(|node| node["cluster_version"] == CLUSTER_VERSION).count() == 6
    });
    let shop = shop_id(&file);
    replay(&recorded(fixture, "calls"), &file).await;
    for &table in release.tables {
        let rows = parse(&done(&["export", table, "--format", "jsonl"], &file.data)).into();
        assert!(extends(&rows, &recorded(fixture, table).into()), "{table}: {rows}");
    }
    let buyer: BuyerClient = log_in(&file.buyer, "ada").await;
    let purchase = buyer.purchase(&card()).await.unwrap().purchase_id;
    let seller: SellerClient = log_in(&file.seller, "mina").await;
    let frontend = file.url(&file.seller[0].address);
    refund_old_sale(&frontend, &seller.token().unwrap(), &recorded(fixture, "purchases")).await;
    if release.has_identity_and_events {
        let before = recorded(fixture, "shop").remove(0);
        match origin {
            Origin::Directories => assert_eq!(shop, before["id"]),
            Origin::Backup => assert_ne!(shop, before["id"]),
        }
        let cursor = EventStart::After(before["cursor"].as_str().unwrap().into());
        let events = seller.events(&cursor, None, Duration::ZERO).await.unwrap().events;
        let events = Vec::from_iter(events.iter().map(|event| (event.kind, event.purchase_id == purchase)));
        assert_eq!(events, [(EventKind::Paid, true), (EventKind::Refunded, false)]);
    }
    // A sale without details on record shows its item's, for as long as there is one.
    let sales = async || seller.detailed_sales(None, &Page::default()).await.unwrap().sales;
    if let Some(oldest) = sales().await.into_iter().rfind(|it| !it.details.sku.is_empty()) {
        seller.remove_item(oldest.sale.item_id).await.unwrap();
        let is_same = |it: &DetailedSale| it.sale == oldest.sale && it.details == oldest.details;
        assert_eq!(sales().await.iter().any(is_same), release.has_identity_and_events);
    }
    done(&["audit"], &file.data);
    until_replicas_agree("customer", 3, &file.data);
    until_replicas_agree("product", 3, &file.data);
    if release.has_replicated_ledger {
        until_replicas_agree("financial", 3, &file.data);
    }
}

async fn directories_open_whole(release: &Release) {
    for (log, store) in WALS {
        let fixture = release.unpack(log);
        let mut file = release.cluster(&fixture.path().join("data"));
        file.log.product = store;
        serves_everything(release, file, fixture.path(), Origin::Directories).await;
    }
}

async fn backup_restores_whole(release: &Release) {
    let fixture = release.unpack("sled");
    let file = release.cluster(&fixture.path().join("restored"));
    let (backup, config) = (fixture.path().join("shop.bak"), write(&file, fixture.path()));
    done(&["restore", backup.to_str().unwrap(), "--config", config.to_str().unwrap()], &file.data);
    serves_everything(release, file, fixture.path(), Origin::Backup).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_directories_and_ledger_of_97b8a18_open_whole() {
    directories_open_whole(&RELEASE_97B8A18).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_97b8a18_restores_whole() {
    backup_restores_whole(&RELEASE_97B8A18).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_directories_and_ledger_of_dceeebc_open_whole() {
    directories_open_whole(&RELEASE_DCEEEBC).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_dceeebc_restores_whole() {
    backup_restores_whole(&RELEASE_DCEEEBC).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_directories_of_d048094_open_whole_as_the_same_shop() {
    directories_open_whole(&RELEASE_D048094).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_d048094_restores_whole_as_a_new_shop() {
    backup_restores_whole(&RELEASE_D048094).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_directories_of_407d57e_open_whole_as_the_same_shop() {
    directories_open_whole(&RELEASE_407D57E).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_407d57e_restores_whole_as_a_new_shop() {
    backup_restores_whole(&RELEASE_407D57E).await;
}

#[test]
fn the_repair_of_a_node_of_407d57e_is_on_record() {
    for (log, name) in [("files", "customer-2"), ("sled", "product-2")] {
        let fixture = RELEASE_407D57E.unpack(log);
        assert_eq!(agora_storage::Repair::all(&fixture.path().join("data").join(name)).unwrap().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_directories_of_0cb04b2_open_whole_as_the_same_shop() {
    directories_open_whole(&RELEASE_0CB04B2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_0cb04b2_restores_whole_as_a_new_shop() {
    backup_restores_whole(&RELEASE_0CB04B2).await;
}

/// A directory also opens if its position can't be read, so a start would not show that the positions were lost.
#[test]
fn positions_of_0cb04b2_name_their_shop_group_and_member() {
    let groups = [
        ("customer", ["customer-1", "customer-2", "customer-3"]),
        ("product", ["product-1", "product-2", "product-3"]),
        ("financial", ["financial", "financial-2", "financial-3"]),
    ];
    let id = |hex: &Value| u64::from_str_radix(hex.as_str().unwrap(), 16).unwrap();
    for (log, repaired) in [("files", "customer-2"), ("sled", "product-2")] {
        let fixture = RELEASE_0CB04B2.unpack(log);
        let shop = recorded(fixture.path(), "shop").remove(0);
        for (group, names) in groups {
            for (member, name) in (0_u64..).zip(names) {
                let directory = fixture.path().join("data").join(name);
                let repairs = agora_storage::Repair::all(&directory).unwrap();
                assert_eq!(repairs.len(), usize::from(name == repaired), "{log}: {name}");
                for copy in repairs.into_iter().map(|repair| repair.path).chain([directory]) {
                    let position = agora_storage::position_of(&copy);
                    let found = position.map(|it| (it.shop, it.group, it.member));
                    let expected = (id(&shop["id"]), id(&shop["groups"][group]), Some(member));
                    assert_eq!(found, Some(expected), "{log}: {}", copy.display());
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn frontends_wait_for_the_released_cluster_version_and_health_says_how_to_reach_it() {
    let fixture = RELEASE_D048094.unpack("sled");
    let (root, mut file) = (fixture.path(), RELEASE_D048094.cluster(&fixture.path().join("data")));
    file.log.max_cluster_version = Some(10);
    let _frontends = serve(&file, root, |role, _| !role.is_group());
    let held = serve(&file, root, |role, _| role.is_group());
    let advice = "customer database: at cluster version 10, and the frontends wait for 12";
    let health = until_health(root, "--config small.toml", 2, &[advice, "log.max_cluster_version"]);
    assert!(!health.contains("buyer-1"), "{health}");
    let ready = reqwest::get(file.url(&file.buyer[0].address) + "/readyz").await.unwrap();
    assert_eq!(ready.status(), 503);
    assert!(ready.text().await.unwrap().contains("is at cluster version 10, and must reach 12"));

    drop(held);
    file.log.max_cluster_version = None;
    let _nodes = serve(&file, root, |role, _| role.is_group());
    until_health(root, "--config small.toml", 0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_an_older_release_upgrades_without_a_member_that_is_lost_for_good() {
    for release in [&RELEASE_97B8A18, &RELEASE_D048094] {
        let fixture = release.unpack("sled");
        let (root, mut file) = (fixture.path(), release.cluster(&fixture.path().join("data")));
        file.financial.approval_rate = 1.0;
        let _processes = serve(&file, root, |_, name| !name.ends_with("-3"));
        until_health(root, "--config small.toml", 1, &["customer-3", "product-3"]);
        replay(&recorded(root, "calls"), &file).await;
        log_in::<agora_clients::Buyer>(&file.buyer, "ada").await.purchase(&card()).await.unwrap();
        assert_eq!(run_in(root, "audit --config small.toml").0, 0);
    }
}

/// A node starts afresh if it can't read its stamps, so only the alarm shows that they were read.
#[test]
fn stamps_of_d048094_expose_an_old_copy() {
    for (log, store) in WALS {
        let fixture = RELEASE_D048094.unpack(log);
        let root = fixture.path();
        let mut file = RELEASE_D048094.cluster(&root.join("data"));
        file.log.product = store;
        let copies = ["customer-3", "product-3"];
        for name in copies {
            std::fs::remove_dir_all(file.data_of(name)).unwrap();
            std::fs::rename(root.join("old").join(name), file.data_of(name)).unwrap();
        }
        let _nodes = serve(&file, root, |_, name| {
            ["customer-1", "customer-3", "product-1", "product-3"].contains(&name)
        });
        until("the copies, and only they, have the alarm", || {
            let output = command_in(root, "status --json --config small.toml").output().unwrap();
            let status: Value = serde_json::from_slice(&output.stdout).unwrap();
            let nodes = status["processes"].as_array().unwrap().iter();
            nodes.filter(|node| node["alarms"][0]["kind"] == "damaged").map(|node| &node["name"]).eq(&copies)
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn node_directories_of_d048094_open_whole_after_a_year_and_a_scrub() {
    if !agora_sabotage::ARMED {
        return crate::skip::skip("setting clocks needs the feature `sabotage`");
    }
    let fixture = RELEASE_D048094.unpack("sled");
    let file = RELEASE_D048094.cluster(&fixture.path().join("data"));
    set_clocks(&file, 365 * 86_400_000);
    let scrubs_due = || {
        let nodes = file.customer.iter().chain(&file.product);
        Vec::from_iter(nodes.map(|node| std::fs::read(file.data_of(&node.name).join("scrub-due")).unwrap()))
    };
    let overdue = scrubs_due();
    let mut launcher = Launcher::up(&write(&file, fixture.path()));
    until("every node has scrubbed", || {
        scrubs_due().iter().zip(&overdue).all(|(due, overdue)| due != overdue)
    });
    launcher.crash();
    serves_everything(&RELEASE_D048094, file, fixture.path(), Origin::Directories).await;
}
