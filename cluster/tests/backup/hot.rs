//! Backups of a cluster that is serving.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use agora_backup::{Archive, Books, Section};
use agora_clients::{BuyerClient, ItemId, SellerClient};
use agora_proto::admin::HoldRequest;
use agora_proto::admin::admin_client::AdminClient;
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::common::{
    PROGRAM, TIMEOUT, cluster, refused, replace, restart, text, until, until_refused, until_replicas_agree,
};
use crate::market::{card, lamp, sign_up};
use crate::tool::Tool;

const STOCK: u64 = 1_000_000;

/// Any error fails the test.
async fn keep_buying(
    buyer: BuyerClient,
    item: ItemId,
    bought: Arc<Mutex<Vec<String>>>,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        buyer.add_to_cart(item, 2).await.unwrap();
        let purchase = buyer.purchase(&card()).await.unwrap();
        bought.lock().push(purchase.purchase_id);
    }
}

/// Audits with only one product node in reach, so that the hold misses the others.
fn validation_rejects_cuts_that_the_hold_does_not_protect(file: &ClusterConfig, root: &Path) {
    let unused = shop(1, file.product.len(), root).product;
    fs::copy(file.data.join("secret"), root.join("secret")).unwrap();
    let mut in_reach = (0..unused.len()).cycle();
    until("a cut is rejected", || {
        let (node, mut view) =
            (in_reach.next().unwrap(), ClusterConfig { product: unused.clone(), ..file.clone() });
        view.product[node] = file.product[node].clone();
        let audit = cluster(&["audit", "--timeout", "0s", "--config", arg(&write(&view, root))], root);
        assert!(!text(&audit.stdout).contains("do not balance"), "{audit:?}");
        text(&audit.stderr).contains("kept changing")
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_backup_under_load_with_minorities_down_is_complete_and_restores_into_other_group_sizes() {
    let root = tempfile::tempdir().unwrap();
    let file = shop(3, 3, &root.path().join("data"));
    let mut launcher = Launcher::up(&write(&file, root.path()));
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    let item = seller.register_item(&lamp("lamp", STOCK)).await.unwrap().item_id;
    let (bought, stop, mut buyers) = (Arc::default(), CancellationToken::new(), JoinSet::new());
    for name in ["ada", "bob", "cyd", "dee", "eve", "fay"] {
        buyers.spawn(keep_buying(sign_up(&file.buyer, name).await, item, Arc::clone(&bought), stop.clone()));
    }
    validation_rejects_cuts_that_the_hold_does_not_protect(&file, root.path());
    let (mut busiest, mut acknowledged) = ((0, PathBuf::new(), Vec::new()), Vec::new());
    for round in 0..8 {
        if round == 5 {
            done(&["kill", "customer-1"], &file.data);
            done(&["pause", "product-leader"], &file.data);
        }
        until("buyers buy", || bought.lock().len() > acknowledged.len());
        acknowledged = bought.lock().clone();
        let path = root.path().join(format!("{round}.bak"));
        let output = cluster(&["backup", arg(&path)], &file.data);
        assert!(
            output.status.success() && text(&output.stderr).contains("copying the product"),
            "{output:?}"
        );
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let books = Books::read(&mut Archive::open(&path).unwrap()).unwrap();
        assert_eq!(books.audit().mismatches, []);
        assert!(acknowledged.iter().all(|id| books.completed().any(|completed| completed == id)));
        busiest = busiest.max((books.audit().in_flight, path, acknowledged.clone()));
        balanced(&file.data);
    }
    stop.cancel();
    buyers.join_all().await;
    done(&["resume", "product-leader"], &file.data);
    launcher.crash();

    let (in_flight, backup, acknowledged) = busiest;
    assert!(in_flight > 0);
    let (before, target) = (tree(&backup), shop(4, 5, &root.path().join("restored")));
    let _launcher = restore_and_start(&backup, &target);
    assert!(tree(&backup) == before, "the input was changed");
    // A later member has to get the restored state by snapshot, since no log holds it.
    for (database, nodes) in [("customer", 4), ("product", 5)] {
        replace(&[&format!("{database}-2")], &target.data);
        until_replicas_agree(database, nodes, &target.data);
    }
    until("purchases in flight are finished or undone", || balanced(&target.data)["in_flight"] == 0);
    let purchases = rows("purchases", &target.data);
    assert!(acknowledged.iter().all(|id| purchases.iter().any(|row| row["purchase_id"] == *id)));
    assert_eq!(rows("charges", &target.data).len(), purchases.len());
    assert_eq!(rows("items", &target.data)[0]["quantity"], STOCK - 2 * purchases.len() as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_needs_only_the_network_and_the_secret_carries_the_configuration_and_leaves_no_partial_file()
{
    let root = tempfile::tempdir().unwrap();
    let (file, out) = (shop(1, 1, &root.path().join("data")), root.path().join("out"));
    let config = write(&file, root.path());
    let mut launcher = Launcher::up(&config);
    let _: SellerClient = sign_up(&file.seller, "sam").await;
    let (good, other, nowhere) = (out.join("good"), out.join("other"), root.path().join("nowhere"));
    assert!(refused(&["backup", arg(&good)], &file.data).contains("can't write"));
    fs::create_dir(&out).unwrap();
    let remote = ["backup", arg(&good), "--config", arg(&config)];
    assert!(refused(&remote, &nowhere).contains("secret"));
    fs::create_dir_all(&nowhere).unwrap();
    fs::copy(file.data.join("secret"), nowhere.join("secret")).unwrap();
    done(&remote, &nowhere);
    done(&["health", "--config", arg(&config)], &nowhere);
    assert!(refused(&["backup", arg(&good)], &file.data).contains("already exists"));
    let restored = file.data.with_file_name("not-started");
    done(&["restore", arg(&good)], &restored);
    assert!(refused(&["audit"], &restored).contains("no cluster runs"));

    let foreign = write(&ClusterConfig { cluster: "other".into(), ..file.clone() }, root.path());
    let backup = ["backup", arg(&other), "--timeout", "0s", "--config", arg(&foreign)];
    until_refused(&backup, &nowhere, "served by customer-1 of cluster \"agora\"");
    for (name, store) in [("financial", "financial service"), ("product-1", "product database")] {
        done(&["kill", name], &file.data);
        until_refused(&backup[..4], &file.data, &format!("the {store} is unavailable"));
    }
    let mut command = Command::new(PROGRAM);
    command.args(["backup", arg(&other), "--timeout", "5m", "--data", arg(&file.data)]);
    let mut waiting = Tool::start(command);
    waiting.wait_until("begun", |_| names(&out).len() == 2);
    waiting.signal(Signal::SIGINT);
    assert_eq!(waiting.wait_for_clean_exit(), Some(130));
    assert_eq!(names(&out), ["good"]);
    launcher.crash();

    let data = root.path().join("mounted");
    fs::create_dir_all(data.join("lost+found")).unwrap();
    done(&["restore", arg(&good)], &data);
    assert_eq!(
        ClusterConfig::read(&data.join("cluster.toml")).unwrap(),
        ClusterConfig { data: data.clone(), ..file }
    );
    let _launcher = Launcher::start(&["--data", arg(&data)]);
    assert_eq!(rows("accounts", &data)[0]["username"], "sam");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_coordinator_can_only_delay_writes_and_pin_a_few_snapshots() {
    let root = tempfile::tempdir().unwrap();
    let file = shop(1, 1, &root.path().join("data"));
    let _launcher = Launcher::up(&write(&file, root.path()));
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    let mut admin = AdminClient::new(crate::common::channel(&file, agora_runtime::Role::Product));
    for duration_ms in [0, 1601] {
        assert_eq!(
            admin.hold(HoldRequest { duration_ms }).await.unwrap_err().code(),
            tonic::Code::InvalidArgument
        );
    }
    let started = std::time::Instant::now();
    let mut hold = admin.hold(HoldRequest { duration_ms: 300 }).await.unwrap().into_inner();
    hold.message().await.unwrap();
    seller.register_item(&lamp("lamp", 1)).await.unwrap();
    assert!(started.elapsed().as_millis() >= 300);

    let mut pinned = Vec::new();
    for _ in 0..4 {
        let (start, requests) = futures::channel::mpsc::channel(1);
        pinned.push((start, admin.snapshot(requests).await.unwrap()));
    }
    until_refused(&["audit", "--timeout", "0s"], &file.data, "4 snapshots are in progress");
    drop(pinned);
    assert_eq!(balanced(&file.data)["items"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_starts_over_when_its_source_dies_during_the_transfer() {
    let root = tempfile::tempdir().unwrap();
    let (file, path) = (shop(1, 1, &root.path().join("data")), root.path().join("backup"));
    let _launcher = Launcher::up(&write(&file, root.path()));
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    seller.register_item(&lamp("lamp", 1)).await.unwrap();
    let transfers = AtomicU32::new(0);
    let progress = |section, _| {
        if section == Section::Config && transfers.fetch_add(1, Ordering::Relaxed) == 0 {
            done(&["kill", "product-1"], &file.data);
            restart("product-1", &file.data);
        }
    };
    let size = agora_backup::backup(&file, &path, TIMEOUT, &progress).await.unwrap();
    assert_eq!((transfers.into_inner(), size), (2, path.metadata().unwrap().len()));
    assert_eq!(Books::read(&mut Archive::open(&path).unwrap()).unwrap().audit().items, 1);
}
