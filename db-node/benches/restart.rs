//! How long a product node takes, from the start of its process until it is ready, with a million items by default: a follower is
//! killed at the end of a busy time, and then again and again. It ends with an error if that has ever taken more than 2 s.
//!
//! `cargo bench -p agora-db-node --bench restart`; `AGORA_ITEMS` and `AGORA_SEED` set the number of items and the
//! randomness, `TMPDIR` the disk. All nodes are real ones on this machine.

// A benchmark that can't go on stops.
#![allow(clippy::expect_used, clippy::panic)]

mod items;
#[path = "../tests/nodes/mod.rs"]
mod nodes;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_db_client::{Database, Product};
use agora_process::Role;
use agora_proto::database::status_reply::Group;
use agora_proto::product;
use items::{CATEGORIES, change, keyed, register};
use nodes::{Nodes, deadline};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;

const MEMBERS: usize = 5;
/// Commands that are under way at the same time.
const AT_ONCE: usize = 256;
const RESTARTS: usize = 5;
const READY_WITHIN: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> ExitCode {
    let (items, seed) = (setting("AGORA_ITEMS", 1_000_000), setting("AGORA_SEED", 1));
    let mut nodes = Nodes::new(1, MEMBERS);
    let names: Vec<_> = nodes.file.product.iter().map(|node| node.name.clone()).collect();
    names.iter().for_each(|name| nodes.start(Role::Product, name));
    let database = Arc::new(nodes.product());

    let begun = Instant::now();
    let (mut random, mut numbers) = (StdRng::seed_from_u64(seed), vec![0; CATEGORIES as usize]);
    execute(&database, (0..items).map(|at| keyed(at, register(&mut random, &mut numbers)))).await;
    execute(&database, (items..2 * items).map(|at| keyed(at, change(&mut random, &numbers)))).await;
    println!("{items} items and as many changes of them, seed {seed}, in {:.0?}", begun.elapsed());

    let follower = follower(&nodes, &names).await;
    let mut longest = Duration::ZERO;
    for _ in 0..RESTARTS {
        nodes.kill(&follower);
        let begun = Instant::now();
        nodes.start(Role::Product, &follower);
        while !nodes.status(&follower, false).await.is_some_and(|status| status.ready) {
            assert!(begun.elapsed() < nodes::PATIENCE, "{follower} does not become ready");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        println!("ready {:.2?} after its start", begun.elapsed());
        longest = longest.max(begun.elapsed());
    }
    if longest > READY_WITHIN {
        eprintln!("error: a start has taken {longest:.2?}, more than {READY_WITHIN:?}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Has all of them carried out, many at a time.
async fn execute(database: &Arc<Database<Product>>, commands: impl Iterator<Item = product::Command>) {
    let mut under_way = JoinSet::new();
    for command in commands {
        if under_way.len() >= AT_ONCE {
            under_way.join_next().await.expect("some are under way").expect("a write");
        }
        let database = Arc::clone(database);
        under_way.spawn(async move { database.execute(&command, deadline()).await.expect("a write") });
    }
    while let Some(done) = under_way.join_next().await {
        done.expect("a write");
    }
}

async fn follower(nodes: &Nodes, names: &[String]) -> String {
    let status = nodes.status(&names[0], false).await.expect("a status");
    let Some(Group::Raft(group)) = status.group else { panic!("{status:?}") };
    names.iter().find(|name| **name != group.leader).expect("a follower").clone()
}
