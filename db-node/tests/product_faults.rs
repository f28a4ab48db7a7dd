//! Faults of real product nodes: kill -9 of any two and of all, repeated kills under load, pauses,
//! partitions, and slow or full disks. Clients see delays but no error, no acknowledged write is lost, and
//! the replicas converge.
//!
//! `AGORA_KILLS` sets the number of kills under load:
//! `AGORA_KILLS=200 cargo test -p agora-db-node --test integration while_they_write -- --include-ignored --nocapture`.
//!
//! Nodes alternate between WAL backends, unless `AGORA_PRODUCT_LOG` is `sled` or `files`. `AGORA_WAIT_MAX=10`
//! fails a test if a client waits over 10 seconds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use agora_db_client::{Database, Options, Product};
use agora_proto::common::ItemId;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::failure::Kind;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{Call, Reply, call, reply};
use agora_proto::v1::product;
use agora_runtime::{Endpoint, LogStore, Role};
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, mpsc};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::nodes::items::{UNITS, item, register_item, registration};
use crate::nodes::links::{Cut, Links};
use crate::nodes::{Nodes, TIMEOUT, chosen_log, deadline, limits, seed};

const NODES: usize = 5;
const WRITERS: usize = 8;
/// The number of acknowledged writes that counts as progress.
const PROGRESS_WRITES: usize = 40;
const KILLS: &str = "AGORA_KILLS";
const DEFAULT_KILLS: usize = 3;
/// The maximum random delay before a kill, to hit every phase of a write.
const KILL_DELAY_MAX: Duration = Duration::from_millis(20);
/// A node that can answer a read does so within a few milliseconds.
const READ_TIMEOUT: Duration = Duration::from_millis(200);
/// A node rereads its sabotage file every 50 ms.
const NOTICED_WITHIN: Duration = Duration::from_millis(60);

/// In seconds. By default the latency is only printed, since other tests compete for the CPU.
const WAIT_MAX: &str = "AGORA_WAIT_MAX";

fn names(nodes: &Nodes) -> Vec<String> {
    nodes.file.product.iter().map(|node| node.name.clone()).collect()
}

/// Clients that list items and read each one back. Any error fails the test.
struct Writers {
    database: Arc<Database<Product>>,
    acknowledged: Arc<Mutex<Vec<ItemId>>>,
    /// The maximum latency of a write or a read. A frontend gives each its own deadline.
    longest: Arc<Mutex<Duration>>,
    /// Read-locked by each write in flight.
    writing: Arc<RwLock<()>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Writers {
    fn start(nodes: &Nodes) -> Writers {
        let (database, stop) = (Arc::new(nodes.product()), Arc::new(AtomicBool::new(false)));
        let (acknowledged, writing) = (Arc::new(Mutex::new(Vec::new())), Arc::new(RwLock::new(())));
        let longest = Arc::new(Mutex::new(Duration::ZERO));
        let write = |writer: usize| {
            let longest = Arc::clone(&longest);
            let (database, stop) = (Arc::clone(&database), Arc::clone(&stop));
            let (acknowledged, writing) = (Arc::clone(&acknowledged), Arc::clone(&writing));
            tokio::spawn(async move {
                for number in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let _in_flight = writing.read().await;
                    let started = Instant::now();
                    let id = register_item(&database, &format!("{writer} {number}")).await.id.unwrap();
                    let written = Instant::now();
                    assert!(item(&database, id).await.is_some(), "acknowledged, and then not found: {id:?}");
                    acknowledged.lock().push(id);
                    let mut longest = longest.lock();
                    *longest = (written - started).max(written.elapsed()).max(*longest);
                }
            })
        };
        let tasks = (0..WRITERS).map(write).collect();
        Writers { database, acknowledged, longest, writing, stop, tasks }
    }

