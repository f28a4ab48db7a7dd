//! The retry loop: sends an encoded call to one node of a group after another, until one answers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use agora_net::HostPort;
use agora_proto::SessionPool;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::{Call, StatusReply, StatusRequest, call};
use agora_proto::limits::COMMAND_BYTES;
use agora_runtime::recorder::calls::database_label;
use agora_runtime::recorder::{self, To};
use agora_runtime::telemetry::Span;
use bytes::Bytes;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::attempts::{Attempts, CallError, Fallback, Kind, Late, OnOverload};
use crate::connector::{Connector, STATUS_BYTES_MAX};
use crate::leader::{self, Leader};
use crate::node::{Health, Node};
use crate::nodes::Nodes;
use crate::options::Options;
use crate::pipeline::{Failed, Outcome, Pipeline};
use crate::routing::choose;
use crate::schema::{self, Commands, Schema};
use crate::shop_view::ShopView;
use crate::{address_book, connection, detector};

/// The retry delay suggested when this client is at its own in-flight limit.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Consecutive calls sent to one node in round-robin. Concurrent calls then form a batch, and share messages,
/// slots, ReadIndex rounds and wake-ups.
const BATCH_CALLS: usize = 64;

/// Up to this many calls in flight, one node gets all of them for a [`TIME_SLICE`]. The wall clock picks the
/// node, so that the calls of all clients are batched together. Clock skew only costs batching.
const LOW_LOAD_CALLS: usize = 64;
const TIME_SLICE: Duration = Duration::from_millis(200);

/// Up to this many calls in flight, queries go to the leader, which saves a follower's ReadIndex round trip.
const LEADER_READS_MAX: usize = 32;

pub(crate) struct Group {
    database: &'static str,
    commands: Commands,
    is_deduplicated: fn(&Bytes) -> bool,
    pub nodes: Arc<Nodes>,
    options: Options,
    pub connector: Connector,
    /// A permit for each call in flight.
    calls: Semaphore,
    pub leader: Arc<Leader>,
    /// The round-robin counter.
    turn: AtomicUsize,
    pub connected: Arc<Notify>,
    pub sessions: SessionPool,
    /// Stops the background tasks on drop.
    started: OnceLock<DropGuard>,
}

impl Group {
    pub fn new<S: Schema>(nodes: Vec<(String, HostPort)>, options: Options, connector: Connector) -> Group {
        let nodes =
            nodes.into_iter().map(|(name, address)| Arc::new(Node::new(name, address))).collect::<Vec<_>>();
        Group {
            database: S::DATABASE,
            commands: S::COMMANDS,
            is_deduplicated: schema::is_deduplicated::<S>,
            nodes: Arc::new(Nodes::new(nodes, options.moves.clone())),
            calls: Semaphore::new(options.calls_max.min(Semaphore::MAX_PERMITS)),
            connector,
            options,
            leader: Arc::new(Leader::unknown()),
            turn: AtomicUsize::new(rand::random_range(0..1024 * BATCH_CALLS)),
            connected: Arc::new(Notify::new()),
            sessions: SessionPool::shared(),
            started: OnceLock::new(),
        }
    }

    /// The futures of rare paths are boxed: thousands of calls are in flight, each as large as its largest
    /// state.
    pub async fn call(&self, body: Bytes, attempts: &mut Attempts) -> Result<Bytes, CallError> {
        if body.len() > COMMAND_BYTES {
            return Err(CallError::Malformed(format!(
                "{} bytes, but the limit is {COMMAND_BYTES}",
                body.len()
            )));
        }
        let _permit = self.permit(attempts).await?;
        self.start();
        let (late, kind) = (Late::default(), attempts.kind);
        let span = Span::client(|| format!("{} {kind:?}", self.database));
        let body = match span.traceparent() {
            Some(parent) => agora_proto::traceparent::prepend(parent, &body),
            None => body,
        };
        let counts = |response: &Bytes| kind == Kind::Query || (self.is_deduplicated)(response);
        tokio::select! {
            biased;
            response = late.response(counts) => Ok(response),
            outcome = self.try_nodes(body, attempts, &late) => outcome.inspect_err(|error| span.fail(error)),
        }
    }

