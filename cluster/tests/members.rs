//! Membership changes and recovery, with real processes under write load.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use agora_clients::model::{Condition, NewAccount, NewItem, Page};
use agora_clients::{Cents, ItemId, SellerClient};
use agora_machine::CLUSTER_VERSION;
use agora_runtime::ClusterConfig;
use agora_storage::{Directory, Identity, KeyValue};
use nix::sys::signal::Signal;

use crate::common::{
    Launcher, PROGRAM, TIMEOUT, cluster, done, processes, ready, refused, remove, replace, restart, run_in,
    small_cluster_of, status_of, text, until, until_file_has, until_health, until_refused,
    until_replicas_agree, until_some, write,
};
use crate::market::{patient, until_version};

/// A seller that keeps adding one unit to an item and reading the quantity back.
struct Load {
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

fn seller(launcher: &Launcher) -> SellerClient {
    let servers =
        launcher.ready["seller"].as_array().unwrap().iter().map(|url| url.as_str().unwrap().to_owned());
    SellerClient::new(servers.collect(), patient()).unwrap()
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

/// Adds one unit, and returns the new quantity.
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
                // The client retries with the same key, so this must succeed exactly once.
                let units = seller.update_units(item, 1).await.unwrap().quantity;
                let listed = seller.items(&Page::default()).await.unwrap().items;
                assert_eq!(listed[0].quantity, units, "stale read");
                counted.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let thread = std::thread::spawn(move || runtime.block_on(load));
        Load { acknowledged, stop, thread }
    }

    fn assert_progress(&self) {
        let before = self.acknowledged.load(Ordering::Relaxed);
        let begun = Instant::now();
        while self.acknowledged.load(Ordering::Relaxed) < before + 2 {
            assert!(begun.elapsed() < TIMEOUT, "writes have stalled");
            assert!(!self.thread.is_finished(), "the load has ended with an error");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Stops it, and returns the number of units added.
    fn end(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        self.acknowledged.load(Ordering::Relaxed)
    }
}

#[test]
#[ignore = "slow"]
fn a_product_node_is_added_and_the_leader_removed_under_load_and_nothing_is_lost() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = small_cluster_of(1, 3, &data);
    let config = write(&file, directory.path());
    let mut launcher = Launcher::up(&config);
    until_refused(&["remove-node", "seller-1"], &data, "not a database node");
    until_refused(&["remove-node", "product-9"], &data, "unknown process \"product-9\"");
    until_refused(&["remove-node", "product-2"], &data, "2 voters would be left");

    let item = put_on_sale(&launcher);
    let load = Load::on(&launcher, item);
    load.assert_progress();
    assert!(done(&["add-node", "product"], &data).contains("product-4: added as a voter"));
    let new = ready("product-4", &data);
    // It may have won an election if the leader stalled.
    assert!(new["raft_role"] == "follower" || new["raft_role"] == "leader", "{new}");
    load.assert_progress();
    // Compares under load, while the node outside the quorum lags.
    until_replicas_agree("product", 4, &data);
    let removed = remove("product-leader", &data);
    let removed = removed.split_once(':').unwrap().0.to_owned();
    assert!(data.join(format!("{removed}.removed-1")).is_dir() && !data.join(&removed).exists());
    assert!(processes(&data).iter().all(|process| process["name"] != *removed));
    load.assert_progress();
    // The new node can be killed and restarted, and counts towards the quorum.
    done(&["kill", "product-4"], &data);
    load.assert_progress();
    restart("product-4", &data);
    let old = (1..=3).map(|n| format!("product-{n}")).find(|name| *name != removed).unwrap();
    done(&["kill", &old], &data);
    load.assert_progress();
    restart(&old, &data);
    let written = load.end();
    until_replicas_agree("product", 3, &data);
    assert_eq!(units(&launcher, item), 1 + written + 1);

    // A restart with the original file keeps the new membership.
    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));
    let mut again = Launcher::up(&config);
    let names: Vec<String> = ClusterConfig::read(&data.join("cluster.toml"))
        .unwrap()
        .product
        .into_iter()
        .map(|node| node.name)
        .collect();
    assert!(names.len() == 3 && names.contains(&"product-4".to_owned()) && !names.contains(&removed));
    assert_eq!(units(&again, item), 1 + written + 2);
    until_replicas_agree("product", 3, &data);
    again.signal(Signal::SIGTERM);
    assert_eq!(again.ended(), Some(0));
}

