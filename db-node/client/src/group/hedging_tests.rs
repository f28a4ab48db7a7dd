//! Failure detection and hedging, in virtual time.

use agora_proto::common::{Code, Refusal};
use agora_proto::database::{Failure, Reply, failure, reply};
use agora_proto::v1::product;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use super::*;
use crate::{Database, Product};

const MS: Duration = Duration::from_millis(1);

#[derive(Clone, Default)]
struct Peer {
    frozen_for: Duration,
    rtt: Duration,
    /// Added for calls, but not for probes.
    service_time: Duration,
    /// None: success.
    reply: Option<reply::Body>,
}

fn frozen(ms: u32) -> Peer {
    Peer { frozen_for: ms * MS, ..Peer::default() }
}

/// Gives a call a deadline of 3 s, and fails the test if the call ignores it.
async fn with_deadline<F: Future>(call: impl FnOnce(std::time::Instant) -> F) -> F::Output {
    let call = call((Instant::now() + 3000 * MS).into());
    tokio::time::timeout(6000 * MS, call).await.expect("the call is still in flight after its deadline")
}

struct Client {
    database: Database<Product>,
    /// The node of each call, or None for a probe.
    received: Arc<parking_lot::Mutex<Vec<Option<usize>>>>,
}

impl Client {
    fn of(peers: &[Peer]) -> Client {
        let unreachable = |n: usize| (n.to_string(), ([127, 0, 0, 1], 1).into());
        let database = Database::new(
            (0..peers.len()).map(unreachable).collect(),
            Options::default(),
            Default::default(),
        );
        // Nothing dials.
        database.group.started.get_or_init(|| CancellationToken::new().drop_guard());
        let client = Client { database, received: Arc::default() };
        peers.iter().enumerate().for_each(|(index, peer)| client.serve(index, peer.clone()));
        client
    }

    fn serve(&self, index: usize, peer: Peer) {
        let (pipeline, mut calls) = Pipeline::new();
        let (pipeline, received) = (Arc::new(pipeline), Arc::clone(&self.received));
        self.database.group.nodes.all()[index].connected(Arc::clone(&pipeline));
        tokio::spawn(detector::monitor(Arc::clone(&pipeline), Options::default().attempt_timeout, MS));
        let thaws = Instant::now() + peer.frozen_for;
        tokio::spawn(async move {
            while let Some(call) = calls.recv().await {
                received.lock().push(call.body.is_some().then_some(index));
                let takes = peer.rtt + call.body.map_or(Duration::ZERO, |_| peer.service_time);
                let body = peer.reply.clone().or(Some(reply::Body::Response(Bytes::new())));
                let pipeline = Arc::clone(&pipeline);
                tokio::spawn(async move {
                    sleep_until(thaws.max(Instant::now()) + takes).await;
                    pipeline.complete(Reply { id: call.id, body });
                });
            }
        });
    }

    /// Executes commands concurrently, preferring node 0. All must be answered.
    async fn execute(&self, commands: usize) -> Duration {
        self.database.group.leader.learn(Some(0));
        let began = Instant::now();
        let call = |database: Database<Product>| async move {
            let command = product::Command::default();
            with_deadline(|deadline| database.execute(&command, deadline)).await.unwrap()
        };
        (0..commands).map(|_| call(self.database.clone())).collect::<JoinSet<_>>().join_all().await;
        began.elapsed()
    }

    /// Takes the list of nodes called so far.
    fn called(&self) -> Vec<usize> {
        self.received.lock().drain(..).flatten().collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_frozen_node_is_left_early_and_avoided_until_it_answers_a_probe() {
    let client = Client::of(&[frozen(60_000), Peer::default(), Peer::default()]);
    assert!(client.execute(1).await < 170 * MS);
    assert_eq!(client.called()[0], 0);
    for _ in 0..60 {
        client.execute(1).await;
        sleep(1000 * MS).await;
    }
    assert!(!client.called().contains(&0));
    client.execute(1).await;
    assert_eq!(client.called(), [0]);
}

#[tokio::test(start_paused = true)]
async fn a_busy_node_keeps_its_calls_which_share_their_probes() {
    let client = Client::of(&vec![Peer { service_time: 900 * MS, ..Peer::default() }; 3]);
    client.execute(100).await;
    sleep(10_000 * MS).await;
    assert!(client.received.lock().len() <= 120);
    assert_eq!(client.called(), [0; 100]);
}

#[tokio::test(start_paused = true)]
async fn the_probe_timeout_adapts_to_a_distant_node() {
    let client = Client::of(&vec![Peer { rtt: 400 * MS, ..Peer::default() }; 3]);
    assert_eq!(client.execute(1).await, 400 * MS);
    sleep(3000 * MS).await;
    client.called();
    for _ in 0..20 {
        client.execute(1).await;
    }
    assert_eq!(client.called(), [0; 20]);
}

#[tokio::test(start_paused = true)]
async fn hedging_stops_once_a_majority_is_silent() {
    let client = Client::of(&vec![frozen(900); 5]);
    client.execute(1).await;
    assert_eq!(client.called().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_hedge_that_meets_overload_does_not_fail_the_call() {
    let failure = Failure { kind: failure::Kind::Overloaded.into(), ..Failure::default() };
    let full = Peer { reply: Some(reply::Body::Failure(failure)), ..Peer::default() };
    let Client { database, .. } = Client::of(&[frozen(500), full.clone(), full]);
    database.group.leader.learn(Some(0));
    let query = product::Query::default();
    with_deadline(|deadline| database.query(&query, deadline)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_transient_refusal_is_certain_only_once_every_attempt_was_refused() {
    let body = Some(product::response::Body::Refusal(Refusal::new(Code::RateLimited, "full")));
    let reply =
        Some(reply::Body::Response(product::Response { body, ..Default::default() }.encode_to_vec().into()));
    let client = |ms| Client::of(&[ms, 0, 0].map(|ms| Peer { reply: reply.clone(), ..frozen(ms) }));
    assert_eq!(client(500).execute(1).await, 500 * MS);

    let Client { database, .. } = client(60_000);
    database.group.leader.learn(Some(0));
    let command = product::Command::default();
    let outcome = with_deadline(|deadline| database.execute(&command, deadline)).await;
    assert!(matches!(outcome, Err(CallError::OutcomeUnknown(_))), "{outcome:?}");
}

#[tokio::test]
async fn the_clients_own_sessions_serve_all_users() {
    assert!(Client::of(&[]).database.group.sessions.begin().sequence().is_shared());
}
