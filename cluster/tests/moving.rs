//! Moves database nodes under load, with real processes. Peers and frontends follow, no write is lost, and a
//! stale instance is harmless.

use std::fs::File;
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use agora_clients::model::{Condition, NewAccount, NewItem};
use agora_clients::{BuyerClient, Cents, ItemId, SellerClient};
use agora_net::HostPort;
use agora_runtime::ClusterConfig;
use nix::sys::signal::Signal;

use crate::common::{
    Launcher, PROGRAM, cluster, done, ready, refused, replace, restart, small_cluster, small_cluster_of,
    status_of, text, until, until_file_has, until_refused, until_replicas_agree, write,
};
use crate::market::patient;

/// A reserved local address.
fn free_address() -> HostPort {
    small_cluster(Path::new("nowhere")).customer[0].address.clone()
}

/// A customer node outside this launcher, as if on another machine.
struct Foreign(Child);

impl Foreign {
    fn start(name: &str, config: &Path, log: &Path) -> Foreign {
        let log = File::create(log).unwrap();
        let mut command = Command::new(PROGRAM);
        command.arg0("db-node").args(["customer", "--name", name, "--config"]).arg(config);
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        Foreign(command.spawn().unwrap())
    }
}

impl Drop for Foreign {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn servers(launcher: &Launcher, kind: &str) -> Vec<String> {
    launcher.ready[kind].as_array().unwrap().iter().map(|url| url.as_str().unwrap().to_owned()).collect()
}

fn buyer(launcher: &Launcher) -> BuyerClient {
    BuyerClient::new(servers(launcher, "buyer"), patient()).unwrap()
}

#[tokio::main(flavor = "current_thread")]
async fn put_on_sale(launcher: &Launcher) -> ItemId {
    let seller = SellerClient::new(servers(launcher, "seller"), patient()).unwrap();
    seller.create_account(&NewAccount::new("sam", "secret", "Sam")).await.unwrap();
    seller.login("sam", "secret").await.unwrap();
    let item = NewItem {
        name: "lamp".into(),
        category: 1,
        keywords: vec![],
        condition: Condition::New,
        price: Cents(1),
        quantity: 1_000_000,
    };
    let item = seller.register_item(&item).await.unwrap().item_id;
    buyer(launcher).create_account(&NewAccount::new("ada", "secret", "Ada")).await.unwrap();
    item
}

/// A buyer that keeps adding one unit to the cart.
struct Load {
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    /// Returns the final quantity in the cart.
    thread: JoinHandle<u64>,
}

impl Load {
    fn on(launcher: &Launcher, item: ItemId) -> Load {
        let (acknowledged, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (counted, stopped, buyer) = (Arc::clone(&acknowledged), Arc::clone(&stop), buyer(launcher));
        let load = async move {
            buyer.login("ada", "secret").await.unwrap();
            while !stopped.load(Ordering::Relaxed) {
                // The client retries with the same key, so this must succeed exactly once.
                buyer.add_to_cart(item, 1).await.unwrap();
                counted.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            buyer.cart().await.unwrap().lines.iter().map(|line| u64::from(line.quantity)).sum()
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let thread = std::thread::spawn(move || runtime.block_on(load));
        Load { acknowledged, stop, thread }
    }

    fn assert_progress(&self) {
        let before = self.acknowledged.load(Ordering::Relaxed);
        until("writes make progress", || {
            assert!(!self.thread.is_finished(), "the load has ended with an error");
            self.acknowledged.load(Ordering::Relaxed) >= before + 5
        });
    }

    /// Stops it, and asserts that each acknowledged write was applied once.
    fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        assert_eq!(self.thread.join().unwrap(), self.acknowledged.load(Ordering::Relaxed));
    }
}

/// Asserts progress with two of five customer nodes dead, so that the other three must all vote.
fn assert_quorum_without(dead: [&str; 2], load: &Load, data: &Path) {
    dead.iter().for_each(|name| drop(done(&["kill", name], data)));
    load.assert_progress();
    dead.iter().for_each(|name| restart(name, data));
    load.assert_progress();
}

#[test]
#[ignore = "slow"]
fn peers_and_frontends_follow_a_moved_customer_node() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = small_cluster_of(5, 1, &data);
    let config = write(&file, directory.path());
    let mut launcher = Launcher::up(&config);
    let refuses_move = |name: &str, address: &str, why: &str| {
        until_refused(&["replace-node", name, "--address", address], &data, why)
    };
    let (taken, other) = (TcpListener::bind("127.0.0.1:0").unwrap(), file.customer[2].address.clone());
    let taken = taken.local_addr().map(|address| (address, taken)).unwrap();
    refuses_move("customer-2", &taken.0.to_string(), "is taken, and customer-2 needs it");
    refuses_move("customer-2", &other.to_string(), "is the address of customer-3");
    let own = file.customer[1].address.to_string();
    refuses_move("customer-2", &own, "; omit --address to replace it in place");
    refuses_move("customer-2", "0.0.0.0:7999", "is not an address that peers can connect to");
    refuses_move("seller-1", "127.0.0.1:7999", "not a database node");
    refuses_move("product-1", "127.0.0.1:7999", "is too small, since tolerating one failure");
    refuses_move("customer-9", "127.0.0.1:7999", "unknown process");
    let wrong = cluster(&["replace-node", "customer-2", "--address", "nowhere"], &data);
    assert_eq!(wrong.status.code(), Some(2), "{}", text(&wrong.stderr));
    assert!(!data.join("customer-2.replaced-1").exists(), "something was touched");

    let item = put_on_sale(&launcher);
    let load = Load::on(&launcher, item);
    load.assert_progress();
    let (before, new) = (ready("customer-2", &data), free_address());
    let printed = replace(&["customer-2", "--address", &new.to_string()], &data);
    assert!(printed.contains(&format!("customer-2: moved to {new} and rejoined")), "{printed}");
    let after = ready("customer-2", &data);
    assert_eq!(after["address"], new.to_string());
    assert_ne!(before["disk"], after["disk"]);
    assert_eq!(after["seats"][1], after["disk"]);
    assert!(data.join("customer-2.replaced-1").is_dir());
    let written = ClusterConfig::read(&data.join("cluster.toml")).unwrap();
    assert_eq!((&written.customer[1].address, written.moves_of("customer-2")), (&new, 1));
    load.assert_progress();
    until_file_has(&data.join("logs/buyer-1.log"), "a node has moved");
    assert_quorum_without(["customer-4", "customer-5"], &load, &data);

    // A peer that restarts with the original file learns the new address.
    let (changed, cluster_file) = (written.to_toml().unwrap(), data.join("cluster.toml"));
    std::fs::write(&cluster_file, file.to_toml().unwrap()).unwrap();
    restart("customer-3", &data);
    std::fs::write(&cluster_file, changed).unwrap();
    assert_quorum_without(["customer-1", "customer-4"], &load, &data);

    // The stale instance comes back at its old address.
    let (elsewhere, old_file) = (directory.path().join("elsewhere"), directory.path().join("old.toml"));
    std::fs::create_dir(&elsewhere).unwrap();
    std::fs::rename(data.join("customer-2.replaced-1"), elsewhere.join("customer-2")).unwrap();
    std::fs::copy(data.join("secret"), elsewhere.join("secret")).unwrap();
    let old = ClusterConfig { data: elsewhere, ..file };
    std::fs::write(&old_file, old.to_toml().unwrap()).unwrap();
    let log = directory.path().join("old.log");
    let _stale = Foreign::start("customer-2", &old_file, &log);
    until_file_has(&log, &format!("customer-2 was moved to {new}"));
    assert_quorum_without(["customer-1", "customer-5"], &load, &data);
    assert_eq!(ready("customer-2", &data)["disk"], after["disk"]);
    load.end();
    until_replicas_agree("customer", 5, &data);

    // A restart with the original file keeps the new address.
    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));
    let again = Launcher::up(&config);
    assert_eq!(again.ready["customer_db"][1], new.to_string());
    assert_eq!(ready("customer-2", &data)["disk"], after["disk"]);
}

