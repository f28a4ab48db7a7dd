//! No node counts towards a quorum before its own fsync. kill -9 spares the page cache, so crashes cannot
//! show that. Latency can: if the quorum needs a node with a slow disk, no write is faster than that disk.

use std::time::{Duration, Instant};

use agora_runtime::{LogStore, Role};

use crate::nodes::Nodes;
use crate::nodes::accounts::create_buyer;
use crate::nodes::items::register_item;

/// Too short for a leader to step down.
const FSYNC: Duration = Duration::from_millis(150);
/// A node rereads its sabotage file within this time.
const NOTICED_WITHIN: Duration = Duration::from_millis(100);

/// Leaves two of three nodes, and slows the disk of each in turn.
async fn writes_wait_for_both(nodes: &mut Nodes, role: Role, write: impl AsyncFn(&str)) {
    if !agora_sabotage::ARMED {
        return crate::skip::skip("slowing a disk needs the feature `chaos/sabotage`");
    }
    let names: Vec<_> =
        nodes.members().into_iter().filter(|(of, _)| *of == role).map(|(_, name)| name).collect();
    names.iter().for_each(|name| nodes.start(role, name));
    let until = crate::nodes::deadline();
    for name in &names {
        while !nodes.status(name, false).await.is_some_and(|status| status.ready) {
            assert!(Instant::now() < until, "{name} is not ready");
            tokio::time::sleep(NOTICED_WITHIN).await;
        }
    }
    nodes.kill(&names[2]);
    write("first").await;
    for name in &names[..2] {
        nodes.slow_down_disk(name, FSYNC);
        tokio::time::sleep(NOTICED_WITHIN).await;
        for number in 0..5 {
            let started = Instant::now();
            write(&format!("{name}-{number}")).await;
            let took = started.elapsed();
            assert!(took >= FSYNC, "a write was acknowledged after {took:?}, before the fsync of {name}");
        }
        nodes.slow_down_disk(name, Duration::ZERO);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_leader_nor_follower_acknowledges_before_its_fsync() {
    for store in [LogStore::Files, LogStore::Sled] {
        let mut nodes = Nodes::with(1, 3, |file| file.log.product = store);
        let database = nodes.product();
        let write = async |name: &str| _ = register_item(&database, name).await;
        writes_wait_for_both(&mut nodes, Role::Product, write).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_customer_node_acknowledges_before_its_fsync() {
    let mut nodes = Nodes::new(3, 1);
    let database = nodes.customer();
    let write = async |name: &str| _ = create_buyer(&database, name).await;
    writes_wait_for_both(&mut nodes, Role::Customer, write).await;
}
