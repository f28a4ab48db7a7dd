//! A database whose nodes are added, removed and replaced while it is written to, with real processes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::common::{
    Launcher, PATIENCE, all_hold_the_same, cluster, done, processes, ready, refused, remove, replace,
    restart, small_cluster_of, status_of, text, until, write,
};
use agora_clients::model::{Condition, NewAccount, NewItem, Page};
use agora_clients::{Cents, ClientOptions, ItemId, SellerClient};
use agora_process::ClusterFile;
use agora_storage::{Directory, Identity, KeyValue};
use nix::sys::signal::Signal;

/// A seller who puts one more unit of an item on sale and looks how many there are, again and again, until told to stop.
struct Load {
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

fn seller(launcher: &Launcher) -> SellerClient {
    let servers =
        launcher.ready["seller"].as_array().unwrap().iter().map(|url| url.as_str().unwrap().to_owned());
    SellerClient::new(servers.collect(), ClientOptions::default()).unwrap()
}

#[tokio::main(flavor = "current_thread")]
async fn put_on_sale(launcher: &Launcher) -> ItemId {
    let seller = seller(launcher);
    seller.create_account(&NewAccount::new("sam", "secret", "Sam")).await.unwrap();
    seller.login("sam", "secret").await.unwrap();
    let item = NewItem {
        name: "lamp".into(),
        category: 1,
        keywords: vec![],
        condition: Condition::New,
        price: Cents(100),
        quantity: 1,
    };
    seller.register_item(&item).await.unwrap().item_id
}

/// One unit more, and how many there are then.
#[tokio::main(flavor = "current_thread")]
async fn units(launcher: &Launcher, item: ItemId) -> u64 {
    let seller = seller(launcher);
    seller.login("sam", "secret").await.unwrap();
    seller.update_units(item, 1).await.unwrap().quantity
}

impl Load {
    fn on(launcher: &Launcher, item: ItemId) -> Load {
        let (acknowledged, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (counted, stopped, seller) = (Arc::clone(&acknowledged), Arc::clone(&stop), seller(launcher));
        let load = async move {
            seller.login("sam", "secret").await.unwrap();
            while !stopped.load(Ordering::Relaxed) {
                // The client repeats it with the same key, so that it counts once: nobody is to see an error.
                let units = seller.update_units(item, 1).await.unwrap().quantity;
                let listed = seller.items(&Page::default()).await.unwrap().items;
                assert_eq!(listed[0].quantity, units, "a read from before a write that was acknowledged");
                counted.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let thread = std::thread::spawn(move || runtime.block_on(load));
        Load { acknowledged, stop, thread }
    }

    fn goes_on(&self) {
        let before = self.acknowledged.load(Ordering::Relaxed);
        let begun = Instant::now();
        while self.acknowledged.load(Ordering::Relaxed) < before + 2 {
            assert!(begun.elapsed() < PATIENCE, "writes stand still");
            assert!(!self.thread.is_finished(), "the load has ended with an error");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Ends it, and tells how many units it has put on sale.
    fn end(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        self.acknowledged.load(Ordering::Relaxed)
    }
}

#[test]
fn a_product_node_is_added_and_the_leader_removed_under_load_and_nothing_is_lost() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = small_cluster_of(1, 3, &data);
    let config = write(&file, directory.path());
    let mut launcher = Launcher::up(&config);
    assert!(refused(&["add-node", "customer"], &data).contains("the customer group's members are fixed"));
    assert!(refused(&["remove-node", "customer-1"], &data).contains("members are fixed"));
    assert!(refused(&["remove-node", "seller-1"], &data).contains("not a database node"));
    assert!(refused(&["remove-node", "product-9"], &data).contains("unknown process \"product-9\""));
    assert!(refused(&["remove-node", "product-2"], &data).contains("2 voters would be left"));

    let item = put_on_sale(&launcher);
    let load = Load::on(&launcher, item);
    load.goes_on();
    assert!(done(&["add-node", "product"], &data).contains("product-4: added as a voter"));
    let new = ready("product-4", &data);
    // If the leader was silent for a moment, this one may lead.
    assert!(new["raft_role"] == "follower" || new["raft_role"] == "leader", "{new}");
    load.goes_on();
    // They never rest, and the one that is not needed for a majority lags behind.
    all_hold_the_same("product", 4, &data);
    let removed = remove("product-leader", &data);
    let removed = removed.split_once(':').unwrap().0.to_owned();
    assert!(data.join(format!("{removed}.removed-1")).is_dir() && !data.join(&removed).exists());
    assert!(processes(&data).iter().all(|process| process["name"] != *removed));
    load.goes_on();
    // The new one is steered like the others, and is needed now: without another one it is one of two.
    done(&["kill", "product-4"], &data);
    load.goes_on();
    restart("product-4", &data);
    let old = (1..=3).map(|n| format!("product-{n}")).find(|name| *name != removed).unwrap();
    done(&["kill", &old], &data);
    load.goes_on();
    restart(&old, &data);
    let written = load.end();
    all_hold_the_same("product", 3, &data);
    assert_eq!(units(&launcher, item), 1 + written + 1);

    // Started again by the file of the first day, it is the group that it has become.
    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));
    let mut again = Launcher::up(&config);
    let names: Vec<String> = ClusterFile::read(&data.join("cluster.toml"))
        .unwrap()
        .product
        .into_iter()
        .map(|node| node.name)
        .collect();
    assert!(names.len() == 3 && names.contains(&"product-4".to_owned()) && !names.contains(&removed));
    assert_eq!(units(&again, item), 1 + written + 2);
    all_hold_the_same("product", 3, &data);
    again.signal(Signal::SIGTERM);
    assert_eq!(again.ended(), Some(0));
}

#[test]
fn product_nodes_are_replaced_under_load_and_count_and_nothing_is_lost_with_their_disks() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let launcher = Launcher::up(&write(&small_cluster_of(1, 3, &data), directory.path()));
    let item = put_on_sale(&launcher);
    let load = Load::on(&launcher, item);
    load.goes_on();
    let mut old: Vec<String> = (1..=3).map(|n| format!("product-{n}")).collect();
    for role in ["follower", "leader"] {
        // Any other one, if none that has this role still has its first disk.
        let has_role = |name: &&String| status_of(name, &data)["raft_role"] == role;
        let next = old.iter().find(has_role).unwrap_or(&old[0]).clone();
        let told = replace(&[&next], &data);
        let (replaced, what) = told.split_once(": ").unwrap();
        assert!(what.starts_with("replaced and rejoined"), "{told}");
        assert!(data.join(format!("{replaced}.replaced-1")).is_dir());
        old.retain(|name| name != replaced);
        load.goes_on();
    }
    // Without the last one that has its first disk, both votes of the new ones are needed, and all that they know.
    done(&["kill", &old[0]], &data);
    load.goes_on();
    restart(&old[0], &data);
    let written = load.end();
    all_hold_the_same("product", 3, &data);
    assert_eq!(units(&launcher, item), 1 + written + 1);
}

#[test]
fn databases_that_lost_most_of_their_nodes_begin_anew_with_what_one_of_them_has() {
    let directory = tempfile::tempdir().unwrap();
    let (data, into) = (directory.path().join("the data"), directory.path().join("recovered"));
    let config = write(&small_cluster_of(3, 3, &data), directory.path());
    let mut launcher = Launcher::up(&config);
    let item = put_on_sale(&launcher);
    // What the nodes that are left have not heard of would be lost.
    for database in ["customer", "product"] {
        all_hold_the_same(database, 3, &data);
    }
    let recover = |node| ["recover", node, "--into", into.to_str().unwrap()];
    let told = refused(&recover("product-3"), &data);
    assert!(told.contains("in use") && !into.join("product-1").exists(), "{told}");
    launcher.crash();
    for lost in ["customer-1", "customer-2", "product-1", "product-2"] {
        std::fs::remove_dir_all(data.join(lost)).unwrap();
    }
    let mut commands = String::new();
    for left in ["customer-3", "product-3"] {
        let told = done(&recover(left), &data);
        told.lines().filter(|line| line.starts_with("  ")).for_each(|line| commands += &format!("{line}\n"));
        // It has its own data still.
        assert!(refused(&recover(left), &data).contains("already exists"));
    }
    assert_eq!(commands.lines().count(), 6, "{commands}");
    // Whoever is not sure that it worked does it again.
    for _ in 0..2 {
        std::process::Command::new("sh").args(["-c", &commands]).status().unwrap();
    }
    assert!(data.join("product-3.lost").exists());
    let launcher = Launcher::up(&config);
    assert_eq!(units(&launcher, item), 2);
    for database in ["customer", "product"] {
        all_hold_the_same(database, 3, &data);
    }
}

/// The state is written to disk a fifth of a second later, so what came just before the end is in the log alone.
#[test]
fn a_database_begins_anew_with_the_last_that_its_node_was_told() {
    let directory = tempfile::tempdir().unwrap();
    let (data, into) = (directory.path().join("data"), directory.path().join("recovered"));
    let config = write(&small_cluster_of(1, 1, &data), directory.path());
    let mut launcher = Launcher::up(&config);
    let item = put_on_sale(&launcher);
    assert_eq!(units(&launcher, item), 2);
    launcher.crash();
    for left in ["customer-1", "product-1"] {
        done(&["recover", left, "--into", into.to_str().unwrap()], &data);
    }
    put_in_place(&into, &data);
    let launcher = Launcher::up(&config);
    assert_eq!(units(&launcher, item), 3);
}

/// Puts recovered directories in the place of the nodes' own.
fn put_in_place(recovered: &Path, data: &Path) {
    for entry in std::fs::read_dir(recovered).unwrap() {
        let (new, own) = (entry.as_ref().unwrap().path(), data.join(entry.unwrap().file_name()));
        if own.exists() {
            std::fs::remove_dir_all(&own).unwrap();
        }
        std::fs::rename(new, own).unwrap();
    }
}

#[test]
fn the_names_and_numbers_of_added_nodes_are_checked() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let launcher = Launcher::up(&write(&small_cluster_of(1, 1, &data), directory.path()));
    let told = refused(&["add-node", "product", "--name", "product-1"], &data);
    assert!(told.contains("two processes are called \"product-1\""), "{told}");
    let told = refused(&["add-node", "product", "--name", "../x"], &data);
    assert!(told.contains("a name is"), "{told}");
    assert!(done(&["add-node", "product", "--name", "spare"], &data).contains("spare: added as a voter"));
    assert!(!data.join("run/spare.joining.toml").exists());
    drop(launcher);
}

#[test]
fn a_node_that_was_added_and_not_written_down_keeps_its_disk_and_is_gone_on_with() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let config = write(&small_cluster_of(1, 2, &data), directory.path());
    let mut launcher = Launcher::up(&config);
    let (add, in_the_way) = (["add-node", "product", "--name", "spare"], data.join("cluster.toml.new"));
    std::fs::create_dir(&in_the_way).unwrap();
    let told = refused(&add, &data);
    assert!(told.contains("spare was added and is running") && told.contains(&add.join(" ")), "{told}");
    std::fs::remove_dir(&in_the_way).unwrap();
    let told = refused(&add, &data);
    assert!(told.contains("two processes are called"), "{told}");
    ready("spare", &data);
    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));

    let _launcher = Launcher::up(&config);
    assert!(processes(&data).iter().all(|process| process["name"] != "spare"));
    assert!(done(&add, &data).contains("spare: added as a voter"));
    assert!(!data.join("spare.replaced-1").exists());
    all_hold_the_same("product", 3, &data);
}

