//! Calls against nodes that refuse, break, stall and lead: where they go, and what the caller is told.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail")]

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use agora_db_client::{CallError, Customer, Database, Options, Product, Schema};
use agora_proto::common::{Code, Refusal};
use agora_proto::database::database_server::{self, DatabaseServer};
use agora_proto::database::failure::Kind;
use agora_proto::database::{
    BroadcastStatus, Call, ChangeSeatReply, ChangeSeatRequest, Failure, MovedMember, RaftStatus, Reply,
    StatusReply, StatusRequest, reply, status_reply,
};
use agora_proto::{customer, product};
use prost::Message;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

/// How long anything may take before the test is taken to hang: a machine may stand still for seconds.
const PATIENCE: Duration = Duration::from_secs(60);
/// Longer than that.
const AN_HOUR: Duration = Duration::from_secs(3600);

/// What a scripted node does with a call.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Act {
    Answer,
    Refuse(Code),
    Fail(Kind),
    /// As an overloaded one that has room again after this time.
    FailFor(Duration),
    BreakTheStream,
    SaySilent,
    /// Stops reading the stream, probes included.
    Freeze,
    /// Occupies the stream for this long, as a large reply on a slow link does.
    Trickle(Duration),
}

type Script = Arc<dyn Fn(usize) -> Act + Send + Sync>;

