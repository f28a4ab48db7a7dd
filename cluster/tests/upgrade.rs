//! Upgrades: a full stop from release 70edfea, and rolling ones from then on.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use agora_clients::model::Page;
use agora_clients::{BuyerClient, Cents, SellerClient};
use agora_machine::CLUSTER_VERSION;
use agora_process::{ClusterFile, LogStore};
use agora_storage::{Directory, Identity};
use tokio_util::sync::CancellationToken;

use crate::common::{
    Launcher, cluster, done, restart, small_cluster_of, text, until, until_replicas_agree, write,
};
use crate::market::{card, lamp, log_in, now_ms, set_clocks, sign_up, until_version};

/// When the fixtures were written.
const WRITTEN_MS: i64 = 1_798_532_277_000;

/// Unpacks what 70edfea left after kill -9 of all processes. For "Applied lamp" and then "Unapplied lamp",
/// mina listed 10 units and ada bought 1 and 2 and voted, with the name as key. Last, ada saved a cart.
fn unpack(log: &str, file: &ClusterFile) {
    let archive = format!("{}/tests/fixtures/node-format-10-{log}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    std::fs::create_dir_all(&file.data).unwrap();
    assert!(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(&file.data).status().unwrap().success());
}

#[test]
fn the_fixture_has_entries_that_no_node_has_applied() {
    let directory = tempfile::tempdir().unwrap();
    let file = small_cluster_of(3, 3, directory.path());
    unpack("files", &file);
    for (database, node) in ["customer", "product"].into_iter().flat_map(|kind| [1, 2, 3].map(|n| (kind, n)))
    {
        let node = format!("{database}-{node}");
        let identity = Identity { cluster: "agora".into(), node: node.clone(), database: database.into() };
        let state = Directory::open(file.data_of(&node), &identity).unwrap().state();
        let has =
            |name| state.records().any(|record| String::from_utf8_lossy(&record.unwrap().1).contains(name));
        assert!(has("Applied lamp") && !has("Unapplied lamp"), "{node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn data_of_70edfea_open_whole() {
    for (log, store) in [("files", LogStore::Files), ("sled", LogStore::Sled)] {
        let directory = tempfile::tempdir().unwrap();
        let mut file = small_cluster_of(3, 3, &directory.path().join("data"));
        file.log.product = store;
        unpack(log, &file);
        set_clocks(&file, WRITTEN_MS - now_ms());
        let _launcher = Launcher::up(&write(&file, directory.path()));
        until_version(&file, CLUSTER_VERSION);

        let seller: SellerClient = log_in(&file.seller, "mina").await;
        let buyer: BuyerClient = log_in(&file.buyer, "ada").await;
        // Otherwise the clocks cannot be set, and the key has expired.
        if agora_sabotage::ARMED {
            let again = seller.with_key("Unapplied lamp").register_item(&lamp("Unapplied lamp", 10)).await;
            assert_eq!(again.unwrap().quantity, 10);
        }
        let again = buyer.with_key("Unapplied lamp").purchase(&card()).await.unwrap();
        assert_eq!(again.purchase_id, "25734c35-2003-8087-a6ee-e3e36904317b");
        let items = seller.items(&Page::default()).await.unwrap().items;
        let items: Vec<_> = items.iter().map(|item| (&*item.name, item.quantity, item.thumbs_up)).collect();
        assert_eq!(items, [("Applied lamp", 9, 1), ("Unapplied lamp", 8, 1)]);
        assert_eq!(seller.rating().await.unwrap().items_sold, 3);
        let purchases = buyer.purchases(&Page::default()).await.unwrap().purchases;
        assert_eq!(purchases.iter().map(|purchase| purchase.total.0).collect::<Vec<_>>(), [4980, 2490]);
        assert_eq!(buyer.cart().await.unwrap().total, Cents(3 * 2490));
        done(&["audit"], &file.data);
        until_replicas_agree("customer", 3, &file.data);
        until_replicas_agree("product", 3, &file.data);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nodes_move_to_the_next_version_one_at_a_time_under_load() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = small_cluster_of(3, 3, &directory.path().join("data"));
    // The last version with history in the state store, so that the upgrade migrates it.
    let old_version = 5;
    file.log.max_cluster_version = Some(old_version);
    let _launcher = Launcher::up(&write(&file, directory.path()));
    let seller: SellerClient = sign_up(&file.seller, "mina").await;
    let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
    let item = seller.register_item(&lamp("Lamp", 1)).await.unwrap().item_id;

    let (rounds, stop) = (Arc::new(AtomicU64::new(0)), CancellationToken::new());
    let counted = Arc::clone(&rounds);
    let load = tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
        for round in 1.. {
            assert_eq!(seller.update_units(item, 1).await.unwrap().quantity, 1 + round);
            assert_eq!(u64::from(buyer.add_to_cart(item, 1).await.unwrap().lines[0].quantity), round);
            counted.store(round, Ordering::Relaxed);
        }
    }));
    let assert_progress = || {
        let before = rounds.load(Ordering::Relaxed);
        for round in before..=before + 20 {
            until("another round", || load.is_finished() || rounds.load(Ordering::Relaxed) > round);
        }
    };

    file.log.max_cluster_version = None;
    std::fs::write(file.data.join("cluster.toml"), file.to_toml().unwrap()).unwrap();
    for node in ["customer-1", "product-1", "customer-2", "product-2"] {
        assert_progress();
        restart(node, &file.data);
    }
    for last in ["customer-3", "product-3"] {
        let held = format!("version {old_version} (upgrade waits for {last})");
        until(&held, || text(&cluster(&["status"], &file.data).stdout).contains(&held));
        restart(last, &file.data);
    }
    until_version(&file, CLUSTER_VERSION);
    assert_progress();
    stop.cancel();
    load.await.unwrap();
    until_replicas_agree("customer", 3, &file.data);
    until_replicas_agree("product", 3, &file.data);
}