#[test]
#[ignore = "slow"]
fn a_customer_node_moves_to_another_machine_and_back() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = ClusterConfig { insecure: true, ..small_cluster_of(3, 1, &data) };
    let launcher = Launcher::up(&write(&file, directory.path()));
    // An address reserved for documentation.
    let printed = replace(&["customer-2", "--address", "192.0.2.7:7102"], &data);
    assert!(printed.contains("customer-2: stopped here and assigned to 192.0.2.7:7102"), "{printed}");
    assert!(printed.contains("agora up --config"), "{printed}");
    assert!(data.join("customer-2.moved-1").is_dir() && !data.join("customer-2").exists());
    let away = status_of("customer-2", &data);
    assert_eq!((&away["state"], &away["ready"]), (&"elsewhere".into(), &false.into()));
    assert!(refused(&["kill", "customer-2"], &data).contains("is not a process of this launcher"));
    until_refused(
        &["replace-node", "customer-3", "--address", "192.0.2.7:7103"],
        &data,
        "no majority would be left",
    );
    // It never started there, so move it back.
    let back = file.customer[1].address.to_string();
    assert!(replace(&["customer-2", "--address", &back], &data).contains("and rejoined"));
    let written = ClusterConfig::read(&data.join("cluster.toml")).unwrap();
    assert_eq!(written.moves_of("customer-2"), 2);

    // This launcher discovers a move that another one made.
    done(&["kill", "customer-2"], &data);
    let (new, other_file) = (free_address(), directory.path().join("other.toml"));
    std::fs::create_dir(directory.path().join("other")).unwrap();
    let other = ClusterConfig { data: directory.path().join("other"), ..written };
    let other = other.with_moved_node("customer-2", &new, 3);
    std::fs::write(&other_file, other.to_toml().unwrap()).unwrap();
    let _foreign = Foreign::start("customer-2", &other_file, &directory.path().join("other.log"));
    let is_there = || {
        let status = status_of("customer-2", &data);
        // All nodes are briefly unready during the epoch change that admits it.
        let all_are_ready = (1..=3).all(|n| status_of(&format!("customer-{n}"), &data)["ready"] == true);
        status["address"] == new.to_string() && status["state"] == "elsewhere" && all_are_ready
    };
    until("its new address is reported", is_there);
    let elsewhere = free_address().to_string();
    until("it is not moved while it still runs", || {
        let printed = refused(&["replace-node", "customer-2", "--address", &elsewhere], &data);
        // A missing quorum is reported first.
        assert!(printed.contains("still runs at") || printed.contains("can't be replaced now"), "{printed}");
        printed.contains("still runs at")
    });
    // A local restart now starts the stale instance.
    let status =
        || status_of("customer-2", &data)["not_ready_because"].as_str().unwrap_or_default().to_owned();
    let mut restart = Command::new(PROGRAM);
    restart.args(["restart", "customer-2", "--data"]).arg(&data).stdout(Stdio::null()).stderr(Stdio::null());
    let mut restart = restart.spawn().unwrap();
    until("it reports the move", || status().contains(&format!("it was moved to {new}")));
    done(&["kill", "customer-2"], &data);
    restart.wait().unwrap();
    until("its new address is reported", is_there);
    let item = put_on_sale(&launcher);
    let load = Load::on(&launcher, item);
    load.assert_progress();
    done(&["kill", "customer-3"], &data);
    load.assert_progress();
    load.end();
}

#[test]
fn moving_a_product_node_adds_one_member_and_removes_the_other() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = small_cluster_of(1, 3, &data);
    let launcher = Launcher::up(&write(&file, directory.path()));
    let item = put_on_sale(&launcher);
    let load = Load::on(&launcher, item);
    until_refused(
        &["replace-node", "product-2", "--address", "192.0.2.7:7202"],
        &data,
        "run this command on the destination machine",
    );
    let new = free_address();
    let printed = replace(&["product-2", "--address", &new.to_string()], &data);
    assert!(
        printed.contains(&format!("product-4: added as a voter at {new}, replacing product-2")),
        "{printed}"
    );
    let written = ClusterConfig::read(&data.join("cluster.toml")).unwrap();
    let names: Vec<_> = written.product.iter().map(|node| node.name.as_str()).collect();
    assert_eq!(
        (names.as_slice(), &written.product[2].address),
        (&["product-1", "product-3", "product-4"][..], &new)
    );
    done(&["kill", "product-1"], &data);
    load.assert_progress();
    load.end();
}