/// A node that acts by a script, which is told how many calls there were before.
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
            while let Ok(Some(Call { id, body })) = calls.message().await {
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
                    Act::BreakTheStream => return,
                    Act::SaySilent => continue,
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
    /// What all of them say of who has moved.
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
        Database::connect(self.nodes.clone(), options)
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

/// A client that does not ask another node because one takes long: so it is certain how often each is asked.
fn unhurried() -> Options {
    Options { attempt_timeout: PATIENCE, ..Options::default() }
}

fn in_time() -> Instant {
    Instant::now() + PATIENCE
}

/// Waits until it is so.
async fn until(what: &str, is_so: impl Fn() -> bool) {
    let deadline = in_time();
    while !is_so() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

async fn execute(database: &Database<Customer>) -> Result<customer::Response, CallError> {
    database.execute(&customer::Command::default(), in_time()).await
}

async fn query(database: &Database<Customer>) -> Result<customer::Response, CallError> {
    database.query(&customer::Query::default(), in_time()).await
}

#[tokio::test]
async fn a_node_that_is_down_or_unable_is_passed_over() {
    let mut group = Group::start(vec![always(Act::Answer), always(Act::Fail(Kind::Unavailable))], "").await;
    group.nodes.push(("node-2".into(), SocketAddr::from(([127, 0, 0, 1], 1))));
    let database = group.database(unhurried());
    // The one that answers may be connected last.
    execute(&database).await.unwrap();
    let before = group.calls();
    for _ in 0..20 {
        execute(&database).await.unwrap();
    }
    let asked = [0, 1].map(|node| group.calls()[node] - before[node]);
    assert_eq!(asked[0], 20);
    assert!(asked[1] < 20, "it is remembered that a node could not serve: {asked:?}");
}

#[tokio::test]
async fn a_command_on_a_broken_stream_is_repeated() {
    let group = Group::start(vec![first(2, Act::BreakTheStream)], "").await;
    execute(&group.database(unhurried())).await.unwrap();
    assert_eq!(group.calls(), [3]);
}

#[tokio::test]
async fn a_node_that_stalls_is_overtaken_by_another_one() {
    let group = Group::start(vec![always(Act::SaySilent), always(Act::Answer)], "").await;
    let database =
        group.database(Options { attempt_timeout: Duration::from_millis(30), ..Options::default() });
    for _ in 0..10 {
        query(&database).await.unwrap();
    }
}

#[tokio::test]
async fn nodes_that_are_nowhere_are_waited_for_until_the_deadline_only() {
    let nodes = vec![("node-0".to_string(), SocketAddr::from(([127, 0, 0, 1], 1)))];
    let database: Database<Customer> = Database::connect(nodes, Options::default());
    let soon = Instant::now() + Duration::from_millis(50);
    let unavailable = database.execute(&customer::Command::default(), soon).await.unwrap_err();
    assert!(matches!(unavailable, CallError::Unavailable(_)), "{unavailable:?}");
    assert!((soon..soon + PATIENCE).contains(&Instant::now()));
    assert!(database.status(0, false).await.is_err());
    assert!(database.status(7, false).await.is_err());
}

#[tokio::test]
async fn overload_is_told_at_once_and_waited_out_by_who_wants_to() {
    let group = Group::start(vec![first(9, Act::Fail(Kind::Overloaded))], "").await;
    let database = group.database(unhurried());
    let overloaded = |retry_after| CallError::Overloaded { retry_after };
    let told = overloaded(Duration::from_millis(5));
    assert_eq!(execute(&database).await.unwrap_err(), told);
    assert_eq!(query(&database).await.unwrap_err(), told);
    assert_eq!(group.calls(), [2], "each was asked once");
    execute(&database.patient()).await.unwrap();
    assert_eq!(group.calls(), [10]);

    let group = Group::start(vec![always(Act::FailFor(AN_HOUR))], "").await;
    let patient = group.database(unhurried()).patient();
    assert_eq!(execute(&patient).await.unwrap_err(), overloaded(AN_HOUR), "nothing happened");
    assert_eq!(group.calls(), [1], "there is no time to ask again");
}

#[tokio::test]
async fn an_overloaded_node_costs_one_try_at_another_one_and_a_leader_none() {
    let full = || always(Act::Fail(Kind::Overloaded));
    let group = Group::start(vec![full(), full(), full()], "").await;
    let database = group.database(unhurried());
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
    let database = group.database(unhurried());
    while group.calls().contains(&0) {
        // Fails as long as the other one is not connected.
        drop(query(&database).await);
    }
    for _ in 0..200 {
        query(&database).await.expect("one of the two has room");
    }

    let group = Group::start(vec![full(), always(Act::Answer)], "node-0").await;
    let database: Database<Product> = group.database(unhurried());
    let deadline = in_time();
    while database.leader() != Some(0) || group.calls().contains(&0) {
        assert!(Instant::now() < deadline, "the leader is not found");
        drop(database.query(&product::Query::default(), deadline).await);
        tokio::task::yield_now().await;
    }
    let before = group.calls();
    database.execute(&product::Command::default(), deadline).await.unwrap_err();
    assert_eq!(group.calls(), [before[0] + 1, before[1]], "others would only pass it on");
}

#[tokio::test]
async fn a_command_that_may_have_happened_is_not_called_undone_because_of_an_overload() {
    let lost_at_first = |then: Script| -> Script {
        Arc::new(move |before| match before {
            0 => Act::BreakTheStream,
            _ => then(before - 1),
        })
    };
    // Only a repeat finds out, so that is worth waiting for.
    let group = Group::start(vec![lost_at_first(first(3, Act::Fail(Kind::Overloaded)))], "").await;
    execute(&group.database(unhurried())).await.unwrap();
    assert_eq!(group.calls(), [5]);
    // If there is time for that.
    let group = Group::start(vec![lost_at_first(always(Act::FailFor(AN_HOUR)))], "").await;
    let unknown = execute(&group.database(unhurried())).await.unwrap_err();
    assert!(matches!(unknown, CallError::OutcomeUnknown(_)), "{unknown:?}");
    assert_eq!(group.calls(), [2]);
    // A query can't have done anything.
    let group = Group::start(vec![lost_at_first(always(Act::Fail(Kind::Overloaded)))], "").await;
    let overloaded = query(&group.database(unhurried())).await.unwrap_err();
    assert!(matches!(overloaded, CallError::Overloaded { .. }), "{overloaded:?}");
}

#[tokio::test]
async fn a_client_with_enough_under_way_says_so_at_once() {
    let group = Group::start(vec![always(Act::SaySilent)], "").await;
    let database = group.database(Options { calls_max: 1, ..unhurried() });
    let under_way = tokio::spawn({
        let database = database.clone();
        async move { query(&database).await }
    });
    until("the call is under way", || group.calls() == [1]).await;
    assert!(matches!(query(&database).await, Err(CallError::Overloaded { .. })));
    // Who is patient waits for a place.
    let patient = tokio::spawn(async move { query(&database.patient()).await });
    tokio::task::yield_now().await;
    assert!(!patient.is_finished() && group.calls() == [1]);
    under_way.abort();
    until("the next call has come to the silent node", || group.calls() == [2]).await;
    patient.abort();
}

#[tokio::test]
async fn a_refusal_that_is_not_remembered_leaves_open_what_became_of_an_attempt_without_an_answer() {
    for (code, certain) in
        [(Code::InvalidSession, false), (Code::RateLimited, false), (Code::SavedCartConflict, true)]
    {
        let script: Script =
            Arc::new(move |calls| if calls == 0 { Act::BreakTheStream } else { Act::Refuse(code) });
        let group = Group::start(vec![script], "").await;
        let outcome = execute(&group.database(unhurried())).await;
        assert_eq!(outcome.is_ok(), certain, "{code:?}: {outcome:?}");
        assert!(certain || matches!(outcome, Err(CallError::OutcomeUnknown(_))), "{outcome:?}");

        let group = Group::start(vec![always(Act::Refuse(code))], "").await;
        execute(&group.database(unhurried())).await.expect("it is the first answer");
    }
}

#[tokio::test]
async fn a_call_that_is_malformed_or_too_large_is_not_repeated() {
    let group = Group::start(vec![always(Act::Fail(Kind::Malformed)); 2], "").await;
    let database = group.database(unhurried());
    assert!(matches!(execute(&database).await, Err(CallError::Malformed(_))));
    assert_eq!(group.calls().iter().sum::<usize>(), 1);
    let key = vec![0; 100_000].into();
    let idempotency = agora_proto::common::Idempotency { key, ..Default::default() };
    let large = customer::Command { idempotency: Some(idempotency), body: None, ..Default::default() };
    assert!(matches!(database.execute(&large, in_time()).await, Err(CallError::Malformed(_))));
    assert_eq!(group.calls().iter().sum::<usize>(), 1, "it never left");
}

#[tokio::test]
async fn commands_go_to_the_leader() {
    let group = Group::start(vec![always(Act::Answer); 3], "node-1").await;
    let database: Database<Product> = group.database(unhurried());
    let deadline = in_time();
    // The leader may be known before there is a stream to it.
    while database.leader() != Some(1) || group.calls()[1] == 0 {
        assert!(Instant::now() < deadline, "the leader is not found");
        database.query(&product::Query::default(), deadline).await.unwrap();
        tokio::task::yield_now().await;
    }
    let before = group.calls();
    for _ in 0..9 {
        // It is forgotten for a moment when nodes take their time to say who leads.
        until("the leader is known", || database.leader() == Some(1)).await;
        database.execute(&product::Command::default(), deadline).await.unwrap();
    }
    assert_eq!(group.calls(), [before[0], before[1] + 9, before[2]]);
}

#[tokio::test]
async fn few_calls_go_to_one_node_for_a_while_and_many_are_shared() {
    const FEW: usize = 64;
    const IN_A_ROW: usize = 64;
    const TURN: Duration = Duration::from_millis(200);
    let group = Group::start(vec![always(Act::Answer); 3], "").await;
    let database = group.database(unhurried());
    // Not all nodes are connected at the first calls.
    while group.calls().contains(&0) {
        query(&database).await.unwrap();
    }
    let since = |before: &[usize]| -> Vec<usize> {
        group.calls().iter().zip(before).map(|(now, before)| now - before).collect()
    };
    let (before, began) = (group.calls(), Instant::now());
    for _ in 0..FEW {
        query(&database).await.unwrap();
    }
    let asked = since(&before).iter().filter(|calls| **calls > 0).count() as u128;
    assert!(asked <= began.elapsed().as_millis() / TURN.as_millis() + 2, "{asked}");

    let before = group.calls();
    let mut all_at_once = JoinSet::new();
    for _ in 0..FEW + 6 * IN_A_ROW {
        let database = database.clone();
        all_at_once.spawn(async move { query(&database).await });
    }
    while let Some(answer) = all_at_once.join_next().await {
        answer.unwrap().unwrap();
    }
    let mut each = since(&before);
    each.sort_unstable();
    assert!(each[0] >= 2 * IN_A_ROW && each[2] > 2 * IN_A_ROW, "those beyond the few are shared: {each:?}");
}

#[tokio::test]
async fn clients_that_ask_little_ask_the_same_node_which_changes() {
    let group = Group::start(vec![always(Act::Answer); 3], "").await;
    let clients: Vec<_> = (0..20).map(|_| group.database(unhurried())).collect();
    let (mut has_had_all, until) = ([false; 3], in_time());
    while has_had_all.contains(&false) {
        assert!(Instant::now() < until, "each client asks another node");
        let before = group.calls();
        for client in &clients {
            query(client).await.unwrap();
        }
        for (node, (now, before)) in group.calls().iter().zip(before).enumerate() {
            has_had_all[node] |= now - before == clients.len();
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
async fn a_node_that_moved_is_followed_to_where_the_others_say_it_is() {
    let answer = || always(Act::Answer);
    let mut group = Group::start(vec![answer(), answer(), answer()], "").await;
    // The client's file is from before the last of them moved: nobody is where it says.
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
    let asked_by = in_time();
    while group.calls()[2] == 0 {
        query(&database).await.unwrap();
        assert!(Instant::now() < asked_by, "it is not followed");
    }
}

#[tokio::test]
async fn a_frozen_node_is_left_before_the_attempt_times_out() {
    // Whichever node is called first freezes.
    let calls = AtomicUsize::new(0);
    let script: Script =
        Arc::new(move |_| if calls.fetch_add(1, Ordering::SeqCst) == 0 { Act::Freeze } else { Act::Answer });
    let group = Group::start(vec![script; 3], "").await;
    let timeout = PATIENCE / 2;
    let database: Database<Customer> =
        group.database(Options { attempt_timeout: timeout, ..Options::default() });
    database.execute(&customer::Command::default(), Instant::now() + timeout).await.unwrap();
    assert_eq!(group.calls().iter().sum::<usize>(), 2);
}

#[tokio::test]
async fn a_stalled_stream_is_replaced_even_if_its_connection_answers_pings() {
    let group = Group::start(vec![first(1, Act::Freeze)], "").await;
    let database = group.database::<Customer>(Options::default());
    database.execute(&customer::Command::default(), Instant::now() + PATIENCE / 3).await.unwrap();
}

#[tokio::test]
async fn a_slow_reply_arrives_although_its_stream_was_replaced() {
    let group = Group::start(vec![always(Act::Trickle(Duration::from_secs(2)))], "").await;
    let database = group.database::<Customer>(Options::default());
    database.execute(&customer::Command::default(), Instant::now() + PATIENCE / 3).await.unwrap();
}

#[tokio::test]
async fn a_handshake_that_outlasts_the_connect_timeout_is_not_discarded() {
    let group = Group::start(vec![always(Act::Answer)], "").await;
    let (starved, node) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), group.nodes[0].1);
    let nodes = vec![("node-0".into(), starved.local_addr().unwrap())];
    tokio::spawn(async move {
        while let Ok((mut near, _)) = starved.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(3 * Options::default().connect_timeout).await;
                tokio::io::copy_bidirectional(&mut near, &mut tokio::net::TcpStream::connect(node).await?)
                    .await
            });
        }
    });
    let database = Database::<Customer>::connect(nodes, Options::default());
    database.execute(&customer::Command::default(), in_time()).await.unwrap();
}