    async fn wait_for_progress(&self) {
        let (goal, until) = (self.acknowledged.lock().len() + PROGRESS_WRITES, deadline());
        while self.acknowledged.lock().len() < goal {
            assert!(self.tasks.iter().all(|task| !task.is_finished()), "a client got an error");
            assert!(Instant::now() < until, "writes make no progress");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Drains the writes in flight, and blocks new ones until the guard is dropped.
    async fn pause(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.writing).write_owned().await
    }

    /// Checks that all replicas hold exactly the acknowledged writes.
    async fn end_and_check(mut self) {
        self.wait_for_progress().await;
        self.stop.store(true, Ordering::Relaxed);
        for task in std::mem::take(&mut self.tasks) {
            task.await.unwrap();
        }
        let longest = *self.longest.lock();
        println!("the longest that a client has waited: {longest:.2?}");
        if let Ok(seconds) = std::env::var(WAIT_MAX) {
            assert!(
                longest.as_secs_f64() <= seconds.parse().unwrap(),
                "a client has waited for {longest:.2?}"
            );
        }
        let acknowledged = self.check(0).await;
        let query = product::Query { body: Some(product::query::Body::GetTotals(product::GetTotals {})) };
        match self.database.query(&query, deadline()).await.unwrap().body {
            // Retries must not count: a duplicate would have added units to its item.
            Some(product::response::Body::Totals(totals)) => {
                let items = acknowledged as u64;
                assert_eq!((totals.items, totals.units_listed), (items, items * UNITS));
            }
            other => panic!("{other:?}"),
        }
    }

    /// Checks the acknowledged writes after the first `checked`, and returns their total. The writers must be
    /// idle.
    async fn check(&self, checked: usize) -> usize {
        let acknowledged = self.acknowledged.lock()[checked..].to_vec();
        assert!(acknowledged.len() >= PROGRESS_WRITES);
        for some in acknowledged.chunks(50) {
            let body = product::query::Body::GetItems(product::GetItems { ids: some.to_vec() });
            let query = product::Query { body: Some(body) };
            match self.database.query(&query, deadline()).await.unwrap().body {
                Some(product::response::Body::Items(found)) => assert_eq!(found.items.len(), some.len()),
                other => panic!("{other:?}"),
            }
        }
        agree(&self.database).await;
        checked + acknowledged.len()
    }
}

/// Waits until all nodes are ready at the same position, and compares their checksums.
async fn agree(database: &Database<Product>) {
    let until = deadline();
    loop {
        let mut reported = Vec::new();
        for node in 0..NODES {
            if let Ok(status) = database.status(node, true).await
                && status.ready
            {
                reported.push((status.applied, status.checksum));
            }
        }
        if reported.len() == NODES && reported.iter().all(|(applied, _)| *applied == reported[0].0) {
            assert!(reported.iter().all(|(_, checksum)| *checksum == reported[0].1), "{reported:?}");
            return;
        }
        assert!(Instant::now() < until, "the nodes do not converge: {reported:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn start_all(nodes: &mut Nodes) {
    for (node, name) in names(nodes).iter().enumerate() {
        nodes.set_log_store(name, chosen_log().unwrap_or([LogStore::Files, LogStore::Sled][node % 2]));
        nodes.start(Role::Product, name);
    }
}

async fn under_load() -> (Nodes, Writers) {
    under_load_on(Nodes::new(1, NODES)).await
}

async fn under_load_on(mut nodes: Nodes) -> (Nodes, Writers) {
    start_all(&mut nodes);
    let writers = Writers::start(&nodes);
    writers.wait_for_progress().await;
    agree_on_readiness(&writers.database).await;
    (nodes, writers)
}

/// The leader's name, as soon as a node knows it.
async fn leader(database: &Database<Product>) -> String {
    let until = deadline();
    loop {
        for node in 0..NODES {
            if let Ok(status) = database.status(node, false).await
                && let Some(Group::Raft(group)) = status.group
                && !group.leader.is_empty()
            {
                return group.leader;
            }
        }
        assert!(Instant::now() < until, "no node knows a leader");
        sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until all nodes are ready and follow the same leader. Returns its name.
async fn agree_on_readiness(database: &Database<Product>) -> String {
    let until = deadline();
    loop {
        let mut leaders = Vec::new();
        for node in 0..NODES {
            if let Ok(status) = database.status(node, false).await
                && let Some(Group::Raft(group)) = status.group
                && status.ready
            {
                leaders.push(group.leader);
            }
        }
        if leaders.len() == NODES && leaders.iter().all(|leader| *leader == leaders[0]) {
            return leaders.remove(0);
        }
        assert!(Instant::now() < until, "not all nodes become ready and follow one leader: {leaders:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Whether the node of a single-node client answers a read in time.
async fn answers(pinned: &Database<Product>, within: Duration) -> bool {
    let nothing = product::query::Body::GetItems(product::GetItems { ids: Vec::new() });
    pinned.query(&product::Query { body: Some(nothing) }, Instant::now() + within).await.is_ok()
}

/// The names of all items of a seller.
async fn listed(database: &Database<Product>, seller_id: u64) -> BTreeSet<String> {
    let (mut names, mut after) = (BTreeSet::new(), None);
    loop {
        let page = product::ListItemsOfSeller { seller_id, limit: 100, after };
        let query = product::Query { body: Some(product::query::Body::ListItemsOfSeller(page)) };
        let page = match database.query(&query, deadline()).await.unwrap().body {
            Some(product::response::Body::ItemPage(page)) => page,
            other => panic!("{other:?}"),
        };
        names.extend(page.items.into_iter().map(|item| item.name));
        after = page.next_item;
        if after.is_none() {
            return names;
        }
    }
}

/// One node's replies, by item name.
#[derive(Default)]
struct Outcomes {
    acknowledged: BTreeSet<String>,
    refused: BTreeSet<String>,
}

/// Lists items at one node forever. Unlike a real client, it never retries.
async fn write_once_each(node: &Endpoint, reported: &Mutex<Outcomes>) {
    let name = |id: u64| format!("{} {id}", node.name);
    let channel = Channel::from_shared(format!("http://{}", node.address)).unwrap().connect().await.unwrap();
    let (calls, outgoing) = mpsc::channel(1);
    let mut replies =
        DatabaseClient::new(channel).pipeline(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
    let send = async {
        for id in 0.. {
            let body = Some(call::Body::Command(registration(1, &name(id)).encode_to_vec().into()));
            calls.send(Call { routine: false, id, body }).await.unwrap();
            sleep(Duration::from_millis(20)).await;
        }
    };
    let listen = async {
        while let Some(Reply { id, body }) = replies.message().await.unwrap() {
            match body.unwrap() {
                reply::Body::Response(_) => assert!(reported.lock().acknowledged.insert(name(id))),
                reply::Body::Failure(failure) if failure.kind() == Kind::OutcomeUnknown => {}
                reply::Body::Failure(_) => assert!(reported.lock().refused.insert(name(id))),
            }
        }
    };
    tokio::join!(send, listen);
}

/// Two followers keep receiving commands while the other three nodes are down. They refuse some, and commit
/// others once those are back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_command_has_no_effect() {
    let mut nodes = Nodes::new(1, NODES);
    start_all(&mut nodes);
    let database = nodes.product();
    let leader = agree_on_readiness(&database).await;
    let mut all = nodes.file.product.clone();
    all.sort_by_key(|node| node.name == leader);
    let victims: Vec<&str> = all[2..].iter().map(|node| node.name.as_str()).collect();
    let reported = [Mutex::<Outcomes>::default(), Mutex::default()];
    let both_report_more = async |count: fn(&Outcomes) -> usize| {
        let (before, until) = (reported.each_ref().map(|reported| count(&reported.lock())), deadline());
        while reported.iter().zip(before).any(|(reported, before)| count(&reported.lock()) < before + 10) {
            assert!(Instant::now() < until, "too few replies");
            sleep(Duration::from_millis(5)).await;
        }
    };
    let faults = async {
        both_report_more(|reported| reported.acknowledged.len()).await;
        nodes.kill_all(&victims);
        both_report_more(|reported| reported.refused.len()).await;
        victims.iter().for_each(|name| nodes.start(Role::Product, name));
        both_report_more(|reported| reported.acknowledged.len()).await;
    };
    tokio::select! {
        _ = join_all(all.iter().zip(&reported).map(|(node, reported)| write_once_each(node, reported))) => unreachable!(),
        () = faults => {}
    }
    agree(&database).await;
    let there = listed(&database, 1).await;
    for Outcomes { acknowledged, refused } in reported.map(Mutex::into_inner) {
        println!("{} acknowledged, {} refused", acknowledged.len(), refused.len());
        assert_eq!(acknowledged.difference(&there).next(), None, "acknowledged, and lost");
        assert_eq!(refused.intersection(&there).next(), None, "refused, but applied");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_two_nodes_may_be_killed_at_once_and_then_all_five() {
    let (mut nodes, writers) = under_load().await;
    let mut random = StdRng::seed_from_u64(seed());
    let mut names = names(&nodes);
    for _ in 0..3 {
        names.shuffle(&mut random);
        let pair = [names[0].as_str(), names[1].as_str()];
        println!("killing {pair:?}");
        nodes.kill_all(&pair);
        writers.wait_for_progress().await;
        pair.iter().for_each(|name| nodes.start(Role::Product, name));
        agree_on_readiness(&writers.database).await;
    }
    println!("killing all");
    nodes.kill_all(&names.iter().map(String::as_str).collect::<Vec<_>>());
    names.iter().for_each(|name| nodes.start(Role::Product, name));
    writers.end_and_check().await;
}

/// Kills the leader, a random node and all nodes in turn. Only the last tests each log's durability, since a
/// single node recovers lost entries from its peers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_are_killed_while_they_write_find_their_logs_intact_each_time() {
    let kills = std::env::var(KILLS).map_or(DEFAULT_KILLS, |text| text.parse().unwrap());
    let (mut nodes, writers) = under_load().await;
    let mut random = StdRng::seed_from_u64(seed());
    let (names, mut checked) = (names(&nodes), 0);
    for kill in 0..kills {
        writers.wait_for_progress().await;
        let victims = match kill % 3 {
            0 => vec![leader(&writers.database).await],
            1 => vec![names[random.random_range(0..NODES)].clone()],
            _ => names.clone(),
        };
        sleep(random.random_range(Duration::ZERO..KILL_DELAY_MAX)).await;
        nodes.kill_all(&victims.iter().map(String::as_str).collect::<Vec<_>>());
        victims.iter().for_each(|name| nodes.start(Role::Product, name));
        writers.wait_for_progress().await;
        let _paused = writers.pause().await;
        checked = writers.check(checked).await;
    }
    println!("{kills} kills, {checked} writes acknowledged: all were there each time, at all nodes");
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_two_nodes_may_be_paused_and_resumed() {
    let (nodes, writers) = under_load().await;
    let mut random = StdRng::seed_from_u64(seed());
    let mut names = names(&nodes);
    for with_the_leader in [true, false] {
        let leader = leader(&writers.database).await;
        names.shuffle(&mut random);
        names.sort_by_key(|name| (*name == leader) != with_the_leader);
        names[..2].iter().for_each(|name| nodes.signal(name, "-STOP"));
        writers.wait_for_progress().await;
        names[..2].iter().for_each(|name| nodes.signal(name, "-CONT"));
        agree_on_readiness(&writers.database).await;
    }
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_and_then_the_leader_too_may_be_cut_off_one_way_and_both_ways() {
    let nodes = Nodes::new(1, NODES);
    let links = Links::between(&nodes).await;
    let (nodes, writers) = under_load_on(nodes).await;
    let (names, mut random) = (names(&nodes), StdRng::seed_from_u64(seed()));
    for cut in [Cut::Both, Cut::Inbound, Cut::Outbound] {
        let leader = agree_on_readiness(&writers.database).await;
        let leader = names.iter().position(|name| *name == leader).unwrap();
        let follower = (leader + random.random_range(1..NODES)) % NODES;
        for node in [follower, leader] {
            println!("cutting off {}: {cut:?}", names[node]);
            let options = Options { only_node: Some(node), ..Options::default() };
            let pinned = Database::new(Nodes::addresses(&nodes.file.product), options, Default::default());
            assert!(answers(&pinned, TIMEOUT).await);
            links.cut_off(node, cut);
            // Reads go round-robin, so this many also reach the partitioned node.
            for _ in 0..NODES {
                writers.wait_for_progress().await;
            }
            assert!(
                !answers(&pinned, READ_TIMEOUT).await,
                "{} answers without the others: {cut:?}",
                names[node]
            );
        }
        links.heal();
    }
    writers.end_and_check().await;
}

/// The follower that still hears the leader rejects pre-votes, and the others have no majority without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn writes_continue_when_the_leader_reaches_only_one_healthy_follower() {
    const STALL: Duration = Duration::from_secs(4);
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Fourth {
        Dead,
        Paused,
        DiskStalled,
    }
    let nodes = Nodes::new(1, NODES);
    let links = Links::between(&nodes).await;
    let (mut nodes, writers) = under_load_on(nodes).await;
    let (names, mut random) = (names(&nodes), StdRng::seed_from_u64(seed()));
    let mut cuts = [Cut::Both, Cut::Inbound, Cut::Outbound];
    cuts.shuffle(&mut random);
    for (cut, fourth) in cuts.into_iter().zip([Fourth::Dead, Fourth::Paused, Fourth::DiskStalled]) {
        if fourth == Fourth::DiskStalled && !agora_sabotage::ARMED {
            crate::skip::skip("a disk is slowed down only in builds with the feature `chaos/sabotage`");
            continue;
        }
        let leader = agree_on_readiness(&writers.database).await;
        let leader = names.iter().position(|name| *name == leader).unwrap();
        let mut followers: Vec<_> = (0..NODES).filter(|node| *node != leader).collect();
        followers.shuffle(&mut random);
        let (faulty, away) = (&names[followers[0]], [followers[1], followers[2]]);
        println!("{faulty}: {fourth:?}; cutting {} off from {away:?}: {cut:?}", names[leader]);
        match fourth {
            Fourth::Dead => nodes.kill(faulty),
            Fourth::Paused => nodes.signal(faulty, "-STOP"),
            Fourth::DiskStalled => nodes.slow_down_disk(faulty, STALL),
        }
        sleep(NOTICED_WITHIN).await;
        links.cut_off_from(leader, away, cut);
        for _ in 0..NODES {
            writers.wait_for_progress().await;
        }
        links.heal();
        match fourth {
            Fourth::Dead => nodes.start(Role::Product, faulty),
            Fourth::Paused => nodes.signal(faulty, "-CONT"),
            Fourth::DiskStalled => nodes.slow_down_disk(faulty, Duration::ZERO),
        }
    }
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_may_be_slow_or_stall() {
    const SLOW: Duration = Duration::from_millis(40);
    const STALL: Duration = Duration::from_millis(1500);
    if !agora_sabotage::ARMED {
        crate::skip::skip("a disk is slowed down only in builds with the feature `chaos/sabotage`");
        return;
    }
    let (nodes, writers) = under_load().await;
    let (names, mut random) = (names(&nodes), StdRng::seed_from_u64(seed()));
    let mut others = names.clone();
    for (count, by) in [(1, SLOW), (2, SLOW), (NODES, SLOW), (1, STALL), (2, STALL)] {
        let leader = agree_on_readiness(&writers.database).await;
        others.shuffle(&mut random);
        // Always includes the leader.
        let slowed =
            std::iter::once(&leader).chain(others.iter().filter(|name| **name != leader)).take(count);
        let slowed: Vec<_> = slowed.collect();
        println!("{by:?} more for each sync of {slowed:?}");
        slowed.iter().for_each(|name| nodes.slow_down_disk(name, by));
        sleep(NOTICED_WITHIN).await;
        let started = Instant::now();
        let id = register_item(&writers.database, &format!("{count} {by:?}")).await.id.unwrap();
        writers.acknowledged.lock().push(id);
        assert!(count < NODES || started.elapsed() >= by, "the disks are not slow, or writes skip the fsync");
        writers.wait_for_progress().await;
        writers.wait_for_progress().await;
        slowed.iter().for_each(|name| nodes.slow_down_disk(name, Duration::ZERO));
    }
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_that_fill_under_the_leader_and_under_a_follower_cost_no_write() {
    if !agora_sabotage::ARMED {
        crate::skip::skip("a disk is filled only in builds with the feature `chaos/sabotage`");
        return;
    }
    let (mut nodes, writers) = under_load().await;
    let leader = agree_on_readiness(&writers.database).await;
    let follower = names(&nodes).into_iter().find(|name| *name != leader).unwrap();
    for name in [&follower, &leader] {
        nodes.inject_faults(name, "full=yes");
        let status = tokio::task::block_in_place(|| nodes.ended(name));
        assert_eq!(status.code(), Some(1), "{status:?}: {}", nodes.log(name));
        writers.wait_for_progress().await;
    }
    for name in [&follower, &leader] {
        nodes.inject_faults(name, "");
        nodes.start(Role::Product, name);
    }
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_at_its_file_size_limit_exits_and_catches_up_later() {
    let (mut nodes, writers) = under_load().await;
    let name = names(&nodes).remove(2);
    nodes.signal(&name, "-TERM");
    nodes.ended(&name);
    let limited = limits::with_file_size_limit(&nodes, Role::Product, &name);
    nodes.start_by(limited, &name);
    let status = tokio::task::block_in_place(|| nodes.ended(&name));
    let log = nodes.log(&name);
    assert_eq!(status.code(), Some(1), "{status:?}: {log}");
    let data = nodes.file.data_of(&name).display().to_string();
    let last = log.lines().rfind(|line| line.contains(" ERROR ")).unwrap_or_default();
    assert!(last.contains(&data), "the error names no directory: {log}");
    writers.wait_for_progress().await;
    nodes.start(Role::Product, &name);
    writers.end_and_check().await;
}
