//! `ChangeSeat` on customer nodes, as real processes.

use std::time::{Duration, Instant};

use agora_db_client::{Database, Options};
use agora_proto::admin::diagnostics_client::DiagnosticsClient;
use agora_proto::admin::{InspectRequest, Inspection};
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::{ChangeSeatRequest, StatusReply};
use agora_runtime::{ClusterConfig, Endpoint, Role};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tonic::transport::Channel;

use crate::nodes::accounts::{Writers, buyer, create_buyer};
use crate::nodes::{Nodes, deadline};

/// The file has `all` customer nodes. The first `initial_members` run, with a file that lists only them.
async fn start(
    all: usize,
    initial_members: usize,
    change: impl FnOnce(&mut ClusterConfig),
) -> (Nodes, ClusterConfig) {
    let mut nodes = Nodes::with(all, 1, change);
    let mut first = nodes.file.clone();
    first.customer.truncate(initial_members);
    for Endpoint { name, .. } in &first.customer {
        nodes.set_cluster_file(name, &first);
        nodes.start(Role::Customer, name);
    }
    for id in 0..initial_members {
        until(&nodes, id, "ready", |status| status.ready).await;
    }
    (nodes, first)
}

fn name(nodes: &Nodes, id: usize) -> String {
    nodes.file.customer[id].name.clone()
}

