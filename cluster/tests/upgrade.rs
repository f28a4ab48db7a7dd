//! Upgrades: a full stop from release 70edfea, and a cluster version that rises under load.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use agora_clients::model::Page;
use agora_clients::{BuyerClient, Cents, SellerClient};
use agora_db_client::{Customer, Database, Product};
use agora_machine::CLUSTER_VERSION;
use agora_proto::common::{Idempotency, Role};
use agora_proto::v1::{customer, product};
use agora_runtime::{ClusterConfig, LogStore};
use agora_storage::{Directory, Identity};
use tokio_util::sync::CancellationToken;

use crate::common::{
    Launcher, TIMEOUT, done, run_in, serve, small_cluster_of, until, until_health, until_replicas_agree,
    write,
};
use crate::market::{card, lamp, log_in, now_ms, set_clocks, until_version};

/// When the fixtures were written.
const WRITTEN_MS: i64 = 1_798_532_277_000;

/// Unpacks what 70edfea left after kill -9 of all processes. For "Applied lamp" and then "Unapplied lamp",
/// mina listed 10 units and ada bought 1 and 2 and voted, with the name as key. Last, ada saved a cart.
fn unpack(log: &str, file: &ClusterConfig) {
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
async fn data_of_70edfea_upgrades_without_a_member_that_is_lost_for_good() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = small_cluster_of(3, 3, &directory.path().join("data"));
    file.financial.approval_rate = 1.0;
    unpack("sled", &file);
    let _processes = serve(&file, directory.path(), |_, name| !name.ends_with("-3"));
    until_health(directory.path(), "--config small.toml", 1, &["customer-3", "product-3"]);
    let buyer: BuyerClient = log_in(&file.buyer, "ada").await;
    assert_eq!(buyer.purchase(&card()).await.unwrap().total, Cents(3 * 2490));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nodes_move_to_the_next_version_one_at_a_time_under_load() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = small_cluster_of(3, 3, &directory.path().join("data"));
    // The last version with history in the state store, so that the upgrade migrates it.
    let old_version = 5;
    file.log.max_cluster_version = Some(old_version);
    // Without a launcher, which would wait for the frontends.
    let root = directory.path();
    let start = |file: &ClusterConfig, name: &str| serve(file, root, |_, other| other == name);
    let mut nodes: BTreeMap<_, _> =
        file.processes().map(|(_, name, _)| (name.to_owned(), start(&file, name))).collect();
    let until_status = |words: &str, wanted: &str, count| {
        until(wanted, || {
            let status = run_in(root, &format!("{words} --config small.toml")).1;
            status.split_whitespace().collect::<Vec<_>>().join(" ").matches(wanted).count() >= count
        })
    };
    until_health(
        root,
        "--config small.toml",
        2,
        &["customer database: at cluster version 5", "product database: at cluster version 5"],
    );
    let products: Database<Product> = agora_workload::connect(&file).unwrap();
    let customers: Database<Customer> = agora_workload::connect(&file).unwrap();

    let (rounds, stop) = (Arc::new(AtomicU64::new(0)), CancellationToken::new());
    let counted = Arc::clone(&rounds);
    let load = tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
        for round in 1.. {
            // Chosen keys, so that both databases have history to move.
            let (key, deadline) =
                (Some(Idempotency::new("test", &u64::to_be_bytes(round), &[])), Instant::now() + TIMEOUT);
            let item = product::RegisterItem {
                seller_id: 1,
                name: "Lamp".into(),
                condition: product::Condition::New.into(),
                price_cents: 1,
                quantity: 1,
                ..Default::default()
            };
            let add = product::Command {
                idempotency: key.clone(),
                body: Some(product::command::Body::RegisterItem(item)),
            };
            let added = products.execute(&add, deadline).await.unwrap().body;
            assert!(
                matches!(&added, Some(product::response::Body::ItemRegistered(it)) if it.quantity == round),
                "{added:?}"
            );
            let [username, display_name] = [(); 2].map(|()| format!("user{round}"));
            let password_hash = "$hash".into();
            let account =
                customer::CreateAccount { role: Role::Buyer.into(), username, display_name, password_hash };
            let create = customer::Command {
                idempotency: key,
                ..customer::command::Body::CreateAccount(account).into()
            };
            let created = customers.execute(&create, deadline).await.unwrap().body;
            assert!(
                matches!(&created, Some(customer::response::Body::AccountCreated(it)) if it.user_id == round),
                "{created:?}"
            );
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
    let mut restart = |name: String| {
        assert_progress();
        nodes.remove(&name);
        nodes.insert(name.clone(), start(&file, &name));
    };
    for group in ["customer", "product"] {
        restart(format!("{group}-1"));
        until_status("status", &format!("(upgrade waits for {group}-2, {group}-3)"), 1);
        restart(format!("{group}-2"));
        // Longer than the others would wait for a member that is lost.
        tokio::time::sleep(Duration::from_secs(7)).await;
        until_status("status", &format!("version {old_version} (upgrade waits for {group}-3)"), 1);
        restart(format!("{group}-3"));
    }
    until_health(root, "--config small.toml", 0, &[]);
    until_status("status", &format!("version {CLUSTER_VERSION}"), 2);
    assert_progress();
    stop.cancel();
    load.await.unwrap();
    until_status("status --verify", "replicas: all 3 agree", 2);
}
