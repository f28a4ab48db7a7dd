//! What real product nodes survive: kill -9 of any two and of all, again and again while they write, two that stand still, two that
//! are cut off, slow disks and a full one. Clients wait a little and see no error, what was acknowledged is there, and in the end all replicas hold
//! the same.
//!
//! `AGORA_KILLS` says how often nodes are killed while they write: `AGORA_KILLS=200 cargo test -p agora-db-node --test
//! product_faults while_they_write -- --nocapture`.
//!
//! Every other node keeps its log in sled; with `AGORA_PRODUCT_LOG=sled` or `files` all keep it there. With `AGORA_WAIT_MAX=10`
//! a test fails if a client has waited for longer than so many seconds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::nodes::items::{UNITS, item, register_item, registration};
use crate::nodes::links::{Cut, Links};
use crate::nodes::{Nodes, PATIENCE, chosen_log, deadline, limits, seed};
use agora_db_client::{Database, Options, Product};
use agora_process::{Endpoint, LogStore, Role};
use agora_proto::common::ItemId;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::failure::Kind;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{Call, Reply, call, reply};
use agora_proto::product;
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

const NODES: usize = 5;
const WRITERS: usize = 8;
/// Acknowledged writes after which writes count as going on.
const SOME: usize = 40;
const KILLS: &str = "AGORA_KILLS";
const KILLS_IF_NOT_SET: usize = 3;
/// Nodes are killed within this time after writes were seen to go on: at any phase of a write.
const WRITE: Duration = Duration::from_millis(20);
/// A node that can answer a read does so within a few milliseconds.
const READ: Duration = Duration::from_millis(200);
/// A node looks what is wrong with its machine every 50 ms.
const NOTICED_WITHIN: Duration = Duration::from_millis(60);

/// Seconds. An ordinary test run, beside others that take the processors, only prints how long clients wait.
const WAIT_MAX: &str = "AGORA_WAIT_MAX";

fn names(nodes: &Nodes) -> Vec<String> {
    nodes.file.product.iter().map(|node| node.name.clone()).collect()
}

