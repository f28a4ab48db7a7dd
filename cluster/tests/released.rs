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
//! They were packed with `tar --sparse`, because each history store preallocates 64 MiB. The recorded keys do not
//! expire as the archives age, because downtime counts for at most 15 minutes.

use std::path::Path;
use std::process::Command;

use agora_clients::{BuyerClient, SellerClient};
use agora_cluster::StartOptions;
use agora_machine::CLUSTER_VERSION;
use agora_process::{ClusterFile, LogStore};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::{Launcher, done, processes, small_cluster_of, until, until_replicas_agree, write};
use crate::market::{card, log_in};

struct Release {
    commit: &'static str,
    has_replicated_ledger: bool,
    /// The tables that it could export.
    tables: &'static [&'static str],
}

const RELEASE_97B8A18: Release = Release {
    commit: "97b8a18",
    has_replicated_ledger: false,
    tables: &["accounts", "items", "purchases", "charges"],
};
const RELEASE_DCEEEBC: Release = Release {
    commit: "dceeebc",
    has_replicated_ledger: true,
    tables: &["accounts", "items", "purchases", "charges", "refunds"],
};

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
    fn cluster(&self, data: &Path) -> ClusterFile {
        let mut options = StartOptions::from_file(small_cluster_of(3, 3, data));
        if self.has_replicated_ledger {
            options.replicate_ledger();
        }
        options.file
    }
}

fn parse(lines: &str) -> Vec<Value> {
    assert!(!lines.is_empty());
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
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

async fn replay(call: &Value, frontend: &str, token: &str) {
    let [method, path] = ["method", "path"].map(|field| call[field].as_str().unwrap());
    let mut request = reqwest::Client::new().request(method.parse().unwrap(), format!("{frontend}{path}"));
    if let Some(key) = call["key"].as_str() {
        request = request.header("Idempotency-Key", key).json(&call["body"]);
    }
    let response = request.bearer_auth(token).send().await.unwrap();
    let (status, body) = (response.status().as_u16(), response.json().await.unwrap());
    assert!(call["status"] == status && extends(&body, &call["response"]), "{status} {body} for {call}");
}

/// A refund needs the release's records in all three groups: the order, the item and the charge.
async fn refund_old_sale(frontend: &str, token: &str, lines: &[Value]) {
    // The exports of 97b8a18 have no status, and all of its lines are paid.
    let line = lines.iter().find(|line| line["status"].is_null() || line["status"] == "paid").unwrap();
    let [purchase, item] = ["purchase_id", "item_id"].map(|field| line[field].as_str().unwrap());
    let request = reqwest::Client::new().post(format!("{frontend}/v1/sales/{purchase}/{item}/refund"));
    let response = request.json(&json!({ "restock": true })).bearer_auth(token).send().await.unwrap();
    let (status, body) = (response.status(), response.text().await.unwrap());
    assert!(status.is_success(), "{status} {body} for {line}");
}

async fn serves_everything(release: &Release, mut file: ClusterFile, fixture: &Path) {
    file.financial.approval_rate = 1.0;
    let _launcher = Launcher::up(&write(&file, fixture));
    // A ledger of one reports no version, so only the two databases are counted.
    until("the databases have the current cluster version", || {
        let nodes = processes(&file.data).into_iter().filter(|node| node["role"] != "financial");
        nodes.filter(|node| node["cluster_version"] == CLUSTER_VERSION).count() == 6
    });
    until("all three stores have adopted one identity", || {
        let nodes = processes(&file.data)
            .into_iter()
            .filter(|node| node["role"] != "buyer" && node["role"] != "seller");
        let shops: Vec<_> = nodes.map(|node| node["shop"].clone()).collect();
        shops.iter().all(|shop| shop.is_string() && *shop == shops[0])
    });
    let recorded =
        |name: &str| parse(&std::fs::read_to_string(fixture.join(format!("{name}.jsonl"))).unwrap());
    let seller: SellerClient = log_in(&file.seller, "mina").await;
    let buyer: BuyerClient = log_in(&file.buyer, "ada").await;
    for call in recorded("calls") {
        let (frontends, token) = if call["user"] == "mina" {
            (&file.seller, seller.token())
        } else {
            (&file.buyer, buyer.token())
        };
        replay(&call, &file.url(frontends[0].address), &token.unwrap()).await;
    }
    for &table in release.tables {
        let rows = parse(&done(&["export", table, "--format", "jsonl"], &file.data)).into();
        assert!(extends(&rows, &recorded(table).into()), "{table}: {rows}");
    }
    buyer.purchase(&card()).await.unwrap();
    let frontend = file.url(file.seller[0].address);
    refund_old_sale(&frontend, &seller.token().unwrap(), &recorded("purchases")).await;
    done(&["audit"], &file.data);
    until_replicas_agree("customer", 3, &file.data);
    until_replicas_agree("product", 3, &file.data);
    if release.has_replicated_ledger {
        until_replicas_agree("financial", 3, &file.data);
    }
}

async fn directories_open_whole(release: &Release) {
    for (log, store) in [("files", LogStore::Files), ("sled", LogStore::Sled)] {
        let fixture = release.unpack(log);
        let mut file = release.cluster(&fixture.path().join("data"));
        file.log.product = store;
        serves_everything(release, file, fixture.path()).await;
    }
}

async fn backup_restores_whole(release: &Release) {
    let fixture = release.unpack("sled");
    let file = release.cluster(&fixture.path().join("restored"));
    let (backup, config) = (fixture.path().join("shop.bak"), write(&file, fixture.path()));
    done(&["restore", backup.to_str().unwrap(), "--config", config.to_str().unwrap()], &file.data);
    serves_everything(release, file, fixture.path()).await;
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