#[test]
fn a_replica_that_differs_in_one_letter_is_found_out_and_can_be_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = small_cluster_of(1, 3, &data);
    let config = write(&file, directory.path());
    let mut launcher = Launcher::up(&config);
    put_on_sale(&launcher);
    all_hold_the_same("product", 3, &data);
    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));
    let node = Identity { cluster: file.cluster, node: "product-3".into(), database: "product".into() };
    misspell(&data.join("product-3"), &node);

    let _launcher = Launcher::up(&config);
    until("it is found out", || {
        let output = cluster(&["status", "--verify"], &data);
        let told = text(&output.stdout);
        assert!(!told.contains("product replicas: all 3 agree"), "{told}");
        let names_it = |line: &str| line.contains("product replicas: DIFFER") && line.contains("product-3");
        told.lines().any(names_it) && output.status.code() == Some(1)
    });
    replace(&["product-3"], &data);
    all_hold_the_same("product", 3, &data);
}

/// Makes a lamb of the lamp in a node's state, as a bug would: all checksums of its files are right.
fn misspell(directory: &Path, node: &Identity) {
    let directory = Directory::open(directory, node).unwrap();
    let state = directory.state();
    let misspelt = |(key, value): KeyValue| {
        let mut value = value.to_vec();
        let at = value.windows(4).position(|word| word == b"lamp")?;
        value[at + 3] = b'b';
        Some((key, Some(value)))
    };
    let changes: Vec<_> = state.records().map(Result::unwrap).filter_map(misspelt).collect();
    assert!(!changes.is_empty());
    state.commit(changes.into_iter(), &state.position().unwrap()).unwrap();
    state.sync().unwrap();
}
