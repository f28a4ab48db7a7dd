//! Failover of real product nodes: a leader is killed, shut down or paused, or loses its disk.
//!
//! Failover latency is only printed. `agora-group`'s simulation bounds it, and `agora bench failover` measures it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use agora_db_client::{CallError, Database, Options, Product};
use agora_proto::v1::product;
use agora_runtime::{LogStore, Role};
use futures::future::join_all;
use tokio::task::JoinHandle;

use crate::customer_members::inspect;
use crate::nodes::items::register_item;
use crate::nodes::{Nodes, chosen_log, deadline};

/// Sets the number of measurements.
const ROUNDS: &str = "AGORA_ROUNDS";
const DEFAULT_ROUNDS: usize = if cfg!(debug_assertions) { 5 } else { 20 };
const NODES: usize = 5;
/// Reads queued at a paused leader.
const READS: usize = 16;
/// Time for them to reach its socket.
const ARRIVE: Duration = Duration::from_millis(50);

fn rounds() -> usize {
    std::env::var(ROUNDS).map_or(DEFAULT_ROUNDS, |text| text.parse().unwrap())
}

fn start() -> Nodes {
    start_with(chosen_log().unwrap_or_default())
}

fn start_with(store: LogStore) -> Nodes {
    let mut nodes = Nodes::with(NODES, NODES, |file| file.log.product = store);
    for member in nodes.file.product.clone() {
        nodes.start(Role::Product, &member.name);
    }
    nodes
}

