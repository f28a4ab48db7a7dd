//! Data written by release 97b8a18 opens whole. Never regenerate the fixtures.
//!
//! Each archive has:
//! - `data/`: six node directories and the ledger, after kill -9. One round of trade is in the checkpoints,
//!   one in the journals, and the last account and item are only in the WALs.
//! - `shop.bak`: a backup of the same state, and `TABLE.jsonl`: its exports.
//! - `calls.jsonl`: reads, and mutations with their idempotency keys, as that release answered them.

use std::path::Path;
use std::process::Command;

use agora_clients::{BuyerClient, SellerClient};
use agora_machine::CLUSTER_VERSION;
use agora_process::{ClusterFile, LogStore};
use serde_json::Value;
use tempfile::TempDir;

use crate::common::{Launcher, done, small_cluster_of, until_replicas_agree, write};
use crate::market::{card, log_in, until_version};

fn unpack(log: &str) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let archive = format!("{}/tests/fixtures/97b8a18-{log}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    assert!(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(root.path()).status().unwrap().success());
    root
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

async fn serves_everything(mut file: ClusterFile, fixture: &Path) {
    file.financial.approval_rate = 1.0;
    let _launcher = Launcher::up(&write(&file, fixture));
    until_version(&file, CLUSTER_VERSION);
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
    for table in ["accounts", "items", "purchases", "charges"] {
        let rows = parse(&done(&["export", table, "--format", "jsonl"], &file.data)).into();
        assert!(extends(&rows, &recorded(table).into()), "{table}: {rows}");
    }
    buyer.purchase(&card()).await.unwrap();
    done(&["audit"], &file.data);
    until_replicas_agree("customer", 3, &file.data);
    until_replicas_agree("product", 3, &file.data);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_directories_and_ledger_of_97b8a18_open_whole() {
    for (log, store) in [("files", LogStore::Files), ("sled", LogStore::Sled)] {
        let fixture = unpack(log);
        let mut file = small_cluster_of(3, 3, &fixture.path().join("data"));
        file.log.product = store;
        serves_everything(file, fixture.path()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_97b8a18_restores_whole() {
    let fixture = unpack("sled");
    let file = small_cluster_of(3, 3, &fixture.path().join("restored"));
    let (backup, config) = (fixture.path().join("shop.bak"), write(&file, fixture.path()));
    done(&["restore", backup.to_str().unwrap(), "--config", config.to_str().unwrap()], &file.data);
    serves_everything(file, fixture.path()).await;
}
