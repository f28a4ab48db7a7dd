//! Routing, retries and errors against scripted gRPC nodes that reject calls, break streams or stall.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use agora_proto::common::{Code, Refusal};
use agora_proto::database::database_server::{self, DatabaseServer};
use agora_proto::database::failure::Kind;
use agora_proto::database::{
    BroadcastStatus, Call, ChangeSeatReply, ChangeSeatRequest, Failure, MovedMember, RaftStatus, Reply,
    StatusReply, StatusRequest, reply, status_reply,
};
use agora_proto::v1::{customer, product};
use prost::Message;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

use crate::{CallError, Customer, Database, Options, Product, Schema};

/// Detects a hung test. It is generous because a machine may stall for seconds.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Beyond every deadline.
const AN_HOUR: Duration = Duration::from_secs(3600);

/// What a scripted node does with a call.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Act {
    Answer,
    Refuse(Code),
    Fail(Kind),
    /// Reports overload with this retry delay.
    FailFor(Duration),
    BreakStream,
    Ignore,
    /// Stops reading the stream, probes included.
    Freeze,
    /// Occupies the stream for this long, as a large reply on a slow link does.
    Trickle(Duration),
}

type Script = Arc<dyn Fn(usize) -> Act + Send + Sync>;

/// A scripted node. The script gets the number of earlier calls.
#[derive(Clone)]
struct Node {
    script: Script,
    calls: Arc<AtomicUsize>,
    leader: &'static str,
    moved: Arc<Mutex<Vec<MovedMember>>>,
}