/// Waits until all nodes are ready and follow the same leader; returns its name.
async fn leader(database: &Database<Product>) -> String {
    let until = deadline();
    loop {
        let mut leaders = Vec::new();
        for node in 0..NODES {
            if let Ok(status) = database.status(node, false).await
                && let Some(agora_proto::database::status_reply::Group::Raft(raft)) = status.group
                && status.ready
            {
                leaders.push((raft.leader, raft.group));
            }
        }
        if leaders.len() == NODES && leaders.iter().all(|leader| *leader == leaders[0]) {
            let (leader, group) = leaders.remove(0);
            assert_ne!(group, 0, "clients distinguish bootstraps by the group id");
            return leader;
        }
        assert!(Instant::now() < until, "no leader that all follow: {leaders:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A client that asks only one node.
fn only(nodes: &Nodes, node: usize) -> Database<Product> {
    let options = Options { only_node: Some(node), ..Options::default() };
    Database::new(Nodes::addresses(&nodes.file.product), options, Default::default())
}

async fn find(
    database: &Database<Product>,
    item: &product::ItemRegistered,
) -> Result<Vec<product::Item>, CallError> {
    let ids = item.id.into_iter().collect();
    let query = product::Query { body: Some(product::query::Body::GetItems(product::GetItems { ids })) };
    match database.query(&query, deadline()).await?.body {
        Some(product::response::Body::Items(found)) => Ok(found.items),
        other => panic!("{other:?}"),
    }
}

/// A client that writes all the time.
struct Writer {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Duration>,
}

impl Writer {
    fn start(database: &Database<Product>, round: usize) -> Writer {
        let (database, stop) = (database.clone(), Arc::new(AtomicBool::new(false)));
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let (mut longest, mut number) = (Duration::ZERO, 0);
            while !stopped.load(Ordering::Relaxed) {
                let started = Instant::now();
                register_item(&database, &format!("{round} {number}")).await;
                longest = longest.max(started.elapsed());
                number += 1;
            }
            longest
        });
        Writer { stop, task }
    }

    /// Stops the writer and returns its maximum latency.
    async fn longest(self) -> Duration {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_dies_is_replaced() {
    let mut nodes = start();
    let database = nodes.product();
    for round in 0..rounds() {
        let leader = leader(&database).await;
        // Concurrent writes leave the followers with logs of different lengths.
        let writer = Writer::start(&database, round);
        register_item(&database, &format!("before {round}")).await;
        nodes.kill(&leader);
        register_item(&database, &format!("after {round}")).await;
        println!("the longest write took {:?}", writer.longest().await);
        nodes.start(Role::Product, &leader);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_shutdown_transfers_leadership() {
    let mut nodes = start();
    let database = nodes.product();
    let (mut round, mut is_transferred, until) = (0, false, deadline());
    // An election would replace the leader too, so wait for a term that began with a transfer.
    while round < rounds() || !is_transferred {
        assert!(is_transferred || Instant::now() < until, "none of {round} leaders transferred leadership");
        round += 1;
        let leader = leader(&database).await;
        let writer = Writer::start(&database, round);
        register_item(&database, &format!("before {round}")).await;
        nodes.signal(&leader, "-TERM");
        assert!(tokio::task::block_in_place(|| nodes.ended(&leader)).success());
        register_item(&database, &format!("after {round}")).await;
        println!("the longest write took {:?}", writer.longest().await);
        let reason = format!("{leader} transferred its leadership");
        for node in nodes.file.product.iter().filter(|node| node.name != leader) {
            is_transferred |= inspect(node).await.eras.iter().any(|era| era.reason == reason);
        }
        nodes.start(Role::Product, &leader);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_serves_no_stale_read() {
    let nodes = start();
    let database = nodes.product();
    for round in 0..rounds() {
        let leader = leader(&database).await;
        let index = nodes.file.product.iter().position(|member| member.name == leader).unwrap();
        let before = register_item(&database, &format!("before {round}")).await;
        // Connect before the pause.
        let pinned = only(&nodes, index);
        assert_eq!(find(&pinned, &before).await.unwrap().len(), 1);
        nodes.signal(&leader, "-STOP");
        let item = register_item(&database, &format!("meanwhile {round}")).await;
        // These are queued when it resumes, so it reads them before it learns of the new leader.
        let reads = join_all((0..READS).map(|_| find(&pinned, &item)));
        let resume = async {
            tokio::time::sleep(ARRIVE).await;
            nodes.signal(&leader, "-CONT");
        };
        for found in tokio::join!(reads, resume).0 {
            assert_eq!(
                found.unwrap().len(),
                1,
                "{leader} does not know what was written while it was paused"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_data_is_deleted_rejoins() {
    let mut nodes = start();
    let database = nodes.product();
    let leader = leader(&database).await;
    let item = register_item(&database, "first").await;
    nodes.kill(&leader);
    std::fs::remove_dir_all(nodes.file.data_of(&leader)).unwrap();
    nodes.start(Role::Product, &leader);
    register_item(&database, "second").await;
    // It becomes ready, and serves data that its new disk never had.
    self::leader(&database).await;
    let index = nodes.file.product.iter().position(|member| member.name == leader).unwrap();
    assert_eq!(find(&only(&nodes, index), &item).await.unwrap().len(), 1);
}

/// Counts syncs, because kill -9 spares the page cache and so cannot reveal a missing one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_sequential_write_is_synced_by_a_quorum() {
    for store in [LogStore::Files, LogStore::Sled] {
        count_syncs(store).await;
    }
}

async fn count_syncs(store: LogStore) {
    const WRITES: u64 = 200;
    let nodes = start_with(store);
    let database = nodes.product();
    leader(&database).await;
    let syncs = async || {
        let statuses = join_all(nodes.file.product.iter().map(|node| nodes.status(&node.name, false))).await;
        statuses.into_iter().map(|status| status.unwrap().syncs).sum::<u64>()
    };
    let before = syncs().await;
    for number in 0..WRITES {
        register_item(&database, &number.to_string()).await;
    }
    let made = syncs().await - before;
    assert!(made >= 3 * WRITES, "{made} syncs for {WRITES} writes to {store:?}");
    let segments = nodes.file.data_of("product-1").join("log").read_dir().unwrap();
    let segments = segments.map(|entry| entry.unwrap().path()).filter(|path| !path.ends_with("high-water"));
    let in_sled = segments.map(|segment| segment.join("db").is_file()).collect::<Vec<_>>();
    assert_eq!(in_sled, [store == LogStore::Sled]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_in_the_last_entry_is_corruption_not_a_torn_write() {
    const LAST: &str = "what was acknowledged last";
    let mut nodes = start_with(LogStore::Files);
    let database = nodes.product();
    let leader = leader(&database).await;
    register_item(&database, LAST).await;
    let path = nodes.file.data_of(&leader).join("log").join(format!("{:016x}.log", 1));
    let find = |bytes: &[u8], what: &[u8]| bytes.windows(what.len()).position(|window| window == what);
    let until = deadline();
    // Wait for the sync marker, which the node writes when idle.
    let at = loop {
        let bytes = std::fs::read(&path).unwrap();
        if let Some(at) = find(&bytes, LAST.as_bytes()).filter(|at| find(&bytes[*at..], b"agl1").is_some()) {
            break at;
        }
        assert!(Instant::now() < until, "no sync marker follows the last entry");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    nodes.kill(&leader);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    std::fs::write(nodes.config(), nodes.file.to_toml().unwrap() + "[repair]\nautomatic = false\n").unwrap();
    nodes.start(Role::Product, &leader);
    assert_eq!(tokio::task::block_in_place(|| nodes.ended(&leader)).code(), Some(1));
    assert!(nodes.log(&leader).contains("of its log is corrupt"), "{}", nodes.log(&leader));
}