#[test]
#[ignore = "slow"]
fn the_customer_group_grows_and_shrinks_under_load_and_is_restored_from_a_backup() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut file = small_cluster_of(3, 1, &data);
    let config = write(&file, directory.path());
    let mut launcher = Launcher::up(&config);
    let item = put_on_sale(&launcher);
    let load = Load::on(&launcher, item);
    load.assert_progress();
    until_version(&file, CLUSTER_VERSION);
    until_refused(&["remove-node", "customer-2"], &data, "voters would be left");
    for added in ["customer-4", "customer-5"] {
        assert!(done(&["add-node", "customer"], &data).contains(&format!("{added}: added as a voter")));
        load.assert_progress();
    }
    until_replicas_agree("customer", 5, &data);
    until_file_has(&data.join("logs/seller-1.log"), "a node was added to the group");
    // Another machine has no launcher, and a file that lists only three.
    let elsewhere = tempfile::tempdir().unwrap();
    std::fs::copy(file.data.join("secret"), elsewhere.path().join("secret")).unwrap();
    file.data = elsewhere.path().into();
    let stale = write(&file, elsewhere.path());
    until("the unlisted nodes are shown", || {
        run_in(elsewhere.path(), "status --config small.toml").1.contains("customer-5")
    });
    done(&["kill", "customer-1"], &data);
    until("the unlisted nodes count towards the quorum", || {
        let mut replace = Command::new(PROGRAM);
        replace.args(["replace-node", "customer-1", "--config"]).arg(&stale).status().unwrap().success()
    });
    for removed in ["customer-1", "customer-2"] {
        remove(removed, &data);
        load.assert_progress();
    }
    // Without the last original node, the quorum is two nodes that the frontend's file lacks.
    done(&["kill", "customer-3"], &data);
    load.assert_progress();
    restart("customer-3", &data);
    let written = load.end();
    until_replicas_agree("customer", 3, &data);
    let voters = ready("customer-4", &data)["voters"].clone();
    assert_eq!(voters, serde_json::json!(["customer-3", "customer-4", "customer-5"]));

    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));
    let mut again = Launcher::up(&config);
    assert_eq!(units(&again, item), 1 + written + 1);
    let (backup, restored) = (directory.path().join("shop.bak"), directory.path().join("restored"));
    done(&["backup", backup.to_str().unwrap()], &data);
    again.signal(Signal::SIGTERM);
    assert_eq!(again.ended(), Some(0));
    done(&["restore", backup.to_str().unwrap()], &restored);
    let launcher = Launcher::start(&["--data", restored.to_str().unwrap()]);
    assert_eq!(units(&launcher, item), 1 + written + 2);
    until_replicas_agree("customer", 3, &restored);
}

#[test]
fn two_removals_at_once_both_reach_the_file_and_a_stale_file_is_noticed() {
    let (directory, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut file = small_cluster_of(1, 5, &directory.path().join("data"));
    let _launcher = Launcher::up(&write(&file, directory.path()));
    std::fs::copy(file.data.join("secret"), elsewhere.path().join("secret")).unwrap();
    file.data = elsewhere.path().into();
    let (config, elsewhere) = (write(&file, elsewhere.path()), elsewhere.path());
    std::thread::scope(|scope| {
        for name in ["product-4", "product-5"] {
            let words = format!("remove-node {name} --config small.toml");
            scope.spawn(move || until(&words, || run_in(elsewhere, &words).0 == 0));
        }
    });
    assert_eq!(ClusterConfig::read(&config).unwrap().product, file.product[..3]);
    done(&["kill", "product-5"], &directory.path().join("data"));
    let health =
        until_health(directory.path(), "--data data", 1, &["product-4, product-5: removed from its group"]);
    assert!(!health.contains("restart"), "{health}");
}

#[test]
fn product_nodes_are_replaced_under_load_without_loss() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let launcher = Launcher::up(&write(&small_cluster_of(1, 3, &data), directory.path()));
    let item = put_on_sale(&launcher);
    let load = Load::on(&launcher, item);
    load.assert_progress();
    let mut old: Vec<String> = (1..=3).map(|n| format!("product-{n}")).collect();
    for role in ["follower", "leader"] {
        // Falls back to any node that has not been replaced.
        let has_role = |name: &&String| status_of(name, &data)["raft_role"] == role;
        let next = old.iter().find(has_role).unwrap_or(&old[0]).clone();
        let printed = replace(&[&next], &data);
        let (replaced, what) = printed.split_once(": ").unwrap();
        assert!(what.starts_with("replaced and rejoined"), "{printed}");
        assert!(data.join(format!("{replaced}.replaced-1")).is_dir());
        old.retain(|name| name != replaced);
        load.assert_progress();
    }
    // Without the last original node, the quorum is the two replacements.
    done(&["kill", &old[0]], &data);
    load.assert_progress();
    restart(&old[0], &data);
    let written = load.end();
    until_replicas_agree("product", 3, &data);
    assert_eq!(units(&launcher, item), 1 + written + 1);
}