async fn until(nodes: &Nodes, id: usize, what: &str, wanted: impl Fn(&StatusReply) -> bool) {
    let until = deadline();
    loop {
        let status = nodes.status(&name(nodes, id), false).await;
        if status.as_ref().is_some_and(&wanted) {
            return;
        }
        assert!(Instant::now() < until, "member {id} is not {what}: {status:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn has_version(version: u32) -> impl Fn(&StatusReply) -> bool {
    move |status| status.system.as_ref().is_some_and(|system| system.cluster_version >= version)
}

fn addition(nodes: &Nodes, id: usize) -> ChangeSeatRequest {
    let Endpoint { name, address, .. } = nodes.file.customer[id].clone();
    ChangeSeatRequest { seat: id as u64, name, address: address.to_string(), remove: false }
}

fn removal(nodes: &Nodes, id: usize) -> ChangeSeatRequest {
    ChangeSeatRequest { remove: true, ..addition(nodes, id) }
}

async fn channel(node: &Endpoint) -> Channel {
    Channel::from_shared(format!("http://{}", node.address)).unwrap().connect().await.unwrap()
}

/// Repeats a request until it is decided. A stall of the machine may look like a lost quorum.
async fn request(nodes: &Nodes, at: usize, change: ChangeSeatRequest) -> (Outcome, String) {
    let mut client = DatabaseClient::new(channel(&nodes.file.customer[at]).await);
    let until = deadline();
    loop {
        let reply = client.change_seat(change.clone()).await.unwrap().into_inner();
        if reply.outcome() != Outcome::NotNow && !reply.why.contains("no majority") {
            return (reply.outcome(), reply.why);
        }
        assert!(Instant::now() < until, "{reply:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

async fn add(nodes: &mut Nodes, at: usize, id: usize) {
    nodes.start(Role::Customer, &name(nodes, id));
    until(nodes, id, "waiting", |status| status.not_ready_because.contains("has to be added first")).await;
    let (outcome, why) = request(nodes, at, addition(nodes, id)).await;
    assert!(matches!(outcome, Outcome::Learning | Outcome::Done), "{why}");
    until(nodes, id, "ready", |status| status.ready).await;
    assert_eq!(request(nodes, id, addition(nodes, id)).await.0, Outcome::Done, "ready, but no voter");
}

pub async fn inspect(node: &Endpoint) -> Inspection {
    let mut client = DiagnosticsClient::new(channel(node).await);
    client.inspect(InspectRequest {}).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_change_under_writes_and_a_client_with_the_first_file_follows() {
    let (mut nodes, first) = start(5, 3, |_| {}).await;
    until(&nodes, 0, "at version 7", has_version(7)).await;
    let database =
        Database::new(Nodes::addresses(&first.customer), Options::default(), Default::default()).patient();
    let writers = Writers::start(&database, 4);
    let before = inspect(&nodes.file.customer[0]).await;
    for (at, new) in [(0, 3), (1, 4)] {
        add(&mut nodes, at, new).await;
        writers.wait_for_progress(20).await;
    }
    // One is removed while it runs, and the other while it is dead.
    assert_eq!(request(&nodes, 0, removal(&nodes, 0)).await.0, Outcome::Done);
    nodes.kill(&name(&nodes, 1));
    assert_eq!(request(&nodes, 4, removal(&nodes, 1)).await.0, Outcome::Done);
    nodes.start(Role::Customer, &name(&nodes, 1));
    for id in [0, 1] {
        until(&nodes, id, "removed", |status| status.not_ready_because.contains("this node was removed"))
            .await;
    }
    let (outcome, why) = request(&nodes, 2, removal(&nodes, 3)).await;
    assert!(outcome == Outcome::Refused && why.contains("2 voters would be left"), "{why}");

    // This node's file lists neither of its peers.
    let after = inspect(&nodes.file.customer[2]).await;
    let members = after.members.iter().map(|it| (it.seat, it.name.clone(), it.address.clone(), it.votes));
    let expected = [2, 3, 4].map(|id| addition(&nodes, id)).map(|it| (it.seat, it.name, it.address, true));
    assert_eq!(members.collect::<Vec<_>>(), expected);
    assert!(after.members_since > before.members_since && after.group == before.group && after.group != 0);

    // No node of the client's file serves now. The removed ones tell it of the others, if it does not know yet.
    nodes.kill(&name(&nodes, 2));
    writers.wait_for_progress(20).await;
    writers.end_and_check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_a_name_of_its_own_keeps_its_route() {
    let (nodes, _) = start(1, 1, |_| {}).await;
    let (listener, node) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        nodes.file.customer[0].address.to_string().parse::<std::net::SocketAddr>().unwrap(),
    );
    let route = vec![("tunnel".into(), listener.local_addr().unwrap().into())];
    let mut open = tokio::task::JoinSet::new();
    let tunnel = async {
        while let Ok((mut near, _)) = listener.accept().await {
            open.spawn(
                async move { copy_bidirectional(&mut near, &mut TcpStream::connect(node).await?).await },
            );
        }
    };
    let database = Database::new(route, Options::default(), Default::default()).patient();
    let write = async {
        // Time to learn the node's own address.
        sleep(Duration::from_secs(3)).await;
        create_buyer(&database, "ada").await
    };
    tokio::select! {
        () = tunnel => panic!("the tunnel has failed"),
        _ = write => {}
    }
    drop(listener);
    open.shutdown().await;
    let bypassed = agora_db_client::signing_keys(&database, Instant::now() + Duration::from_secs(1)).await;
    assert!(bypassed.is_err(), "it has dialed the node itself");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_id_returns_with_an_empty_disk() {
    let (mut nodes, _) = start(4, 4, |_| {}).await;
    until(&nodes, 0, "at version 7", has_version(7)).await;
    let (database, last) = (nodes.customer(), name(&nodes, 3));
    let id = create_buyer(&database, "before").await;
    assert_eq!(request(&nodes, 1, removal(&nodes, 3)).await.0, Outcome::Done);
    nodes.kill(&last);
    nodes.delete_data(&last);
    add(&mut nodes, 2, 3).await;
    nodes.kill(&name(&nodes, 0));
    create_buyer(&database, "after").await;
    assert_eq!(buyer(&database, "before").await, Some(id));
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_with_a_gap_in_its_ids_restarts_and_recovers_the_group() {
    let (mut nodes, _) = start(4, 4, |_| {}).await;
    until(&nodes, 0, "at version 7", has_version(7)).await;
    let id = create_buyer(&nodes.customer(), "before").await;
    assert_eq!(request(&nodes, 1, removal(&nodes, 0)).await.0, Outcome::Done);
    let names = nodes.customers();
    nodes.kill(&names[0]);
    let changed = nodes.file.without_member(Role::Customer, &names[0]);
    let recovered = ClusterConfig { data: changed.data.with_file_name("recovered"), ..changed.clone() };
    for file in [&changed, &recovered] {
        names[1..].iter().for_each(|name| nodes.kill(name));
        if file == &recovered {
            agora_db_node::recover(&changed, Role::Customer, &changed.data_of(&names[1]), &recovered.data)
                .await
                .unwrap();
        }
        for name in &names[1..] {
            nodes.set_cluster_file(name, file);
            nodes.start(Role::Customer, name);
        }
        for id in 1..4 {
            until(&nodes, id, "ready", |status| status.ready).await;
        }
        assert_eq!(buyer(&nodes.customer(), "before").await, Some(id));
        let members = inspect(&file.customer[0]).await.members;
        assert_eq!(members.iter().map(|member| member.seat).collect::<Vec<_>>(), [1, 2, 3]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_refused_while_the_group_can_be_rolled_back() {
    let (nodes, _) = start(4, 4, |file| file.log.max_cluster_version = Some(6)).await;
    until(&nodes, 0, "at version 6", has_version(6)).await;
    let (outcome, why) = request(&nodes, 0, removal(&nodes, 3)).await;
    assert!(outcome == Outcome::Refused && why.contains("needs cluster version 7, but version 6"), "{why}");
    assert_eq!(inspect(&nodes.file.customer[0]).await.members.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_product_node_reports_its_members_in_the_same_fields() {
    let mut nodes = Nodes::new(1, 1);
    let (node, until) = (nodes.file.product[0].clone(), deadline());
    nodes.start(Role::Product, &node.name);
    while nodes.status(&node.name, false).await.is_none() || inspect(&node).await.members_since == 0 {
        assert!(Instant::now() < until, "it reports no members");
        sleep(Duration::from_millis(20)).await;
    }
    let members = inspect(&node).await.members;
    assert_eq!(members.iter().map(|it| (&it.name, it.votes)).collect::<Vec<_>>(), [(&node.name, true)]);
}
