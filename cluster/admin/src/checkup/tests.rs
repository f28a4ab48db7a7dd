use agora_proto::admin::diagnostics_server::{Diagnostics, DiagnosticsServer};
use agora_proto::admin::{InspectRequest, ProbeWriteRequest};
use agora_proto::alarm::alarms_server::{Alarms, AlarmsServer};
use agora_proto::alarm::{CopiesReply, ListReply, ListRequest};
use agora_proto::database::RaftMember;
use agora_proto::limits::RELEASED_CLUSTER_VERSION;
use agora_proto::shop::shop_server::{Shop, ShopServer};
use agora_proto::shop::{
    DescribeRequest, Description, Note, Record, RecoverReply, RecoverRequest, Standing, Store,
};
use agora_runtime::Endpoint;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};

use super::*;
use crate::health::{Health, Level};

type Reply<T> = tonic::Result<Response<T>>;

/// A sound node, but for one call. The cluster file does not have its address.
#[derive(Clone, Copy, Default)]
struct Node {
    fails: Option<(&'static str, Code)>,
    is_indexing: bool,
    /// By default, `Product`.
    role: Option<Role>,
    voters: &'static [&'static str],
}

impl Node {
    fn reply<T>(&self, call: &str, reply: T) -> Reply<T> {
        match self.fails {
            Some((failing, code)) if failing == call => Err(Status::new(code, "no luck")),
            _ => Ok(Response::new(reply)),
        }
    }

    async fn health(self) -> (Level, Vec<String>) {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = ([127, 0, 0, 1], incoming.local_addr().unwrap().port()).into();
        let server = Server::builder()
            .add_service(DiagnosticsServer::new(self))
            .add_service(AlarmsServer::new(self))
            .add_service(ShopServer::new(self));
        tokio::spawn(server.serve_with_incoming(incoming));
        let mut process = ProcessStatus::new("p", self.role.unwrap_or(Role::Product), address);
        (process.ready, process.syncs, process.applied) = (true, Some(0), Some(1));
        process.cluster_version = Some(RELEASED_CLUSTER_VERSION);
        let mut status = ClusterStatus { cluster: "c".into(), data: "d".into(), processes: vec![process] };
        let config = ClusterConfig { insecure: true, ..ClusterConfig::default() };
        let checkup = Checkup::full(&config, &mut status).await;
        let health = Health::evaluate(&status, &checkup);
        (health.level, health.problems)
    }
}

#[tonic::async_trait]
impl Diagnostics for Node {
    async fn inspect(&self, _: Request<InspectRequest>) -> Reply<Inspection> {
        let voter = |name: &&str| RaftMember { name: (*name).into(), votes: true, ..RaftMember::default() };
        let members = self.voters.iter().map(voter).collect();
        self.reply(
            "diagnostics",
            Inspection { is_indexing: self.is_indexing, members, ..Inspection::default() },
        )
    }

    async fn probe_write(&self, _: Request<ProbeWriteRequest>) -> Reply<ProbeWriteReply> {
        self.reply("write", ProbeWriteReply { progressed: true, cached: true, ..ProbeWriteReply::default() })
    }
}

#[tonic::async_trait]
impl Alarms for Node {
    async fn list(&self, _: Request<ListRequest>) -> Reply<ListReply> {
        self.reply("alarms", ListReply::default())
    }

    async fn copies(&self, _: Request<ListRequest>) -> Reply<CopiesReply> {
        self.reply("copies", CopiesReply::default())
    }
}

#[tonic::async_trait]
impl Shop for Node {
    async fn describe(&self, request: Request<DescribeRequest>) -> Reply<Description> {
        let description = Description {
            store: if self.role == Some(Role::Customer) { Store::Customer } else { Store::Product }.into(),
            standing: Standing::Serving.into(),
            group: 1,
            members: vec![String::new()],
            record: Some(Record { id: 1, ..Record::default() }),
            ..Description::default()
        };
        self.reply(if request.get_ref().check_links { "links to the other stores" } else { "" }, description)
    }

    async fn exchange(&self, _: Request<Note>) -> Reply<Note> {
        unreachable!("only stores call this")
    }

    async fn recover(&self, _: Request<RecoverRequest>) -> Reply<RecoverReply> {
        unreachable!("a check changes nothing")
    }
}

#[tokio::test]
async fn a_check_that_gets_no_answer_is_a_problem() {
    assert_eq!(Node::default().health().await, (Level::Healthy, vec![]));
    for call in ["alarms", "diagnostics", "copies", "links to the other stores"] {
        let node = Node { fails: Some((call, Code::Unavailable)), ..Node::default() };
        assert_eq!(
            node.health().await,
            (Level::Degraded, vec![format!("p: can't read its {call}: no luck")])
        );
    }
}

#[tokio::test]
async fn a_node_that_lacks_the_call_for_copies_is_healthy() {
    for code in [Code::Unimplemented, Code::PermissionDenied] {
        let node = Node { fails: Some(("copies", code)), ..Node::default() };
        assert_eq!(node.health().await, (Level::Healthy, vec![]));
    }
}

#[tokio::test]
async fn a_voter_that_the_status_missed_is_found_by_the_check() {
    let node = Node { role: Some(Role::Customer), voters: &["p"], ..Node::default() };
    assert_eq!(node.health().await, (Level::Healthy, vec![]));
    let (_, problems) = Node { voters: &["p", "q"], ..node }.health().await;
    assert!(problems.iter().any(|it| it.starts_with('q') && it.ends_with(UNLISTED)), "{problems:?}");
}

#[tokio::test]
async fn a_node_that_builds_its_text_index_is_a_problem() {
    let problem = "p: refusing some searches until its text index is built";
    let node = Node { is_indexing: true, ..Node::default() };
    assert_eq!(node.health().await, (Level::Degraded, vec![problem.into()]));
}

#[tokio::test]
async fn a_public_certificate_that_was_not_checked_is_named_if_its_frontend_serves() {
    // Bound but not listening: the port is ours, and refuses connections.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let buyer = Endpoint::new("b", ([127, 0, 0, 1], socket.local_addr().unwrap().port()).into());
    let mut process = ProcessStatus::new("b", Role::Buyer, buyer.address.clone());
    let mut tls = Tls::in_directory("tls".as_ref());
    (tls.public_cert, tls.public_key) = (Some("shop.pem".into()), Some("shop.key".into()));
    let config = ClusterConfig { buyer: vec![buyer], tls: Some(tls), ..ClusterConfig::default() };
    let prober = Prober::for_cluster(&ClusterConfig::default()).unwrap();
    for (ready, warnings) in [(true, vec![UNCHECKED]), (false, vec![])] {
        let mut checked = Checked::default();
        process.ready = ready;
        checked.check_certificate(&prober, &config, &process).await;
        assert_eq!(checked.warnings, warnings);
    }
}

#[test]
fn a_missing_identity_counts_once_the_upgrade_is_complete() {
    let found = |version, shop: Option<&str>| {
        let mut node = ProcessStatus::new("p", Role::Product, ([127, 0, 0, 1], 1).into());
        (node.ready, node.cluster_version, node.shop) = (true, Some(version), shop.map(Into::into));
        unadopted(&ClusterStatus { cluster: "c".into(), data: "d".into(), processes: vec![node] }).len()
    };
    assert_eq!([found(8, None), found(9, None), found(9, Some("1"))], [0, 1, 0]);
}
