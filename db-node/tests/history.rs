//! History on the disks of real nodes, with no cache and the smallest write buffers.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use agora_customer::CustomerDb;
use agora_db_client::{Customer, Database};
use agora_group::{MachineKind, Replica};
use agora_machine::{CLUSTER_VERSION, StateMachine, Timestamp, report_command};
use agora_proto::common::{self, Code, ItemId};
use agora_proto::database::status_reply::Group;
use agora_proto::system::Report;
use agora_proto::v1::customer::command::Body as Change;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::*;
use agora_runtime::Role;
use agora_storage::{Directory, HistoryDb, Identity};
use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::Message;

use crate::nodes::accounts::{buyer, create_buyer, idempotency};
use crate::nodes::items::register_item;
use crate::nodes::{Nodes, deadline};
use crate::small_disk::SmallDisk;

const BUYERS: u8 = 16;
const ITEM: Option<ItemId> = Some(ItemId { category: 1, number: 1 });

fn start(nodes: &mut Nodes, name: &str) {
    let role = if name.starts_with("product") { Role::Product } else { Role::Customer };
    let mut command = nodes.command(role, name);
    command.env("AGORA_HISTORY_CACHE_MIB", "0");
    nodes.start_by(command, name);
}

fn token(buyer: u8) -> Bytes {
    vec![buyer; 32].into()
}

fn purchase_id(buyer: u8, number: u8) -> Bytes {
    agora_proto::key_hash(&[&[buyer, number]])[..16].to_vec().into()
}

async fn execute(database: &Database<Customer>, key: Option<String>, change: Change) -> Body {
    let command = Command {
        idempotency: key.and_then(|key| idempotency(&key)),
        body: Some(change),
        ..Command::default()
    };
    database.execute(&command, deadline()).await.unwrap().body.unwrap()
}

async fn log_in(database: &Database<Customer>, buyer: u8, user_id: u64) {
    let open = OpenSession { role: common::Role::Buyer.into(), user_id, token_hash: token(buyer) };
    let opened = execute(database, Some(format!("login {buyer}")), Change::OpenSession(open)).await;
    assert!(matches!(opened, Body::SessionOpened(_)), "{opened:?}");
}

async fn add(database: &Database<Customer>, buyer: u8, number: u8) -> Body {
    let add = AddToCart { token_hash: token(buyer), item: ITEM, quantity: 1, available: Some(9) };
    execute(database, Some(format!("add {buyer} {number}")), Change::AddToCart(add)).await
}

async fn begin(database: &Database<Customer>, buyer: u8, number: u8) -> Body {
    let begin = BeginPurchase {
        token_hash: token(buyer),
        purchase_id: purchase_id(buyer, number),
        resume_only: false,
    };
    execute(database, None, Change::BeginPurchase(begin)).await
}

async fn complete(database: &Database<Customer>, buyer: u8, number: u8) {
    let lines =
        vec![PurchaseLine { item: ITEM, quantity: 1, price_cents: 5, name: "lamp".into(), seller_id: 1 }];
    let purchase_id = purchase_id(buyer, number);
    let complete = CompletePurchase { purchase_id, lines, total_cents: 5, authorization_id: "a".into() };
    let completed = execute(database, None, Change::CompletePurchase(complete)).await;
    assert!(
        matches!(&completed, Body::Purchase(it) if it.state() == PurchaseState::Completed),
        "{completed:?}"
    );
}

/// Repeating it changes nothing.
async fn shop(database: &Database<Customer>, numbers: std::ops::Range<u8>) {
    let shop = async |buyer: u8| {
        log_in(database, buyer, create_buyer(database, &format!("buyer {buyer}")).await).await;
        for number in numbers.clone() {
            add(database, buyer, number).await;
            begin(database, buyer, number).await;
            complete(database, buyer, number).await;
        }
    };
    stream::iter(0..BUYERS).for_each_concurrent(None, shop).await;
}

fn list(buyer: u8) -> Query {
    Query {
        body: Some(query::Body::ListPurchases(ListPurchases {
            token_hash: token(buyer),
            limit: 100,
            after: None,
        })),
    }
}

async fn assert_history(database: &Database<Customer>, buyer: u8, count: u8) {
    let listed = database.query(&list(buyer), deadline()).await.unwrap().body;
    let Some(Body::PurchasePage(page)) = listed else { panic!("{listed:?}") };
    let ids = page.purchases.into_iter().map(|purchase| purchase.purchase_id);
    assert!(ids.eq((0..count).rev().map(|number| purchase_id(buyer, number))), "buyer {buyer}");
}

