//! Real node processes: serving, kill -9 of one and of all, graceful shutdown, and startup errors.

use std::net::TcpListener;
use std::process::Output;
use std::time::{Duration, Instant};

use agora_runtime::Role;
use agora_storage::{Directory, Identity, LogBatch};

use crate::nodes::accounts::{buyer, create_buyer};
use crate::nodes::items::register_item;
use crate::nodes::{Nodes, deadline};

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_kill_9_of_one_and_of_all() {
    let mut nodes = Nodes::new(3, 3);
    nodes.start_all();
    let (customers, products) = (nodes.customer(), nodes.product());
    let first = create_buyer(&customers, "first").await;
    let item = register_item(&products, "first").await;

    nodes.kill("customer-2");
    nodes.kill("product-1");
    let second = create_buyer(&customers, "second").await;
    register_item(&products, "second").await;
    nodes.start(Role::Customer, "customer-2");
    nodes.start(Role::Product, "product-1");
    let third = create_buyer(&customers, "third").await;

    for (_, name) in nodes.members() {
        nodes.kill(&name);
    }
    nodes.start_all();
    for (username, id) in [("first", first), ("second", second), ("third", third)] {
        assert_eq!(buyer(&customers, username).await, Some(id));
        assert_eq!(create_buyer(&customers, username).await, id, "the same key gets the same answer");
    }
    assert_eq!(register_item(&products, "first").await, item);
    assert_eq!(buyer(&customers, "nobody").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_its_status_and_shuts_down_gracefully() {
    let mut nodes = Nodes::new(3, 3);
    nodes.start_all();
    let (customers, products) = (nodes.customer(), nodes.product());
    create_buyer(&customers, "first").await;
    register_item(&products, "first").await;
    let until = deadline();
    for index in 0..3 {
        loop {
            let (customer, product) =
                (customers.status(index, true).await, products.status(index, true).await);
            if let (Ok(customer), Ok(product)) = (customer, product)
                && (customer.ready && product.ready && customer.applied > 0 && product.applied > 0)
            {
                assert_eq!(customer.node, nodes.file.customer[index].name);
                assert_eq!((customer.database.as_str(), product.database.as_str()), ("customer", "product"));
                assert!(customer.disk_bytes > 0 && product.disk_bytes > 0);
                assert!(customer.checksum.len() == 8 && product.checksum.len() == 8);
                break;
            }
            assert!(Instant::now() < until, "node {index} does not get ready");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    for (_, name) in nodes.members() {
        nodes.signal(&name, "-TERM");
        assert_eq!(nodes.ended(&name).code(), Some(0), "{name}");
    }
    let logs: String = nodes.members().iter().map(|(_, name)| nodes.log(name)).collect();
    assert!(!logs.contains("state-machine version changed"), "all disks are new: {logs}");
    assert!(logs.contains("this node is now the leader"), "{logs}");
    assert!(logs.contains("following a new leader"), "{logs}");
}

#[test]
fn a_node_that_can_not_start_says_why() {
    let nodes = Nodes::new(3, 3);
    let assert_fails = |output: Output, code: i32, reason: &str| {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{stderr}");
        assert!(stderr.contains(reason), "{stderr}");
    };
    assert_fails(nodes.run(Role::Buyer, "customer-1"), 2, "possible values: customer, product");
    assert_fails(nodes.run(Role::Customer, "customer-9"), 1, "customer-1, customer-2, customer-3");

    let data = nodes.file.data_of("customer-1");
    std::fs::create_dir_all(&data).unwrap();
    std::fs::write(data.join("letters"), "private").unwrap();
    assert_fails(nodes.run(Role::Customer, "customer-1"), 1, &data.display().to_string());
    assert!(data.join("letters").exists());

    // This follows all cases that need the port, since a child forked by another test may briefly inherit the
    // listener.
    let taken = TcpListener::bind(nodes.file.customer[0].address.to_string()).unwrap();
    assert_fails(nodes.run(Role::Customer, "customer-1"), 1, "can't listen on");
    drop(taken);

    std::fs::write(nodes.config(), "cluster = 7").unwrap();
    assert_fails(nodes.run(Role::Customer, "customer-1"), 1, "cluster.toml");
}

#[test]
fn an_unreadable_directory_is_reported_with_remedies() {
    let nodes = Nodes::new(1, 1);
    let data = nodes.file.data_of("product-1");
    std::fs::create_dir_all(data.join("identity")).unwrap();
    let output = nodes.run(Role::Product, "product-1");
    let stderr = String::from_utf8_lossy(&output.stderr);
    let message = stderr.lines().last().unwrap();
    assert!(
        message.contains(&format!("can't read the identity file in data directory {}", data.display())),
        "{message}"
    );
    assert_eq!((output.status.code(), message.matches("replace-node").count()), (Some(1), 1), "{message}");
}

#[test]
fn invalid_log_metadata_is_reported_with_remedies() {
    let nodes = Nodes::new(3, 3);
    // Each protocol stores a value under this name, but never this single byte.
    for (role, name, kept) in
        [(Role::Customer, "customer-1", "incarnation"), (Role::Product, "product-1", "vote")]
    {
        let data = nodes.file.data_of(name);
        let identity =
            Identity { cluster: nodes.file.cluster.clone(), node: name.into(), database: role.to_string() };
        let log = Directory::open(&data, &identity).unwrap().log();
        log.write(LogBatch { meta: vec![(kept, Some(vec![0xff]))], ..LogBatch::default() }).unwrap();
        drop(log);
        // A child forked by another test may share the directory's lock until it execs.
        let until = deadline();
        let output = loop {
            let output = nodes.run(role, name);
            let is_locked = String::from_utf8_lossy(&output.stderr).contains("is in use by another process");
            if !is_locked || Instant::now() >= until {
                break output;
            }
        };
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        let message = stderr.lines().last().unwrap();
        assert!(message.contains(&data.display().to_string()), "{message}");
        assert_eq!(message.matches("replace-node").count(), 1, "{message}");
    }
}