#[test]
fn recover_rebuilds_both_databases_from_one_survivor_each() {
    let directory = tempfile::tempdir().unwrap();
    let (data, into) = (directory.path().join("the data"), directory.path().join("recovered"));
    let config = write(&small_cluster_of(3, 3, &data), directory.path());
    let mut launcher = Launcher::up(&config);
    let item = put_on_sale(&launcher);
    // Writes that have not reached the survivors would be lost.
    for database in ["customer", "product"] {
        until_replicas_agree(database, 3, &data);
    }
    let recover = |node| ["recover", node, "--into", into.to_str().unwrap()];
    let printed = refused(&recover("product-3"), &data);
    assert!(printed.contains("in use") && !into.join("product-1").exists(), "{printed}");
    launcher.crash();
    for lost in ["customer-1", "customer-2", "product-1", "product-2"] {
        std::fs::remove_dir_all(data.join(lost)).unwrap();
    }
    let mut commands = String::new();
    for left in ["customer-3", "product-3"] {
        let printed = done(&recover(left), &data);
        printed
            .lines()
            .filter(|line| line.starts_with("  "))
            .for_each(|line| commands += &format!("{line}\n"));
        // A second run must not overwrite the result.
        assert!(refused(&recover(left), &data).contains("already exists"));
    }
    assert_eq!(commands.lines().count(), 6, "{commands}");
    // The printed commands must be idempotent.
    for _ in 0..2 {
        std::process::Command::new("sh").args(["-c", &commands]).status().unwrap();
    }
    assert!(data.join("product-3.lost").exists());
    let launcher = Launcher::up(&config);
    assert_eq!(units(&launcher, item), 2);
    for database in ["customer", "product"] {
        until_replicas_agree(database, 3, &data);
    }
}

/// The state store is flushed after 200 ms, so the last writes before a crash are only in the WAL.
#[test]
fn recover_includes_writes_that_are_only_in_the_wal() {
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

/// Replaces the nodes' directories with the recovered ones.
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
    let printed = refused(&["add-node", "product", "--name", "product-1"], &data);
    assert!(printed.contains("two processes are called \"product-1\""), "{printed}");
    let printed = refused(&["add-node", "product", "--name", "../x"], &data);
    assert!(printed.contains("a name is"), "{printed}");
    assert!(done(&["add-node", "product", "--name", "spare"], &data).contains("spare: added as a voter"));
    assert!(!data.join("run/spare.joining.toml").exists());
    drop(launcher);
}

#[test]
fn an_unrecorded_addition_is_resumed_with_its_data() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let config = write(&small_cluster_of(1, 2, &data), directory.path());
    let mut launcher = Launcher::up(&config);
    let (add, in_the_way) = (["add-node", "product", "--name", "spare"], data.join("cluster.toml.new"));
    std::fs::create_dir(&in_the_way).unwrap();
    let printed = refused(&add, &data);
    assert!(
        printed.contains("spare was added and is running") && printed.contains(&add.join(" ")),
        "{printed}"
    );
    std::fs::remove_dir(&in_the_way).unwrap();
    let printed = refused(&add, &data);
    assert!(printed.contains("two processes are called"), "{printed}");
    ready("spare", &data);
    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));

    let _launcher = Launcher::up(&config);
    let spare = until_some("it is listed", || processes(&data).into_iter().find(|it| it["name"] == "spare"));
    assert_eq!(spare["state"], "silent", "only its group knows of it");
    assert!(done(&add, &data).contains("spare: added as a voter"));
    assert!(!data.join("spare.replaced-1").exists());
    until_replicas_agree("product", 3, &data);
}

#[test]
fn a_diverged_replica_is_detected_and_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = small_cluster_of(1, 3, &data);
    let config = write(&file, directory.path());
    let mut launcher = Launcher::up(&config);
    put_on_sale(&launcher);
    until_replicas_agree("product", 3, &data);
    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));
    let node = Identity { cluster: file.cluster, node: "product-3".into(), database: "product".into() };
    misspell(&data.join("product-3"), &node);

    let _launcher = Launcher::up(&config);
    until("the divergence is detected", || {
        let output = cluster(&["status", "--verify"], &data);
        let printed = text(&output.stdout);
        assert!(!printed.contains("product replicas: all 3 agree"), "{printed}");
        let names_it = |line: &str| line.contains("product replicas: DIFFER") && line.contains("product-3");
        printed.lines().any(names_it) && output.status.code() == Some(1)
    });
    replace(&["product-3"], &data);
    until_replicas_agree("product", 3, &data);
}

/// Changes "lamp" to "lamb" in a node's state while keeping its file checksums valid, as a bug would.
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
