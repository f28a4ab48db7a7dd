//! What a million items, accounts and purchases add to one node's memory and disk.
//!
//! `cargo bench -p agora-db-node --bench footprint`. `AGORA_PROGRAM` names an `agora` to measure instead, and
//! `AGORA_DATABASE` only `customer` or `product`.

#![allow(clippy::expect_used, reason = "a benchmark may panic")]

mod interrupt;
#[allow(dead_code, reason = "shared with other benchmarks")]
mod items;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_db_client::{Customer, Database, Options, Product, Schema};
use agora_proto::common::{Idempotency, ItemId, Role};
use agora_proto::v1::customer::command::Body;
use agora_proto::v1::customer::{
    self, AddToCart, BeginPurchase, CompletePurchase, CreateAccount, OpenSession, PurchaseLine,
};
use agora_runtime::{ClusterConfig, Endpoint, FreePorts};
use bytes::Bytes;
use futures::{StreamExt, stream};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::process::{Child, Command};

const ROWS: u64 = 1_000_000;
const BUYERS: u64 = 10_000;
const IN_FLIGHT: usize = 512;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    interrupt::or_ctrl_c(measure()).await
}

async fn measure() -> ExitCode {
    let (root, mut ports) = (tempfile::tempdir().expect("a directory"), FreePorts::claim(19).expect("ports"));
    let mut file = ClusterConfig::standard(root.path().into(), || ports.next().expect("a port").into());
    file.insecure = true;
    file.keep_only(agora_runtime::Role::Financial);
    std::fs::write(file.data_of("cluster.toml"), file.to_toml().expect("TOML")).expect("a file");

    let (mut random, mut numbers) = (StdRng::seed_from_u64(1), vec![0; items::CATEGORIES as usize]);
    let listings = (0..ROWS).map(|n| items::keyed(n, items::register(&mut random, &mut numbers)));
    fill::<Product, _>("items", &file, &file.product[0], listings, execute).await;
    fill("accounts", &file, &file.customer[0], 0..ROWS, create_account).await;
    fill("purchases", &file, &file.customer[0], 1..=BUYERS, shop).await;
    ExitCode::SUCCESS
}

async fn fill<S: Schema, T>(
    what: &str,
    file: &ClusterConfig,
    node: &Endpoint,
    jobs: impl Iterator<Item = T>,
    run: impl AsyncFn(&Database<S>, T),
) {
    if std::env::var("AGORA_DATABASE").is_ok_and(|only| only != S::DATABASE) {
        return;
    }
    let options = Options { only_node: Some(0), ..Options::default() };
    let database =
        Database::new(vec![(node.name.clone(), node.address.clone())], options, Default::default()).patient();
    let program = std::env::var("AGORA_PROGRAM").unwrap_or_else(|_| env!("CARGO_BIN_EXE_db-node").into());
    let mut command = Command::new(program);
    command
        .arg0("db-node")
        .args([S::DATABASE, "--name", &node.name, "--config"])
        .arg(file.data_of("cluster.toml"));
    command.env("AGORA_LOG", "error").kill_on_drop(true);
    let mut process = command.spawn().expect("a node");
    let before = mebibytes(&process, &database).await;
    stream::iter(jobs).for_each_concurrent(IN_FLIGHT, |job| run(&database, job)).await;
    for when in ["filled", "restarted"] {
        let (memory, disk) = mebibytes(&process, &database).await;
        println!(
            "{ROWS} {what}, {when}: {:+} MiB resident, {:+} MiB on disk",
            memory - before.0,
            disk - before.1
        );
        process.kill().await.expect("it ends");
        process = command.spawn().expect("a node");
    }
    process.kill().await.expect("it ends");
}

/// Resident memory and disk use, once the node is ready and has settled.
async fn mebibytes<S: Schema>(process: &Child, database: &Database<S>) -> (i64, i64) {
    let deadline = deadline();
    while !database.status(0, false).await.is_ok_and(|status| status.ready) {
        assert!(Instant::now() < deadline, "the node is not ready");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", process.id().expect("a pid"))).expect("/proc");
    let resident =
        status.split_once("VmRSS:").and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<i64>().ok());
    (
        resident.expect("VmRSS") >> 10,
        database.status(0, false).await.expect("a status").disk_bytes as i64 >> 20,
    )
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(120)
}

async fn execute<S: Schema>(database: &Database<S>, command: S::Command) {
    let response = database.execute_once(&command, 0, deadline()).await.expect("a write");
    assert_eq!(S::refusal(&response), None);
}

async fn change(database: &Database<Customer>, body: Body) {
    let idempotency = Some(Idempotency { key: random_bytes(32), fingerprint: random_bytes(32) });
    execute(database, customer::Command { idempotency, body: Some(body), ..Default::default() }).await;
}

fn random_bytes(count: usize) -> Bytes {
    let mut bytes = vec![0; count];
    rand::fill(&mut bytes[..]);
    bytes.into()
}

async fn create_account(database: &Database<Customer>, n: u64) {
    // The hash is as long as a frontend's.
    let (username, display_name, password_hash) =
        (format!("user{n:08}"), format!("Buyer {n:08}"), format!("${n:0102}"));
    change(
        database,
        Body::CreateAccount(CreateAccount {
            role: Role::Buyer.into(),
            username,
            display_name,
            password_hash,
        }),
    )
    .await;
}

/// One buyer's share of the purchases, with one line each.
async fn shop(database: &Database<Customer>, user_id: u64) {
    let (token, item) = (random_bytes(32), Some(ItemId { category: 1, number: 1 }));
    change(
        database,
        Body::OpenSession(OpenSession { role: Role::Buyer.into(), user_id, token_hash: token.clone() }),
    )
    .await;
    for n in 0..ROWS / BUYERS {
        let purchase_id = random_bytes(16);
        let lines = vec![PurchaseLine {
            item,
            quantity: 1,
            price_cents: 100,
            name: format!("{n:020}"),
            seller_id: 1,
        }];
        let add = AddToCart { token_hash: token.clone(), item, quantity: 1, available: Some(1) };
        let begin =
            BeginPurchase { token_hash: token.clone(), purchase_id: purchase_id.clone(), resume_only: false };
        let complete =
            CompletePurchase { purchase_id, lines, total_cents: 100, authorization_id: format!("{n:024}") };
        for body in [Body::AddToCart(add), Body::BeginPurchase(begin), Body::CompletePurchase(complete)] {
            change(database, body).await;
        }
    }
}