    async fn try_nodes(&self, body: Bytes, attempts: &mut Attempts, late: &Late) -> Result<Bytes, CallError> {
        loop {
            let Some((index, node, began)) = self.node_for(attempts).await else {
                return Err(attempts.give_up());
            };
            match self.attempt(&node, began, body.clone(), attempts, late).await {
                Ok(response) => {
                    node.answered();
                    // A response outside the deduplication table says nothing about an earlier attempt, which
                    // may have taken effect.
                    if attempts.is_in_doubt() && !(self.is_deduplicated)(&response) {
                        Box::pin(late.settle(attempts)).await;
                        if attempts.is_in_doubt() {
                            return Err(attempts.give_up());
                        }
                    }
                    return Ok(response);
                }
                Err(Failed::Malformed(why)) => return Err(CallError::Malformed(why)),
                Err(Failed::Overloaded(retry_after)) => {
                    let fallback = self.fallback(index, attempts);
                    if let Err(error) = Box::pin(attempts.overloaded(index, retry_after, fallback)).await {
                        Box::pin(late.settle(attempts)).await;
                        return Err(error);
                    }
                }
                Err(failed) => {
                    node.failed(began, Instant::now());
                    self.leader.invalidate(index);
                    Box::pin(attempts.failed(index, &node, failed, self.nodes.all().len())).await;
                }
            }
        }
    }