#[tonic::async_trait]
impl database_server::Database for Node {
    type PipelineStream = ReceiverStream<Result<Reply, Status>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<Call>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let (replies, outgoing) = mpsc::channel(100);
        let (node, mut calls) = (self.clone(), request.into_inner());
        let failure = |kind: Kind, retry_after: Duration| {
            let retry_after_ms = u32::try_from(retry_after.as_millis()).unwrap();
            reply::Body::Failure(Failure { kind: kind.into(), detail: "scripted".into(), retry_after_ms })
        };
        tokio::spawn(async move {
            while let Ok(Some(Call { id, body, .. })) = calls.message().await {
                let act = match body {
                    Some(_) => (node.script)(node.calls.fetch_add(1, Ordering::SeqCst)),
                    // A probe.
                    None => Act::Fail(Kind::Malformed),
                };
                let body = match act {
                    Act::Freeze => std::future::pending().await,
                    Act::Trickle(time) => {
                        tokio::time::sleep(time).await;
                        reply::Body::Response(done().into())
                    }
                    Act::Answer => reply::Body::Response(done().into()),
                    Act::Refuse(code) => reply::Body::Response(refusal(code).into()),
                    Act::Fail(kind) => failure(kind, Duration::from_millis(5)),
                    Act::FailFor(time) => failure(Kind::Overloaded, time),
                    Act::BreakStream => return,
                    Act::Ignore => continue,
                };
                if replies.send(Ok(Reply { id, body: Some(body) })).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        let moved = self.moved.lock().unwrap().clone();
        let group = match moved.is_empty() {
            false => status_reply::Group::Broadcast(BroadcastStatus { moved, ..BroadcastStatus::default() }),
            true => {
                status_reply::Group::Raft(RaftStatus { leader: self.leader.into(), ..RaftStatus::default() })
            }
        };
        Ok(Response::new(StatusReply { group: Some(group), ..StatusReply::default() }))
    }

    async fn change_seat(&self, _: Request<ChangeSeatRequest>) -> Result<Response<ChangeSeatReply>, Status> {
        Err(Status::unimplemented("scripted"))
    }
}

fn done() -> Vec<u8> {
    let body = customer::response::Body::Done(customer::Done {});
    customer::Response { body: Some(body) }.encode_to_vec()
}

fn refusal(code: Code) -> Vec<u8> {
    let body = customer::response::Body::Refusal(Refusal::new(code, "scripted"));
    customer::Response { body: Some(body) }.encode_to_vec()
}

/// A group of scripted nodes, called node-0, node-1, …
struct Group {
    nodes: Vec<(String, SocketAddr)>,
    calls: Vec<Arc<AtomicUsize>>,
    /// The address book that all of them report.
    moved: Arc<Mutex<Vec<MovedMember>>>,
    close: CancellationToken,
}

impl Group {
    async fn start(scripts: Vec<Script>, leader: &'static str) -> Group {
        let (close, moved) = (CancellationToken::new(), Arc::default());
        let mut group = Group { nodes: Vec::new(), calls: Vec::new(), moved, close };
        for (index, script) in scripts.into_iter().enumerate() {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            group.nodes.push((format!("node-{index}"), listener.local_addr().unwrap()));
            let calls = Arc::new(AtomicUsize::new(0));
            group.calls.push(Arc::clone(&calls));
            let moved = Arc::clone(&group.moved);
            let service = DatabaseServer::new(Node { script, calls, leader, moved });
            let server = Server::builder().add_service(service).serve_with_incoming_shutdown(
                TcpIncoming::from(listener),
                group.close.clone().cancelled_owned(),
            );
            tokio::spawn(server);
        }
        group
    }

    fn database<S: Schema>(&self, options: Options) -> Database<S> {
        Database::new(
            self.nodes.iter().map(|(name, address)| (name.clone(), (*address).into())).collect(),
            options,
            Default::default(),
        )
    }

    fn calls(&self) -> Vec<usize> {
        self.calls.iter().map(|calls| calls.load(Ordering::SeqCst)).collect()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.close.cancel();
    }
}

fn always(act: Act) -> Script {
    Arc::new(move |_| act)
}

fn first(times: usize, act: Act) -> Script {
    Arc::new(move |before| if before < times { act } else { Act::Answer })
}

/// Disables retries on timeout, so that call counts are exact.
fn without_hedging() -> Options {
    Options { attempt_timeout: AN_HOUR, ..Options::default() }
}

fn test_deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = test_deadline();
    while !condition() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

async fn execute(database: &Database<Customer>) -> Result<customer::Response, CallError> {
    database.execute(&customer::Command::default(), test_deadline()).await
}

async fn query(database: &Database<Customer>) -> Result<customer::Response, CallError> {
    database.query(&customer::Query::default(), test_deadline()).await
}

#[tokio::test]
async fn a_down_or_unavailable_node_is_avoided() {
    let mut group = Group::start(vec![always(Act::Answer), always(Act::Fail(Kind::Unavailable))], "").await;
    group.nodes.push(("node-2".into(), SocketAddr::from(([127, 0, 0, 1], 1))));
    let database = group.database(without_hedging());
    // The healthy node may connect last.
    execute(&database).await.unwrap();
    let before = group.calls();
    for _ in 0..20 {
        execute(&database).await.unwrap();
    }
    let asked = [0, 1].map(|node| group.calls()[node] - before[node]);
    assert_eq!(asked[0], 20);
    assert!(asked[1] < 20, "the unavailable node is avoided: {asked:?}");
}

#[tokio::test]
async fn a_command_on_a_broken_stream_is_retried() {
    let group = Group::start(vec![first(2, Act::BreakStream)], "").await;
    execute(&group.database(without_hedging())).await.unwrap();
    assert_eq!(group.calls(), [3]);
}

#[tokio::test]
async fn a_call_to_a_stalled_node_fails_over() {
    let group = Group::start(vec![always(Act::Ignore), always(Act::Answer)], "").await;
    let database =
        group.database(Options { attempt_timeout: Duration::from_millis(30), ..Options::default() });
    for _ in 0..10 {
        query(&database).await.unwrap();
    }
}

#[tokio::test]
async fn a_call_to_unreachable_nodes_fails_at_its_deadline() {
    let nodes = vec![("node-0".to_string(), ([127, 0, 0, 1], 1).into())];
    let database: Database<Customer> = Database::new(nodes, Options::default(), Default::default());
    let soon = Instant::now() + Duration::from_millis(50);
    let unavailable = database.execute(&customer::Command::default(), soon).await.unwrap_err();
    assert!(matches!(unavailable, CallError::Unavailable(_)), "{unavailable:?}");
    assert!((soon..soon + TEST_TIMEOUT).contains(&Instant::now()));
    assert!(database.status(0, false).await.is_err());
    assert!(database.status(7, false).await.is_err());
}

#[tokio::test]
async fn overload_fails_fast_unless_the_call_is_patient() {
    let group = Group::start(vec![first(9, Act::Fail(Kind::Overloaded))], "").await;
    let database = group.database(without_hedging());
    let overloaded = |retry_after| CallError::Overloaded { retry_after };
    let expected = overloaded(Duration::from_millis(5));
    assert_eq!(execute(&database).await.unwrap_err(), expected);
    assert_eq!(query(&database).await.unwrap_err(), expected);
    assert_eq!(group.calls(), [2], "each was asked once");
    execute(&database.patient()).await.unwrap();
    assert_eq!(group.calls(), [10]);

    let group = Group::start(vec![always(Act::FailFor(AN_HOUR))], "").await;
    let patient = group.database(without_hedging()).patient();
    assert_eq!(execute(&patient).await.unwrap_err(), overloaded(AN_HOUR), "nothing happened");
    assert_eq!(group.calls(), [1], "there is no time to ask again");
}

#[tokio::test]
async fn overload_is_retried_at_one_other_node_except_for_the_leaders_commands() {
    let full = || always(Act::Fail(Kind::Overloaded));
    let group = Group::start(vec![full(), full(), full()], "").await;
    let database = group.database(without_hedging());
    // Not all nodes are connected at the first calls.
    while group.calls().contains(&0) {
        query(&database).await.unwrap_err();
    }
    for ask in 1..=5 {
        let before: usize = group.calls().iter().sum();
        execute(&database).await.unwrap_err();
        assert_eq!(group.calls().iter().sum::<usize>(), before + 2, "call {ask}");
    }

    let group = Group::start(vec![full(), always(Act::Answer)], "").await;
    let database = group.database(without_hedging());
    while group.calls().contains(&0) {
        // Fails until the second node is connected.
        drop(query(&database).await);
    }
    for _ in 0..200 {
        query(&database).await.expect("one node is not overloaded");
    }

    let group = Group::start(vec![full(), always(Act::Answer)], "node-0").await;
    let database: Database<Product> = group.database(without_hedging());
    let deadline = test_deadline();
    while database.leader() != Some(0) || group.calls().contains(&0) {
        assert!(Instant::now() < deadline, "the leader is not found");
        drop(database.query(&product::Query::default(), deadline).await);
        tokio::task::yield_now().await;
    }
    let before = group.calls();
    database.execute(&product::Command::default(), deadline).await.unwrap_err();
    assert_eq!(group.calls(), [before[0] + 1, before[1]], "a follower would only forward it");
}

#[tokio::test]
async fn overload_does_not_mask_an_unknown_outcome() {
    let lost_at_first = |then: Script| -> Script {
        Arc::new(move |before| match before {
            0 => Act::BreakStream,
            _ => then(before - 1),
        })
    };
    // Only a retry can resolve the outcome, so the call waits.
    let group = Group::start(vec![lost_at_first(first(3, Act::Fail(Kind::Overloaded)))], "").await;
    execute(&group.database(without_hedging())).await.unwrap();
    assert_eq!(group.calls(), [5]);
    // Unless the retry delay exceeds the deadline.
    let group = Group::start(vec![lost_at_first(always(Act::FailFor(AN_HOUR)))], "").await;
    let unknown = execute(&group.database(without_hedging())).await.unwrap_err();
    assert!(matches!(unknown, CallError::OutcomeUnknown(_)), "{unknown:?}");
    assert_eq!(group.calls(), [2]);
    // A query has no effect.
    let group = Group::start(vec![lost_at_first(always(Act::Fail(Kind::Overloaded)))], "").await;
    let overloaded = query(&group.database(without_hedging())).await.unwrap_err();
    assert!(matches!(overloaded, CallError::Overloaded { .. }), "{overloaded:?}");
}

#[tokio::test]
async fn the_in_flight_limit_fails_fast() {
    let group = Group::start(vec![always(Act::Ignore)], "").await;
    let database = group.database(Options { calls_max: 1, ..without_hedging() });
    let in_flight = tokio::spawn({
        let database = database.clone();
        async move { query(&database).await }
    });
    until("the call is in flight", || group.calls() == [1]).await;
    assert!(matches!(query(&database).await, Err(CallError::Overloaded { .. })));
    // A patient call waits for a permit.
    let patient = tokio::spawn(async move { query(&database.patient()).await });
    tokio::task::yield_now().await;
    assert!(!patient.is_finished() && group.calls() == [1]);
    in_flight.abort();
    until("the next call has come to the silent node", || group.calls() == [2]).await;
    patient.abort();
}

#[tokio::test]
async fn a_transient_refusal_does_not_resolve_an_unknown_outcome() {
    for (code, certain) in
        [(Code::InvalidSession, false), (Code::RateLimited, false), (Code::SavedCartConflict, true)]
    {
        let script: Script =
            Arc::new(move |calls| if calls == 0 { Act::BreakStream } else { Act::Refuse(code) });
        let group = Group::start(vec![script], "").await;
        let outcome = execute(&group.database(without_hedging())).await;
        assert_eq!(outcome.is_ok(), certain, "{code:?}: {outcome:?}");
        assert!(certain || matches!(outcome, Err(CallError::OutcomeUnknown(_))), "{outcome:?}");

        let group = Group::start(vec![always(Act::Refuse(code))], "").await;
        execute(&group.database(without_hedging())).await.expect("it is the first answer");
    }
}

#[tokio::test]
async fn a_malformed_or_oversized_call_is_not_retried() {
    let group = Group::start(vec![always(Act::Fail(Kind::Malformed)); 2], "").await;
    let database = group.database(without_hedging());
    assert!(matches!(execute(&database).await, Err(CallError::Malformed(_))));
    assert_eq!(group.calls().iter().sum::<usize>(), 1);
    let key = vec![0; 100_000].into();
    let idempotency = agora_proto::common::Idempotency { key, ..Default::default() };
    let large = customer::Command { idempotency: Some(idempotency), body: None, ..Default::default() };
    assert!(matches!(database.execute(&large, test_deadline()).await, Err(CallError::Malformed(_))));
    assert_eq!(group.calls().iter().sum::<usize>(), 1, "it was not sent");
}

#[tokio::test]
async fn commands_go_to_the_leader() {
    let group = Group::start(vec![always(Act::Answer); 3], "node-1").await;
    let database: Database<Product> = group.database(without_hedging());
    let deadline = test_deadline();
    // The leader may be known before there is a stream to it.
    while database.leader() != Some(1) || group.calls()[1] == 0 {
        assert!(Instant::now() < deadline, "the leader is not found");
        database.query(&product::Query::default(), deadline).await.unwrap();
        tokio::task::yield_now().await;
    }
    let before = group.calls();
    for _ in 0..9 {
        // A slow status poll clears the hint briefly.
        until("the leader is known", || database.leader() == Some(1)).await;
        database.execute(&product::Command::default(), deadline).await.unwrap();
    }
    assert_eq!(group.calls(), [before[0], before[1] + 9, before[2]]);
}

#[tokio::test]
async fn low_load_sticks_to_one_node_and_high_load_is_balanced() {
    const LOW_LOAD_CALLS: usize = 64;
    const BATCH_CALLS: usize = 64;
    const TIME_SLICE: Duration = Duration::from_millis(200);
    let group = Group::start(vec![always(Act::Answer); 3], "").await;
    let database = group.database(without_hedging());
    // Not all nodes are connected at the first calls.
    while group.calls().contains(&0) {
        query(&database).await.unwrap();
    }
    let since = |before: &[usize]| -> Vec<usize> {
        group.calls().iter().zip(before).map(|(now, before)| now - before).collect()
    };
    let (before, began) = (group.calls(), Instant::now());
    for _ in 0..LOW_LOAD_CALLS {
        query(&database).await.unwrap();
    }
    let asked = since(&before).iter().filter(|calls| **calls > 0).count() as u128;
    assert!(asked <= began.elapsed().as_millis() / TIME_SLICE.as_millis() + 2, "{asked}");

    let before = group.calls();
    let mut all_at_once = JoinSet::new();
    for _ in 0..LOW_LOAD_CALLS + 6 * BATCH_CALLS {
        let database = database.clone();
        all_at_once.spawn(async move { query(&database).await });
    }
    while let Some(answer) = all_at_once.join_next().await {
        answer.unwrap().unwrap();
    }
    let mut each = since(&before);
    each.sort_unstable();
    assert!(each[0] >= 2 * BATCH_CALLS && each[2] > 2 * BATCH_CALLS, "high load is balanced: {each:?}");
}

#[tokio::test]
async fn at_low_load_all_clients_rotate_together() {
    let group = Group::start(vec![always(Act::Answer); 3], "").await;
    let clients: Vec<_> = (0..20).map(|_| group.database(without_hedging())).collect();
    let (mut got_all_calls, until) = ([false; 3], test_deadline());
    while got_all_calls.contains(&false) {
        assert!(Instant::now() < until, "each client asks another node");
        let before = group.calls();
        for client in &clients {
            query(client).await.unwrap();
        }
        for (node, (now, before)) in group.calls().iter().zip(before).enumerate() {
            got_all_calls[node] |= now - before == clients.len();
        }
    }
}

#[tokio::test]
async fn a_pinned_client_asks_its_node_only() {
    let group = Group::start(vec![always(Act::Answer), always(Act::Answer)], "").await;
    let database = group.database(Options { only_node: Some(1), ..Options::default() });
    for _ in 0..5 {
        query(&database).await.unwrap();
    }
    assert_eq!(group.calls(), [0, 5]);
}

#[tokio::test]
async fn a_moved_node_is_found_through_the_address_book() {
    let answer = || always(Act::Answer);
    let mut group = Group::start(vec![answer(), answer(), answer()], "").await;
    // The client's cluster file predates the move of the last node.
    let (now, old) = (group.nodes[2].1, SocketAddr::from(([127, 0, 0, 1], 1)));
    group.nodes[2].1 = old;
    let database = group.database(Options::default());
    while group.calls()[..2].contains(&0) {
        query(&database).await.unwrap();
    }
    let moved = |address: SocketAddr, moves| MovedMember {
        name: "node-2".into(),
        address: address.to_string(),
        moves,
    };
    *group.moved.lock().unwrap() = vec![moved(now, 2)];
    let deadline = test_deadline();
    while group.calls()[2] == 0 {
        query(&database).await.unwrap();
        assert!(Instant::now() < deadline, "it is not followed");
    }
}

#[tokio::test]
async fn a_frozen_node_is_left_before_the_attempt_times_out() {
    // Whichever node is called first freezes.
    let calls = AtomicUsize::new(0);
    let script: Script =
        Arc::new(move |_| if calls.fetch_add(1, Ordering::SeqCst) == 0 { Act::Freeze } else { Act::Answer });
    let group = Group::start(vec![script; 3], "").await;
    let timeout = TEST_TIMEOUT / 2;
    let database: Database<Customer> =
        group.database(Options { attempt_timeout: timeout, ..Options::default() });
    database.execute(&customer::Command::default(), Instant::now() + timeout).await.unwrap();
    assert_eq!(group.calls().iter().sum::<usize>(), 2);
}

#[tokio::test]
async fn a_stalled_stream_is_replaced_even_if_its_connection_answers_pings() {
    let group = Group::start(vec![first(1, Act::Freeze)], "").await;
    execute(&group.database(Options::default())).await.unwrap();
}

#[tokio::test]
async fn a_slow_reply_arrives_although_its_stream_was_replaced() {
    let group = Group::start(vec![always(Act::Trickle(Duration::from_secs(2)))], "").await;
    execute(&group.database(Options::default())).await.unwrap();
}

#[tokio::test]
async fn a_handshake_that_outlasts_the_connect_timeout_is_not_discarded() {
    let group = Group::start(vec![always(Act::Answer)], "").await;
    let (starved, node) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), group.nodes[0].1);
    let nodes = vec![("node-0".into(), starved.local_addr().unwrap().into())];
    tokio::spawn(async move {
        while let Ok((mut near, _)) = starved.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(3 * Options::default().connect_timeout).await;
                tokio::io::copy_bidirectional(&mut near, &mut tokio::net::TcpStream::connect(node).await?)
                    .await
            });
        }
    });
    let database = Database::<Customer>::new(nodes, Options::default(), Default::default());
    database.execute(&customer::Command::default(), test_deadline()).await.unwrap();
}