/// Clients that list items, read each of them when it was acknowledged, and remember it. One that gets an error fails the test.
struct Writers {
    database: Arc<Database<Product>>,
    acknowledged: Arc<Mutex<Vec<ItemId>>>,
    /// The longest that a write or a read took: to a frontend they are two requests, each with its own deadline.
    longest: Arc<Mutex<Duration>>,
    /// Held for reading by each write under way.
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
                    let _under_way = writing.read().await;
                    let begun = Instant::now();
                    let id = register_item(&database, &format!("{writer} {number}")).await.id.unwrap();
                    let written = Instant::now();
                    assert!(item(&database, id).await.is_some(), "acknowledged, and then not found: {id:?}");
                    acknowledged.lock().push(id);
                    let mut longest = longest.lock();
                    *longest = (written - begun).max(written.elapsed()).max(*longest);
                }
            })
        };
        let tasks = (0..WRITERS).map(write).collect();
        Writers { database, acknowledged, longest, writing, stop, tasks }
    }

    /// Waits until writes have gone on for a while.
    async fn go_on(&self) {
        let (goal, until) = (self.acknowledged.lock().len() + SOME, deadline());
        while self.acknowledged.lock().len() < goal {
            assert!(self.tasks.iter().all(|task| !task.is_finished()), "a client got an error");
            assert!(Instant::now() < until, "writes do not go on");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until no write is under way, and has none begin for as long as the result lives.
    async fn rest(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.writing).write_owned().await
    }

    /// Checks that all that was acknowledged is there, at each node, and nothing else, and that they are equal.
    async fn end_and_check(mut self) {
        self.go_on().await;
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
            // However often a write was refused and sent again on its way. One that happened twice has added to its own item.
            Some(product::response::Body::Totals(totals)) => {
                let items = acknowledged as u64;
                assert_eq!((totals.items, totals.units_listed), (items, items * UNITS));
            }
            other => panic!("{other:?}"),
        }
    }

    /// Checks what was acknowledged, but for so many of the first, while nobody writes. Returns how many there are.
    async fn check(&self, checked: usize) -> usize {
        let acknowledged = self.acknowledged.lock()[checked..].to_vec();
        assert!(acknowledged.len() >= SOME);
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

/// Waits until all nodes are ready and at the same place, and checks that they hold the same there.
async fn agree(database: &Database<Product>) {
    let until = deadline();
    loop {
        let mut told = Vec::new();
        for node in 0..NODES {
            if let Ok(status) = database.status(node, true).await
                && status.ready
            {
                told.push((status.applied, status.checksum));
            }
        }
        if told.len() == NODES && told.iter().all(|(applied, _)| *applied == told[0].0) {
            assert!(told.iter().all(|(_, checksum)| *checksum == told[0].1), "{told:?}");
            return;
        }
        assert!(Instant::now() < until, "not all nodes come to the same place: {told:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn start_all(nodes: &mut Nodes) {
    for (node, name) in names(nodes).iter().enumerate() {
        nodes.keep_log_in(name, chosen_log().unwrap_or([LogStore::Files, LogStore::Sled][node % 2]));
        nodes.start(Role::Product, name);
    }
}

async fn at_work() -> (Nodes, Writers) {
    at_work_on(Nodes::new(1, NODES)).await
}

async fn at_work_on(mut nodes: Nodes) -> (Nodes, Writers) {
    start_all(&mut nodes);
    let writers = Writers::start(&nodes);
    writers.go_on().await;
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

/// Whether a node answers a read in time, by a client that asks no other one.
async fn answers(only_it: &Database<Product>, within: Duration) -> bool {
    let nothing = product::query::Body::GetItems(product::GetItems { ids: Vec::new() });
    only_it.query(&product::Query { body: Some(nothing) }, Instant::now() + within).await.is_ok()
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

/// What a node itself has said of commands, by the names of their items.
#[derive(Default)]
struct Told {
    acknowledged: BTreeSet<String>,
    refused: BTreeSet<String>,
}

/// Lists items at one node for ever, whatever it says, and sends none of them again, as a client would.
async fn write_once_each(node: &Endpoint, told: &Mutex<Told>) {
    let name = |id: u64| format!("{} {id}", node.name);
    let channel = Channel::from_shared(format!("http://{}", node.address)).unwrap().connect().await.unwrap();
    let (calls, outgoing) = mpsc::channel(1);
    let mut replies =
        DatabaseClient::new(channel).pipeline(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
    let send = async {
        for id in 0.. {
            let body = Some(call::Body::Command(registration(1, &name(id)).encode_to_vec().into()));
            calls.send(Call { id, body }).await.unwrap();
            sleep(Duration::from_millis(20)).await;
        }
    };
    let listen = async {
        while let Some(Reply { id, body }) = replies.message().await.unwrap() {
            match body.unwrap() {
                reply::Body::Response(_) => assert!(told.lock().acknowledged.insert(name(id))),
                reply::Body::Failure(failure) if failure.kind() == Kind::OutcomeUnknown => {}
                reply::Body::Failure(_) => assert!(told.lock().refused.insert(name(id))),
            }
        }
    };
    tokio::join!(send, listen);
}

/// Two followers go on taking commands while the other three nodes are dead. They refuse some, and carry out others once those
/// are back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_refused_has_not_happened() {
    let mut nodes = Nodes::new(1, NODES);
    start_all(&mut nodes);
    let database = nodes.product();
    let leader = agree_on_readiness(&database).await;
    let mut all = nodes.file.product.clone();
    all.sort_by_key(|node| node.name == leader);
    let victims: Vec<&str> = all[2..].iter().map(|node| node.name.as_str()).collect();
    let told = [Mutex::<Told>::default(), Mutex::default()];
    let both_tell_more = async |count: fn(&Told) -> usize| {
        let (before, until) = (told.each_ref().map(|told| count(&told.lock())), deadline());
        while told.iter().zip(before).any(|(told, before)| count(&told.lock()) < before + 10) {
            assert!(Instant::now() < until, "they tell of too few");
            sleep(Duration::from_millis(5)).await;
        }
    };
    let faults = async {
        both_tell_more(|told| told.acknowledged.len()).await;
        nodes.kill_all(&victims);
        both_tell_more(|told| told.refused.len()).await;
        victims.iter().for_each(|name| nodes.start(Role::Product, name));
        both_tell_more(|told| told.acknowledged.len()).await;
    };
    tokio::select! {
        _ = join_all(all.iter().zip(&told).map(|(node, told)| write_once_each(node, told))) => unreachable!(),
        () = faults => {}
    }
    agree(&database).await;
    let there = listed(&database, 1).await;
    for Told { acknowledged, refused } in told.map(Mutex::into_inner) {
        println!("{} acknowledged, {} refused", acknowledged.len(), refused.len());
        assert_eq!(acknowledged.difference(&there).next(), None, "acknowledged, and lost");
        assert_eq!(refused.intersection(&there).next(), None, "refused, and it has happened");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_two_nodes_may_be_killed_at_once_and_then_all_five() {
    let (mut nodes, writers) = at_work().await;
    let mut random = StdRng::seed_from_u64(seed());
    let mut names = names(&nodes);
    for _ in 0..3 {
        names.shuffle(&mut random);
        let pair = [names[0].as_str(), names[1].as_str()];
        println!("killing {pair:?}");
        nodes.kill_all(&pair);
        writers.go_on().await;
        pair.iter().for_each(|name| nodes.start(Role::Product, name));
        agree_on_readiness(&writers.database).await;
    }
    println!("killing all");
    nodes.kill_all(&names.iter().map(String::as_str).collect::<Vec<_>>());
    names.iter().for_each(|name| nodes.start(Role::Product, name));
    writers.end_and_check().await;
}

/// The leader, any other node and all at once, in turn: only the last shows whether each log has all that it was to have, since
/// whoever lacks something gets it from the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_are_killed_while_they_write_find_their_logs_intact_each_time() {
    let kills = std::env::var(KILLS).map_or(KILLS_IF_NOT_SET, |text| text.parse().unwrap());
    let (mut nodes, writers) = at_work().await;
    let mut random = StdRng::seed_from_u64(seed());
    let (names, mut checked) = (names(&nodes), 0);
    for kill in 0..kills {
        writers.go_on().await;
        let victims = match kill % 3 {
            0 => vec![leader(&writers.database).await],
            1 => vec![names[random.random_range(0..NODES)].clone()],
            _ => names.clone(),
        };
        sleep(random.random_range(Duration::ZERO..WRITE)).await;
        nodes.kill_all(&victims.iter().map(String::as_str).collect::<Vec<_>>());
        victims.iter().for_each(|name| nodes.start(Role::Product, name));
        writers.go_on().await;
        let _nobody_writes = writers.rest().await;
        checked = writers.check(checked).await;
    }
    println!("{kills} kills, {checked} writes acknowledged: all were there each time, at all nodes");
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_two_nodes_may_stand_still_and_go_on_later() {
    let (nodes, writers) = at_work().await;
    let mut random = StdRng::seed_from_u64(seed());
    let mut names = names(&nodes);
    for with_the_leader in [true, false] {
        let leader = leader(&writers.database).await;
        names.shuffle(&mut random);
        names.sort_by_key(|name| (*name == leader) != with_the_leader);
        names[..2].iter().for_each(|name| nodes.signal(name, "-STOP"));
        writers.go_on().await;
        names[..2].iter().for_each(|name| nodes.signal(name, "-CONT"));
        agree_on_readiness(&writers.database).await;
    }
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_and_then_the_leader_too_may_be_cut_off_one_way_and_both_ways() {
    let nodes = Nodes::new(1, NODES);
    let links = Links::between(&nodes).await;
    let (nodes, writers) = at_work_on(nodes).await;
    let (names, mut random) = (names(&nodes), StdRng::seed_from_u64(seed()));
    for cut in [Cut::Both, Cut::Deaf, Cut::Mute] {
        let leader = agree_on_readiness(&writers.database).await;
        let leader = names.iter().position(|name| *name == leader).unwrap();
        let follower = (leader + random.random_range(1..NODES)) % NODES;
        for node in [follower, leader] {
            println!("cutting off {}: {cut:?}", names[node]);
            let options = Options { only_node: Some(node), ..Options::default() };
            let only_it = Database::connect(Nodes::addresses(&nodes.file.product), options);
            assert!(answers(&only_it, PATIENCE).await);
            links.cut_off(node, cut);
            // Clients read from the nodes in turn: after so many writes and reads they have asked this one, too.
            for _ in 0..NODES {
                writers.go_on().await;
            }
            assert!(!answers(&only_it, READ).await, "{} answers without the others: {cut:?}", names[node]);
        }
        links.mend();
    }
    writers.end_and_check().await;
}

/// The one that it still reaches agrees to no election while it hears the leader, and the others are no majority without that one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_may_reach_only_one_follower_that_is_well_and_two_not_at_all() {
    const STANDS_STILL: Duration = Duration::from_secs(4);
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Fourth {
        Dead,
        Paused,
        WritesNothing,
    }
    let nodes = Nodes::new(1, NODES);
    let links = Links::between(&nodes).await;
    let (mut nodes, writers) = at_work_on(nodes).await;
    let (names, mut random) = (names(&nodes), StdRng::seed_from_u64(seed()));
    let mut cuts = [Cut::Both, Cut::Deaf, Cut::Mute];
    cuts.shuffle(&mut random);
    for (cut, fourth) in cuts.into_iter().zip([Fourth::Dead, Fourth::Paused, Fourth::WritesNothing]) {
        if fourth == Fourth::WritesNothing && !agora_sabotage::ARMED {
            crate::skip::skip("a disk is slowed down only in builds with the feature `chaos/sabotage`");
            continue;
        }
        let leader = agree_on_readiness(&writers.database).await;
        let leader = names.iter().position(|name| *name == leader).unwrap();
        let mut followers: Vec<_> = (0..NODES).filter(|node| *node != leader).collect();
        followers.shuffle(&mut random);
        let (ill, away) = (&names[followers[0]], [followers[1], followers[2]]);
        println!("{ill}: {fourth:?}; cutting {} off from {away:?}: {cut:?}", names[leader]);
        match fourth {
            Fourth::Dead => nodes.kill(ill),
            Fourth::Paused => nodes.signal(ill, "-STOP"),
            Fourth::WritesNothing => nodes.slow_down_disk(ill, STANDS_STILL),
        }
        sleep(NOTICED_WITHIN).await;
        links.cut_off_from(leader, away, cut);
        for _ in 0..NODES {
            writers.go_on().await;
        }
        links.mend();
        match fourth {
            Fourth::Dead => nodes.start(Role::Product, ill),
            Fourth::Paused => nodes.signal(ill, "-CONT"),
            Fourth::WritesNothing => nodes.slow_down_disk(ill, Duration::ZERO),
        }
    }
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_may_be_slow_or_stand_still() {
    const SLOW: Duration = Duration::from_millis(40);
    const STANDS_STILL: Duration = Duration::from_millis(1500);
    if !agora_sabotage::ARMED {
        crate::skip::skip("a disk is slowed down only in builds with the feature `chaos/sabotage`");
        return;
    }
    let (nodes, writers) = at_work().await;
    let (names, mut random) = (names(&nodes), StdRng::seed_from_u64(seed()));
    let mut others = names.clone();
    for (count, by) in [(1, SLOW), (2, SLOW), (NODES, SLOW), (1, STANDS_STILL), (2, STANDS_STILL)] {
        let leader = agree_on_readiness(&writers.database).await;
        others.shuffle(&mut random);
        // The leader among them.
        let lame = std::iter::once(&leader).chain(others.iter().filter(|name| **name != leader)).take(count);
        let lame: Vec<_> = lame.collect();
        println!("{by:?} more for each sync of {lame:?}");
        lame.iter().for_each(|name| nodes.slow_down_disk(name, by));
        sleep(NOTICED_WITHIN).await;
        let begun = Instant::now();
        let id = register_item(&writers.database, &format!("{count} {by:?}")).await.id.unwrap();
        writers.acknowledged.lock().push(id);
        assert!(count < NODES || begun.elapsed() >= by, "the disks are not slow, or nobody waits for them");
        writers.go_on().await;
        writers.go_on().await;
        lame.iter().for_each(|name| nodes.slow_down_disk(name, Duration::ZERO));
    }
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_that_fill_under_the_leader_and_under_a_follower_cost_no_write() {
    if !agora_sabotage::ARMED {
        crate::skip::skip("a disk is filled only in builds with the feature `chaos/sabotage`");
        return;
    }
    let (mut nodes, writers) = at_work().await;
    let leader = agree_on_readiness(&writers.database).await;
    let follower = names(&nodes).into_iter().find(|name| *name != leader).unwrap();
    for name in [&follower, &leader] {
        nodes.spoil(name, "full=yes");
        let status = tokio::task::block_in_place(|| nodes.ended(name));
        assert_eq!(status.code(), Some(1), "{status:?}: {}", nodes.log(name));
        writers.go_on().await;
    }
    for name in [&follower, &leader] {
        nodes.spoil(name, "");
        nodes.start(Role::Product, name);
    }
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_may_not_write_more_ends_with_its_directory_named_and_catches_up_later() {
    let (mut nodes, writers) = at_work().await;
    let name = names(&nodes).remove(2);
    nodes.signal(&name, "-TERM");
    nodes.ended(&name);
    let limited = limits::without_room(&nodes, Role::Product, &name);
    nodes.start_by(limited, &name);
    let status = tokio::task::block_in_place(|| nodes.ended(&name));
    let log = nodes.log(&name);
    assert_eq!(status.code(), Some(1), "{status:?}: {log}");
    let data = nodes.file.data_of(&name).display().to_string();
    let last = log.lines().rfind(|line| line.contains(" ERROR ")).unwrap_or_default();
    assert!(last.contains(&data), "the error names no directory: {log}");
    writers.go_on().await;
    nodes.start(Role::Product, &name);
    writers.end_and_check().await;
}