    async fn permit(&self, attempts: &Attempts) -> Result<SemaphorePermit<'_>, CallError> {
        let mut permit = self.calls.try_acquire().ok();
        if permit.is_none() && attempts.on_overload == OnOverload::Retry {
            permit =
                Box::pin(timeout_at(attempts.deadline, self.calls.acquire())).await.ok().and_then(Result::ok);
        }
        permit.ok_or(CallError::Overloaded { retry_after: RETRY_AFTER })
    }

    pub fn shop(&self) -> u64 {
        self.connector.view.as_ref().map_or(0, ShopView::shop)
    }

    fn in_flight(&self) -> usize {
        self.options.calls_max.saturating_sub(self.calls.available_permits())
    }

    fn fallback(&self, index: usize, attempts: &Attempts) -> Fallback {
        let is_pinned = self.options.only_node.is_some()
            || attempts.kind == Kind::Command && self.commands == Commands::ToTheLeader;
        let now = Instant::now();
        let is_healthy =
            |(other, node): (usize, &Arc<Node>)| other != index && node.health(now) == Health::Good;
        if !is_pinned && self.nodes.all().iter().enumerate().any(is_healthy) {
            Fallback::OtherNode
        } else {
            Fallback::None
        }
    }

    /// The next node to try and the current time. Waits for a connection if there is none; `None` at the
    /// deadline, or if the nodes are not those of the call's shop.
    async fn node_for(&self, attempts: &mut Attempts) -> Option<(usize, Arc<Node>, Instant)> {
        let preferred = match (attempts.kind, self.commands) {
            (Kind::Command, Commands::ToTheLeader) => self.leader.index(),
            // A leader's state is hardly ever stale, so this bug would rarely show there.
            (Kind::Query, _) if agora_sabotage::breaks(agora_sabotage::Guarantee::FreshReads) => None,
            (Kind::Query, Commands::ToTheLeader) if self.in_flight() <= LEADER_READS_MAX => {
                self.leader.index()
            }
            _ => None,
        };
        let turn = self.turn();
        loop {
            // Subscribe before checking, so as not to miss a node that connects in between.
            let connected = self.connected.notified();
            let now = Instant::now();
            if now >= attempts.deadline {
                return None;
            }
            let chosen = self.choose(now, turn, preferred, attempts);
            if attempts.shop != 0 && attempts.shop != self.shop() {
                attempts.last = "another shop has replaced the one in which this work began".into();
                return None;
            }
            if let Some((index, node)) = chosen {
                return Some((index, node, now));
            }
            if let Some(why) = self.nodes.foreign_because() {
                attempts.last = why.into();
                return None;
            }
            if let Some(why) = self.nodes.unused_because() {
                attempts.last = why.into();
            }
            Box::pin(timeout_at(attempts.deadline, connected)).await.ok()?;
        }
    }

    /// The position in the rotation over the nodes.
    fn turn(&self) -> usize {
        if self.in_flight() > LOW_LOAD_CALLS {
            return self.turn.fetch_add(1, Ordering::Relaxed) / BATCH_CALLS;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        (now.as_millis() / TIME_SLICE.as_millis()) as usize
    }

    fn choose(
        &self,
        now: Instant,
        turn: usize,
        preferred: Option<usize>,
        attempts: &Attempts,
    ) -> Option<(usize, Arc<Node>)> {
        let all = self.nodes.all();
        let chosen = match self.options.only_node {
            Some(only) => all.get(only).and_then(|node| node.pipeline()).map(|_| only),
            None => {
                let Attempts { just_failed, silent, .. } = attempts;
                choose(all.iter().map(|node| &**node), now, turn, preferred, *just_failed, silent)
            }
        };
        chosen.and_then(|index| Some((index, Arc::clone(all.get(index)?))))
    }

    async fn attempt(
        &self,
        node: &Node,
        now: Instant,
        body: Bytes,
        attempts: &mut Attempts,
        late: &Late,
    ) -> Outcome {
        let Some(pipeline) = node.pipeline() else { return Err(Failed::NotSent) };
        let body = match attempts.kind {
            Kind::Command => call::Body::Command(body),
            Kind::Query => call::Body::Query(body),
        };
        // Only timeouts suggest that nodes need longer; rejections and broken streams do not.
        let doublings = attempts.silent.len().saturating_sub(1).min(10);
        let timeout = self.options.attempt_timeout.saturating_mul(1 << doublings);
        let until = match self.options.only_node {
            Some(_) => attempts.deadline,
            None => attempts.deadline.min(now + timeout),
        };
        let record = |call: &Call| {
            if recorder::is_on()
                && let Some(label) = database_label(self.database, call)
            {
                recorder::sent(call.id, Some(To::Process(node.name.clone())), label);
            }
        };
        let call = Call { id: 0, body: Some(body), routine: attempts.is_routine };
        let mut sent = Arc::clone(&pipeline).send(call, until, record).await?;
        // Most calls end here, without touching the detector.
        let overdue = now + detector::probe_interval(self.options.attempt_timeout);
        if let Ok(outcome) = timeout_at(until.min(overdue), &mut sent).await {
            return outcome;
        }
        let hedge = tokio::select! {
            biased;
            outcome = &mut sent => return outcome,
            hedge = Box::pin(timeout_at(until, self.until_hedge(&pipeline, &attempts.silent))) => hedge,
        };
        if hedge.is_ok() {
            attempts.hedged_until = Some(until);
        }
        late.add(sent);
        Err(Failed::OutcomeUnknown(format!("{} did not answer in time", node.name)))
    }

    /// Waits until a stream is silent and another node is worth asking. Once a majority does not respond, none
    /// is: the group can't serve, and duplicates would only add load.
    async fn until_hedge(&self, pipeline: &Pipeline, unanswered: &[usize]) {
        if self.options.only_node.is_some() {
            return std::future::pending().await;
        }
        loop {
            pipeline.liveness.until_silent().await;
            let (all, now) = (self.nodes.all(), Instant::now());
            let members = all.iter().filter(|node| !node.is_removed()).count();
            let responsive = all.iter().filter(|node| node.health(now) > Health::Silent).count();
            if 2 * responsive >= members && unanswered.len() < members / 2 {
                return;
            }
            sleep(detector::probe_interval(self.options.attempt_timeout)).await;
        }
    }

    pub async fn status(&self, index: usize, request: StatusRequest) -> Result<StatusReply, CallError> {
        let Some(node) = self.nodes.get(index) else {
            return Err(CallError::Unavailable(format!("the {} group has no node {index}", self.database)));
        };
        let channel =
            self.connector.channel(&node).map_err(|error| CallError::Unavailable(error.to_string()))?;
        let timeout = self.options.status_timeout * if request.checksum { 30 } else { 1 };
        let mut client = DatabaseClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX);
        match tokio::time::timeout(timeout, client.status(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(CallError::Unavailable(status.message().to_owned())),
            Err(_) => Err(CallError::Unavailable("no answer in time".into())),
        }
    }

    /// Starts the background tasks, once.
    pub fn start(&self) {
        self.started.get_or_init(|| {
            let stop = CancellationToken::new();
            let (connected, stop_streams) = (Arc::clone(&self.connected), stop.clone());
            let (connector, attempt_timeout) = (self.connector.clone(), self.options.attempt_timeout);
            let connect = move |node: Arc<Node>| {
                tokio::spawn(connection::maintain(
                    node,
                    connector.clone(),
                    attempt_timeout,
                    Arc::clone(&connected),
                    stop_streams.clone(),
                ));
            };
            let all = self.nodes.all();
            let selected = all
                .iter()
                .enumerate()
                .filter(|(index, _)| self.options.only_node.is_none_or(|only| only == *index));
            selected.for_each(|(_, node)| connect(Arc::clone(node)));
            let nodes = Arc::clone(&self.nodes);
            match self.commands {
                _ if self.options.only_node.is_some() => {}
                Commands::ToTheLeader => {
                    let leader = Arc::clone(&self.leader);
                    tokio::spawn(leader::watch(leader, nodes, self.connector.clone(), connect, stop.clone()));
                }
                Commands::ToAnyNode => {
                    tokio::spawn(address_book::watch(nodes, self.connector.clone(), connect, stop.clone()));
                }
            }
            stop.drop_guard()
        });
    }
}