fn files(path: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The data files of a node's history tables, which are the keyspaces after the engine's own.
fn history_files(nodes: &Nodes, name: &str) -> Vec<PathBuf> {
    let is_history = |path: &PathBuf| {
        let path = path.to_string_lossy();
        path.contains("/history-") && path.contains("/tables/") && !path.contains("/keyspaces/0/")
    };
    files(&nodes.file.data_of(name)).into_iter().filter(is_history).collect()
}

fn corrupt_history(nodes: &Nodes, name: &str) {
    for file in
        history_files(nodes, name).iter().flat_map(|file| std::fs::File::options().write(true).open(file))
    {
        std::os::unix::fs::FileExt::write_all_at(&file, &[0x55; 64], 40).unwrap();
    }
}

async fn is_unready(nodes: &Nodes, name: &str, because: &str) -> bool {
    nodes.status(name, false).await.is_some_and(|status| status.not_ready_because.contains(because))
}

async fn until(what: &str, is_true: impl AsyncFn() -> bool) {
    let deadline = deadline();
    while !is_true().await {
        assert!(Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_and_chosen_keys_survive_kills_and_reach_an_empty_node() {
    let mut nodes = Nodes::with(3, 1, |file| file.log.keep_slots = 10);
    let (names, database) = (nodes.customers(), nodes.customer());
    for round in 0..3 {
        names.iter().for_each(|name| start(&mut nodes, name));
        // The earlier rounds again, as retries.
        shop(&database, 0..(round + 1) * 8).await;
        // Nodes save in the background. Without this, a fast machine would recover every round from the WAL alone.
        let has_history = |name: &String| !history_files(&nodes, name).is_empty();
        until("history is flushed", async || names.iter().all(has_history)).await;
        nodes.kill_all(&Vec::from_iter(names.iter().map(String::as_str)));
    }
    assert!(names.iter().all(|name| !history_files(&nodes, name).is_empty()));
    nodes.delete_data(&names[0]);
    names.iter().for_each(|name| start(&mut nodes, name));
    nodes.until_all_in_roster(&names).await;
    nodes.agree().await;
    nodes.kill(&names[1]);
    for buyer in 0..BUYERS {
        assert_history(&database, buyer, 24).await;
        let cart = Query { body: Some(query::Body::GetCart(GetCart { token_hash: token(buyer) })) };
        let cart = database.query(&cart, deadline()).await.unwrap().body;
        assert!(
            matches!(&cart, Some(Body::Cart(cart)) if cart.lines.is_empty()),
            "a retry took effect: {cart:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_reads_corrupt_history_stops_serving_and_names_the_remedy() {
    let mut nodes = Nodes::new(1, 1);
    let (name, database) = (nodes.customers().remove(0), nodes.customer());
    start(&mut nodes, &name);
    shop(&database, 0..8).await;
    until("history is flushed", async || history_files(&nodes, &name).len() >= 4).await;
    // Lets the last flush and its compaction end.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let soon = || Instant::now() + Duration::from_secs(1);
    // A compaction that ends later may replace the corrupt files, so this repeats.
    until("it is marked", async || {
        corrupt_history(&nodes, &name);
        for buyer in 0..BUYERS {
            match database.query(&list(buyer), soon()).await.map(|response| response.body) {
                Ok(Some(Body::PurchasePage(page))) => assert_eq!(page.purchases.len(), 8),
                Ok(other) => panic!("{other:?}"),
                Err(_) => break,
            }
        }
        is_unready(&nodes, &name, "is corrupt: ").await
    })
    .await;
    assert!(is_unready(&nodes, &name, "`agora health`").await);
    assert!(
        database.query(&list(0), soon()).await.is_err() && nodes.file.data_of(&name).join("damaged").exists()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_directory_keeps_up_and_one_that_cannot_apply_stays_up() {
    let mut nodes = Nodes::new(3, 1);
    let (names, database) = (nodes.customers(), nodes.customer());
    names.iter().for_each(|name| start(&mut nodes, name));
    shop(&database, 0..4).await;
    until("history is flushed", async || names.iter().all(|name| history_files(&nodes, name).len() >= 4))
        .await;
    nodes.delete_data(&names[0]);
    shop(&database, 4..12).await;
    until("it asks for a backup", async || is_unready(&nodes, &names[0], "back up now").await).await;
    nodes.agree().await;

    until("a command reads the corruption", async || {
        corrupt_history(&nodes, &names[1]);
        shop(&database, 0..1).await;
        nodes.log(&names[1]).contains("stays up because of its alarm")
    })
    .await;
    until("it names the remedy", async || is_unready(&nodes, &names[1], "`agora health`").await).await;
    // The majority now needs the node without a directory.
    assert_history(&database, 0, 12).await;
    nodes.signal(&names[1], "-TERM");
    assert!(!nodes.ended(&names[1]).success());
}

fn open(path: &Path) -> Directory {
    Directory::open(path, &Identity { cluster: "c".into(), node: "n".into(), database: "d".into() }).unwrap()
}

#[tokio::test]
async fn a_compaction_that_fills_the_disk_is_not_called_corruption() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(root.path()) else {
        return crate::skip::skip("mounting a tmpfs needs root");
    };
    let directory = open(root.path());
    let history = HistoryDb::create(&directory.state());
    let write = |number: u8, bytes| {
        let value: Vec<u8> = (0..bytes / 16).flat_map(|_| rand::random::<u128>().to_le_bytes()).collect();
        history.write(1, &mut [(&[1, number][..], Some(&value[..]))].into_iter(), 1)
    };
    write(0, 1 << 20).and_then(|()| write(1, 1 << 20)).unwrap();
    // These rows fit, but a second copy of the first two does not.
    disk.nearly_fill(1 << 20);
    let _ = (2..12).try_for_each(|number| write(number, 16));
    until("the compaction has failed", async || history.reclaim().is_err()).await;
    let error = history.reclaim().unwrap_err();
    assert!(error.is_full_disk() && error.remedies().is_empty(), "{error}");
    std::fs::remove_file(disk.ballast()).unwrap();
    assert!(history.reclaim().unwrap_err().to_string().contains("its files are intact"));
    assert_eq!(directory.damage(), None);
}

/// A state with this many purchases, which have the largest indexes for their size.
fn with_purchases(count: u32) -> CustomerDb {
    let mut state = CustomerDb::default();
    let report = Report {
        max_version: CLUSTER_VERSION,
        members: vec![0],
        members_since: 1,
        dedup_budget_bytes: 1 << 30,
        ..Report::default()
    };
    state.apply(Timestamp(1), &report_command(report));
    let mut apply = |key: Option<String>, change| {
        let command = Command {
            idempotency: key.and_then(|key| idempotency(&key)),
            body: Some(change),
            ..Command::default()
        };
        let response = Response::decode(state.apply(Timestamp(1), &command.encode_to_vec())).unwrap();
        assert!(!matches!(response.body, Some(Body::Refusal(_))), "{response:?}");
    };
    let (role, password_hash) =
        (common::Role::Buyer.into(), "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$aGFzaA".into());
    apply(
        Some("a".into()),
        Change::CreateAccount(CreateAccount {
            role,
            username: "ada".into(),
            display_name: "Ada".into(),
            password_hash,
        }),
    );
    apply(Some("b".into()), Change::OpenSession(OpenSession { role, user_id: 1, token_hash: token(0) }));
    for number in 0..count {
        let purchase_id: Bytes = agora_proto::key_hash(&[&number.to_be_bytes()])[..16].to_vec().into();
        apply(
            Some(number.to_string()),
            Change::AddToCart(AddToCart {
                token_hash: token(0),
                item: ITEM,
                quantity: 1,
                available: Some(9),
            }),
        );
        apply(
            None,
            Change::BeginPurchase(BeginPurchase {
                token_hash: token(0),
                purchase_id: purchase_id.clone(),
                resume_only: false,
            }),
        );
        let lines =
            vec![PurchaseLine { item: ITEM, quantity: 1, price_cents: 5, name: "lamp".into(), seller_id: 1 }];
        apply(
            None,
            Change::CompletePurchase(CompletePurchase {
                purchase_id,
                lines,
                total_cents: 5,
                authorization_id: "a".into(),
            }),
        );
    }
    state
}

#[tokio::test]
async fn a_quiet_replica_deletes_the_files_that_its_installation_has_replaced() {
    let (root, state) = (tempfile::tempdir().unwrap(), with_purchases(3000));
    let directory = open(root.path());
    directory.state().set_history_cache_bytes(256 << 10);
    let replica = Replica::open(MachineKind::of::<CustomerDb>(), directory.state()).unwrap();
    replica.install(state.records(), vec![1]).unwrap();
    // Each version of a table has a manifest, `vN`, and holds its files.
    let count = |prefix| {
        let is_of_table = |path: &PathBuf| {
            path.ancestors().nth(2).is_some_and(|it| it.ends_with("keyspaces"))
                && !path.parent().unwrap().ends_with("0")
        };
        files(root.path())
            .into_iter()
            .filter(is_of_table)
            .filter(|it| it.file_name().unwrap().to_str().unwrap().starts_with(prefix))
            .count()
    };
    assert!(count("current") >= 3);
    until("one version of each table is left", async || count("v") == count("current")).await;
    let bytes: u64 = state.records().map(|record| (record.key.len() + record.value.len() + 5) as u64).sum();
    until("it has an estimate", async || replica.snapshot_bytes() > 0).await;
    assert!(
        (bytes * 3 / 4..bytes * 3 / 2).contains(&replica.snapshot_bytes()),
        "{} of {bytes}",
        replica.snapshot_bytes()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_disk_refuses_only_new_work_and_only_until_there_is_room() {
    let mut nodes = Nodes::new(1, 1);
    let (name, database) = (nodes.customers().remove(0), nodes.customer());
    let data = nodes.file.data_of(&name);
    let Some(disk) = SmallDisk::mount(&data) else {
        return crate::skip::skip("mounting a tmpfs needs root");
    };
    start(&mut nodes, &name);
    shop(&database, 0..1).await;
    for buyer in [0, 1] {
        add(&database, buyer, 1).await;
    }
    begin(&database, 0, 1).await;
    let budget = async || nodes.status(&name, false).await?.system.map(|system| system.dedup_budget_bytes);

    disk.nearly_fill(5 << 20);
    until("it refuses", async || budget().await == Some(0)).await;
    for refused in [add(&database, 2, 1).await, begin(&database, 1, 1).await] {
        let Body::Refusal(refusal) = refused else { panic!("{refused:?}") };
        assert!(
            refusal.code() == Code::RateLimited && refusal.detail.contains("disks are nearly full"),
            "{refusal:?}"
        );
    }
    complete(&database, 0, 1).await;
    log_in(&database, 99, buyer(&database, "buyer 0").await.unwrap()).await;
    assert_history(&database, 0, 2).await;

    std::fs::remove_file(disk.ballast()).unwrap();
    until("it resumes", async || budget().await > Some(0)).await;
    shop(&database, 1..2).await;
    assert_history(&database, 2, 2).await;
    nodes.kill(&name);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn reads_that_stall_on_every_node_cause_no_election() {
    // No simulator can block a thread, so this needs real time. Only a process that is frozen this long can fail it.
    const FAILURE_TIMEOUT_MS: u64 = 5_000;
    const STALL: Duration = Duration::from_millis(FAILURE_TIMEOUT_MS * 3 / 2);
    if !agora_sabotage::ARMED {
        return crate::skip::skip("slowing a disk needs the feature `chaos/sabotage`");
    }
    let mut nodes = Nodes::with(3, 3, |file| file.timing.failure_timeout_ms = Some(FAILURE_TIMEOUT_MS));
    let names: Vec<_> = nodes.members().into_iter().map(|(_, name)| name).collect();
    names.iter().for_each(|name| start(&mut nodes, name));
    let (customer, product) = (nodes.customer(), nodes.product());
    shop(&customer, 0..8).await;
    stream::iter(0..400)
        .for_each_concurrent(16, async |number| _ = register_item(&product, &format!("lamp {number}")).await)
        .await;
    until("history is flushed", async || names.iter().all(|name| history_files(&nodes, name).len() >= 2))
        .await;
    nodes.until_all_in_roster(&nodes.customers()).await;
    let eras = async || {
        let era = async |name: &String| match nodes.status(name, false).await.unwrap().group.unwrap() {
            Group::Broadcast(group) => group.epoch_counter,
            Group::Raft(group) => group.term,
        };
        futures::future::join_all(names.iter().map(era)).await
    };
    let before = eras().await;

    for stalls_query in [true, false] {
        let faults = format!("history_read_ms={}", STALL.as_millis());
        names.iter().for_each(|name| nodes.inject_faults(name, &faults));
        tokio::time::sleep(Duration::from_millis(100)).await;
        let started = Instant::now();
        let of_customer = async {
            if stalls_query {
                assert_history(&customer, 0, 8).await
            } else {
                _ = add(&customer, 0, 9).await
            }
            started.elapsed()
        };
        let of_product = async {
            register_item(&product, &format!("{stalls_query}")).await;
            started.elapsed()
        };
        let heal = async {
            tokio::time::sleep(STALL * 2 / 3).await;
            // Status does not wait for the disk either.
            assert_eq!(eras().await, before);
            names.iter().for_each(|name| nodes.inject_faults(name, ""));
        };
        let (of_customer, of_product, ()) = tokio::join!(of_customer, of_product, heal);
        assert!(of_customer.min(of_product) > STALL / 2, "no stall: {of_customer:?}, {of_product:?}");
        nodes.agree().await;
        assert_eq!(eras().await, before);
    }
}

#[test]
fn an_invalid_cache_size_is_refused() {
    let nodes = Nodes::new(1, 1);
    let mut command = nodes.command(Role::Customer, "customer-1");
    let output = command.env("AGORA_HISTORY_CACHE_MIB", "1 GB").output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("AGORA_HISTORY_CACHE_MIB must be a whole number"),
        "{error}"
    );
}
