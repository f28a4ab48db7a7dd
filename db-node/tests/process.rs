//! Real node processes: they serve, survive kill -9 one by one and all at once, stop when told, and refuse to start wrongly.

use std::net::TcpListener;
use std::process::Output;
use std::time::{Duration, Instant};

use crate::nodes::accounts::{buyer, create_buyer};
use crate::nodes::items::register_item;
use crate::nodes::{Nodes, deadline};
use agora_process::Role;
use agora_storage::{Directory, Identity, LogBatch};

#[tokio::test(flavor = "multi_thread")]
async fn what_was_acknowledged_survives_kill_9_of_one_and_of_all() {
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
async fn a_node_tells_its_status_and_stops_when_told() {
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
    let wrong = |output: Output, code: i32, reason: &str| {
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert!(said.contains(reason), "{said}");
    };
    wrong(nodes.run(Role::Buyer, "customer-1"), 2, "possible values: customer, product");
    wrong(nodes.run(Role::Customer, "customer-9"), 1, "customer-1, customer-2, customer-3");

    let data = nodes.file.data_of("customer-1");
    std::fs::create_dir_all(&data).unwrap();
    std::fs::write(data.join("letters"), "private").unwrap();
    wrong(nodes.run(Role::Customer, "customer-1"), 1, &data.display().to_string());
    assert!(data.join("letters").exists());

    // After all that needs the port: a process that another test starts just now may keep it taken for a moment longer.
    let taken = TcpListener::bind(nodes.file.customer[0].address).unwrap();
    wrong(nodes.run(Role::Customer, "customer-1"), 1, "can't listen on");
    drop(taken);

    std::fs::write(nodes.config(), "cluster = 7").unwrap();
    wrong(nodes.run(Role::Customer, "customer-1"), 1, "cluster.toml");
}

#[test]
fn a_node_that_can_not_read_its_directory_names_it_and_the_ways_out() {
    let nodes = Nodes::new(1, 1);
    let data = nodes.file.data_of("product-1");
    std::fs::create_dir_all(data.join("identity")).unwrap();
    let output = nodes.run(Role::Product, "product-1");
    let said = String::from_utf8_lossy(&output.stderr);
    let told = said.lines().last().unwrap();
    assert!(
        told.contains(&format!("can't read the identity file in data directory {}", data.display())),
        "{told}"
    );
    assert_eq!((output.status.code(), told.matches("replace-node").count()), (Some(1), 1), "{told}");
}

#[test]
fn a_node_whose_log_makes_no_sense_names_its_directory_and_the_ways_out() {
    let nodes = Nodes::new(3, 3);
    // Both keep something under these names, but never a single byte like this one.
    for (role, name, kept) in
        [(Role::Customer, "customer-1", "incarnation"), (Role::Product, "product-1", "vote")]
    {
        let data = nodes.file.data_of(name);
        let identity =
            Identity { cluster: nodes.file.cluster.clone(), node: name.into(), database: role.to_string() };
        let log = Directory::open(&data, &identity).unwrap().log();
        log.write(LogBatch { meta: vec![(kept, Some(vec![0xff]))], ..LogBatch::default() }).unwrap();
        drop(log);
        // A process that another test starts just now may hold the directory's lock, too, until it has become its own program.
        let until = deadline();
        let output = loop {
            let output = nodes.run(role, name);
            let is_locked = String::from_utf8_lossy(&output.stderr).contains("is in use by another process");
            if !is_locked || Instant::now() >= until {
                break output;
            }
        };
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{said}");
        let told = said.lines().last().unwrap();
        assert!(told.contains(&data.display().to_string()), "{told}");
        assert_eq!(told.matches("replace-node").count(), 1, "{told}");
    }
}