#[cfg(test)]
mod hedging_tests;

#[cfg(test)]
mod tests {
    use agora_net::Dialer;
    use agora_proto::database::{Call, Failure, Reply, failure, reply};
    use agora_proto::v1::customer;
    use tokio::sync::mpsc::Receiver;

    use super::*;
    use crate::Database;
    use crate::schema::Customer;

    /// What a scripted node does with a call.
    enum Act {
        Fail(failure::Kind),
        BreakStream,
        Ignore,
        AnswerAfter(Duration),
    }

    /// Attaches an in-memory stream to a node.
    fn connect(node: &Node) -> (Arc<Pipeline>, Receiver<Call>) {
        let (pipeline, calls) = Pipeline::new();
        let pipeline = Arc::new(pipeline);
        node.connected(Arc::clone(&pipeline));
        (pipeline, calls)
    }

    /// A client of scripted nodes. The script gets the number of earlier calls to the node. Without sockets,
    /// only virtual time passes.
    fn client_of(nodes: usize, script: fn(usize) -> Act) -> Database<Customer> {
        let unreachable = |n| (format!("node-{n}"), HostPort::from(([127, 0, 0, 1], 1)));
        let database =
            Database::new((0..nodes).map(unreachable).collect(), Options::default(), Dialer::default());
        for node in database.group.nodes.all().iter() {
            let node = Arc::clone(node);
            let (mut pipeline, mut calls) = connect(&node);
            tokio::spawn(async move {
                let mut before = 0;
                while let Some(call) = calls.recv().await {
                    match script(before) {
                        Act::Fail(kind) => {
                            let detail = String::new();
                            let failure = Failure { kind: kind.into(), detail, retry_after_ms: 60_000 };
                            let body = Some(reply::Body::Failure(failure));
                            pipeline.complete(Reply { id: call.id, body });
                        }
                        Act::BreakStream => {
                            pipeline.close();
                            (pipeline, calls) = connect(&node);
                        }
                        Act::Ignore => {}
                        Act::AnswerAfter(time) => {
                            let pipeline = Arc::clone(&pipeline);
                            tokio::spawn(async move {
                                tokio::time::sleep(time).await;
                                let body = Some(reply::Body::Response(Bytes::new()));
                                pipeline.complete(Reply { id: call.id, body });
                            });
                        }
                    }
                    before += 1;
                }
            });
        }
        database
    }

    #[tokio::test(start_paused = true)]
    async fn overload_fails_a_call_without_backoff() {
        let database = client_of(2, |_| Act::Fail(failure::Kind::Overloaded));
        let began = Instant::now();
        let deadline = began + Duration::from_secs(200);
        for _ in 0..100 {
            let outcome = database.execute(&customer::Command::default(), deadline.into()).await;
            assert_eq!(outcome, Err(CallError::Overloaded { retry_after: Duration::from_secs(60) }));
            let outcome = database.query(&customer::Query::default(), deadline.into()).await;
            assert_eq!(outcome, Err(CallError::Overloaded { retry_after: Duration::from_secs(60) }));
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
        // Control: a backoff does advance the paused clock.
        let patient = database.patient();
        let outcome = patient.execute(&customer::Command::default(), deadline.into()).await;
        assert!(
            matches!(outcome, Err(CallError::Overloaded { .. })) && began.elapsed() > Duration::from_secs(30)
        );
    }

    /// With slow disks on all nodes, a retry takes as long as the first attempt.
    #[tokio::test(start_paused = true)]
    async fn a_late_response_completes_a_retried_call() {
        const SLOW: Duration = Duration::from_millis(2600);
        let database = client_of(3, |_| Act::AnswerAfter(SLOW));
        let began = Instant::now();
        let deadline = began + Duration::from_secs(3);
        let answered = database.execute(&customer::Command::default(), deadline.into()).await;
        assert_eq!((answered, began.elapsed()), (Ok(customer::Response::default()), SLOW));
    }

    #[tokio::test(start_paused = true)]
    async fn rejections_do_not_extend_the_attempt_timeout() {
        let database = client_of(1, |before| match before {
            0..4 => Act::Fail(failure::Kind::Unavailable),
            4 => Act::Ignore,
            _ => Act::AnswerAfter(Duration::ZERO),
        });
        let deadline = Instant::now() + Duration::from_secs(3);
        database.execute(&customer::Command::default(), deadline.into()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn two_silent_nodes_leave_time_for_a_third() {
        let database = client_of(3, |_| Act::Ignore);
        let (pipeline, mut calls) = connect(&database.group.nodes.all()[2]);
        tokio::spawn(async move {
            while let Some(call) = calls.recv().await {
                pipeline.complete(Reply { id: call.id, body: Some(reply::Body::Response(Bytes::new())) });
            }
        });
        let deadline = Instant::now() + Duration::from_secs(3);
        let answered = database.execute(&customer::Command::default(), deadline.into()).await;
        assert_eq!(answered, Ok(customer::Response::default()));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_possibly_applied_command_has_an_unknown_outcome() {
        let (command, query) = (customer::Command::default(), customer::Query::default());
        let soon = || std::time::Instant::from(Instant::now() + Duration::from_secs(5));

        let silent = client_of(1, |_| Act::Ignore);
        let unknown = silent.execute(&command, soon()).await;
        assert!(matches!(unknown, Err(CallError::OutcomeUnknown(_))), "{unknown:?}");
        let unavailable = silent.query(&query, soon()).await;
        assert!(
            matches!(unavailable, Err(CallError::Unavailable(_))),
            "a query changes nothing: {unavailable:?}"
        );

        let unable = client_of(1, |_| Act::Fail(failure::Kind::Unavailable));
        let unavailable = unable.execute(&command, soon()).await;
        assert!(
            matches!(unavailable, Err(CallError::Unavailable(_))),
            "every attempt was refused: {unavailable:?}"
        );

        // Later rejections do not resolve an unknown outcome.
        let lost_at_first = client_of(1, |before| match before {
            0 => Act::BreakStream,
            _ => Act::Fail(failure::Kind::Unavailable),
        });
        let unknown = lost_at_first.execute(&command, soon()).await;
        assert!(matches!(unknown, Err(CallError::OutcomeUnknown(_))), "{unknown:?}");
    }
}
