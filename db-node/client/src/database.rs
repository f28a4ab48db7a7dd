//! The face of a group for its callers: execute, query, status.

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use agora_net::Dialer;
use agora_proto::SessionPool;
use agora_proto::common::Code;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::{StatusReply, StatusRequest, call};
use agora_proto::limits::COMMAND_BYTES;
use agora_proto::system::Header;
use agora_telemetry::Span;
use bytes::Bytes;
use prost::Message;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::attempts::{Attempts, Elsewhere, Kind, Late, OnOverload};
use crate::detector;
use crate::error::CallError;
use crate::keeper::{self, Connector};
use crate::leader::{self, Leader};
use crate::moved;
use crate::node::{Health, Node};
use crate::nodes::Nodes;
use crate::options::Options;
use crate::pipeline::{Failed, Outcome, Pipeline};
use crate::routing::choose;
use crate::schema::{self, Commands, Schema};

/// How long callers are asked to stay away when this client has too much under way.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// So many calls in a row go to one node before the next one has its turn. Calls that are made at the same time then travel
/// together, and what they cost on the way (messages, slots, confirmations, wake-ups) is shared among them.
const IN_A_ROW: usize = 64;

/// With no more calls under way than this the nodes do not share the work, but take turns: one has all of it for a while. Which one
/// the clock tells, so that all clients ask the same, and what their calls cost on the way is shared among them, too. Where
/// clocks differ, less is shared, and nothing else.
const FEW: usize = 64;
const TURN: Duration = Duration::from_millis(200);

/// So many queries the leader of a group that has one answers alone: others would have to ask it first.
const LEADERS_SHARE: usize = 32;

/// A database group. Cheap to clone; the connections close when the last clone is gone.
///
/// It connects at the first call, on the runtime of that call, unless it is [told to](Database::start) before. It must not outlive
/// that runtime.
///
/// When the nodes have too much under way, a call fails at once, so that whoever waits for it can be told to come back. A
/// caller that has begun something, and would have to leave it half done, uses a [`patient`](Database::patient) one.
pub struct Database<S> {
    group: Arc<Group>,
    on_overload: OnOverload,
    schema: PhantomData<fn() -> S>,
}

impl<S> Clone for Database<S> {
    fn clone(&self) -> Self {
        Database { group: Arc::clone(&self.group), on_overload: self.on_overload, schema: PhantomData }
    }
}

impl<S: Schema> Database<S> {
    /// A client of these nodes, by name and address. Never fails: nodes that are down are tried until they are up. Of the
    /// product group it learns who was added and who was removed, and of the customer group who has moved, unless it is to ask one
    /// node only.
    pub fn connect(nodes: Vec<(String, SocketAddr)>, options: Options) -> Self {
        Self::connect_with(nodes, options, Dialer::default())
    }

    /// [`Database::connect`] through a dialer, for TLS.
    pub fn connect_with(nodes: Vec<(String, SocketAddr)>, options: Options, dialer: Dialer) -> Self {
        let nodes =
            nodes.into_iter().map(|(name, address)| Arc::new(Node::new(name, address))).collect::<Vec<_>>();
        let group = Group {
            database: S::DATABASE,
            commands: S::COMMANDS,
            is_remembered: schema::is_remembered::<S>,
            nodes: Arc::new(Nodes::new(nodes, options.moves.clone())),
            calls: Semaphore::new(options.calls_max.min(Semaphore::MAX_PERMITS)),
            connector: Connector { dialer, timeout: options.connect_timeout },
            options,
            leader: Arc::new(Leader::unknown()),
            turn: AtomicUsize::new(rand::random_range(0..1024 * IN_A_ROW)),
            came_up: Arc::new(Notify::new()),
            sessions: SessionPool::shared(),
            started: OnceLock::new(),
        };
        Database { group: Arc::new(group), on_overload: OnOverload::Tell, schema: PhantomData }
    }

    /// Connects now, on this runtime, so that calls can come from others.
    pub fn start(&self) {
        self.group.start();
    }

    /// The same group over the same connections, for calls that wait until their deadline for an overloaded database to have
    /// room again, with growing pauses.
    #[must_use]
    pub fn patient(&self) -> Self {
        Database { on_overload: OnOverload::WaitOut, ..self.clone() }
    }

    /// Changes the state, and returns the database's response. Repeats the command at other nodes until the deadline; its
    /// idempotency key makes that safe.
    ///
    /// # Errors
    /// See [`CallError`]. Only `OutcomeUnknown` leaves open whether the command took effect.
    pub async fn execute(
        &self,
        command: &S::Command,
        deadline: std::time::Instant,
    ) -> Result<S::Response, CallError> {
        self.execute_with(command, Header::default(), deadline).await
    }

    /// Executes a command whose idempotency key nobody will use again. It runs in one of this client's
    /// sessions, so the database frees its record with a later call instead of keeping it for a day.
    ///
    /// # Errors
    /// Those of [`Database::execute`], but an unknown outcome must not be retried.
    pub async fn execute_once(
        &self,
        command: &S::Command,
        owner: u64,
        deadline: std::time::Instant,
    ) -> Result<S::Response, CallError> {
        let call = self.group.sessions.begin();
        let response =
            self.execute_with(command, Header { owner, sequence: Some(call.sequence()) }, deadline).await;
        call.acknowledge();
        let response = response?;
        if S::refusal(&response).is_some_and(|refusal| refusal.code() == Code::IdempotencyKeyExpired) {
            // This machine's clock is far off, and no attempt was applied. A plain key needs no clock.
            return Box::pin(self.execute_with(command, Header { owner, sequence: None }, deadline)).await;
        }
        Ok(response)
    }

    /// [`Database::execute`] on behalf of an owner, and perhaps in that owner's client session.
    ///
    /// # Errors
    /// Those of [`Database::execute`].
    pub async fn execute_with(
        &self,
        command: &S::Command,
        header: Header,
        deadline: std::time::Instant,
    ) -> Result<S::Response, CallError> {
        let body = [command.encode_to_vec(), header.encode_to_vec()].concat();
        let mut attempts = Attempts::new(Kind::Command, self.on_overload, deadline.into());
        let response = self.group.call(body.into(), &mut attempts).await?;
        S::Response::decode(response)
            .map_err(|error| CallError::OutcomeUnknown(format!("the node's response can't be read: {error}")))
    }

    /// Asks the database, linearizably. Repeats the query at other nodes until the deadline.
    ///
    /// # Errors
    /// See [`CallError`]; never `OutcomeUnknown`.
    pub async fn query(
        &self,
        query: &S::Query,
        deadline: std::time::Instant,
    ) -> Result<S::Response, CallError> {
        self.query_as(query, deadline).await
    }

    /// The same for who needs only some fields of the response, which are those of `R`.
    ///
    /// # Errors
    /// Those of [`Database::query`].
    pub async fn query_as<R: Message + Default>(
        &self,
        query: &S::Query,
        deadline: std::time::Instant,
    ) -> Result<R, CallError> {
        let mut attempts = Attempts::new(Kind::Query, self.on_overload, deadline.into());
        let response = self.group.call(query.encode_to_vec().into(), &mut attempts).await?;
        R::decode(response)
            .map_err(|error| CallError::Unavailable(format!("the node's response can't be read: {error}")))
    }

    /// What one node, by its index, says of itself; with the checksum of its whole state, if asked for. Indexes are those of the
    /// nodes that this client was made with, and the next ones, or those of removed nodes, for nodes that were added.
    ///
    /// # Errors
    /// `Unavailable`: there is no such node, or it did not answer in time.
    pub async fn status(&self, node: usize, checksum: bool) -> Result<StatusReply, CallError> {
        self.group.status(node, StatusRequest { checksum, checksum_at: 0 }).await
    }

    /// The leader's index, if the group has one and it is known just now. A hint.
    pub fn leader(&self) -> Option<usize> {
        self.group.leader.index()
    }
}

struct Group {
    database: &'static str,
    commands: Commands,
    is_remembered: fn(&Bytes) -> bool,
    nodes: Arc<Nodes>,
    options: Options,
    connector: Connector,
    /// A permit for each call under way.
    calls: Semaphore,
    leader: Arc<Leader>,
    /// Counts calls, so that nodes share them when there are many.
    turn: AtomicUsize,
    came_up: Arc<Notify>,
    sessions: SessionPool,
    /// Ends the background tasks when the last clone is gone; set with the first call.
    started: OnceLock<DropGuard>,
}

impl Group {
    /// What is seldom waited for on the way is in boxes: thousands of calls are under way, each as large as the largest of its waits.
    async fn call(&self, body: Bytes, attempts: &mut Attempts) -> Result<Bytes, CallError> {
        if body.len() > COMMAND_BYTES {
            return Err(CallError::Malformed(format!(
                "{} bytes, but {COMMAND_BYTES} are the most",
                body.len()
            )));
        }
        let _permit = self.place(attempts).await?;
        self.start();
        let (late, kind) = (Late::default(), attempts.kind);
        let span = Span::client(|| format!("{} {kind:?}", self.database));
        let body = match span.traceparent() {
            Some(parent) => agora_proto::traceparent::prepend(parent, &body),
            None => body,
        };
        let counts = |response: &Bytes| kind == Kind::Query || (self.is_remembered)(response);
        tokio::select! {
            biased;
            response = late.response(counts) => Ok(response),
            outcome = self.try_nodes(body, attempts, &late) => outcome.inspect_err(|error| span.fail(error)),
        }
    }

    /// Asks one node after the other.
    async fn try_nodes(&self, body: Bytes, attempts: &mut Attempts, late: &Late) -> Result<Bytes, CallError> {
        loop {
            let Some((index, node, began)) = self.node_for(attempts).await else {
                return Err(attempts.give_up());
            };
            match self.attempt(&node, began, body.clone(), attempts, late).await {
                Ok(response) => {
                    node.answered();
                    // A response that is not remembered tells nothing of an earlier attempt, which may have taken effect.
                    if attempts.is_in_doubt() && !(self.is_remembered)(&response) {
                        Box::pin(late.settle(attempts)).await;
                        if attempts.is_in_doubt() {
                            return Err(attempts.give_up());
                        }
                    }
                    return Ok(response);
                }
                Err(Failed::Malformed(why)) => return Err(CallError::Malformed(why)),
                Err(Failed::Overloaded(retry_after)) => {
                    let elsewhere = self.elsewhere(index, attempts);
                    if let Err(error) = Box::pin(attempts.overloaded(index, retry_after, elsewhere)).await {
                        Box::pin(late.settle(attempts)).await;
                        return Err(error);
                    }
                }
                Err(failed) => {
                    node.failed(began, Instant::now());
                    self.leader.doubt(index);
                    Box::pin(attempts.failed(index, &node, failed, self.nodes.all().len())).await;
                }
            }
        }
    }

    /// A place among the calls under way.
    async fn place(&self, attempts: &Attempts) -> Result<SemaphorePermit<'_>, CallError> {
        let mut place = self.calls.try_acquire().ok();
        if place.is_none() && attempts.on_overload == OnOverload::WaitOut {
            place =
                Box::pin(timeout_at(attempts.deadline, self.calls.acquire())).await.ok().and_then(Result::ok);
        }
        place.ok_or(CallError::Overloaded { retry_after: RETRY_AFTER })
    }

    fn under_way(&self) -> usize {
        self.options.calls_max.saturating_sub(self.calls.available_permits())
    }

    /// Whether it makes sense to ask another node at once when this one has no room.
    fn elsewhere(&self, index: usize, attempts: &Attempts) -> Elsewhere {
        let bound = self.options.only_node.is_some()
            || attempts.kind == Kind::Command && self.commands == Commands::ToTheLeader;
        let now = Instant::now();
        let is_well = |(other, node): (usize, &Arc<Node>)| other != index && node.health(now) == Health::Good;
        if !bound && self.nodes.all().iter().enumerate().any(is_well) {
            Elsewhere::Somebody
        } else {
            Elsewhere::Nobody
        }
    }

    /// The node to ask next, and what time it is; waits for one to be connected if none is. None: the deadline has passed.
    async fn node_for(&self, attempts: &Attempts) -> Option<(usize, Arc<Node>, Instant)> {
        let preferred = match (attempts.kind, self.commands) {
            (Kind::Command, Commands::ToTheLeader) => self.leader.index(),
            (Kind::Query, Commands::ToTheLeader) if self.under_way() <= LEADERS_SHARE => self.leader.index(),
            _ => None,
        };
        let turn = self.turn();
        loop {
            // Listen first and look then, or a node that comes up in between would be missed.
            let came_up = self.came_up.notified();
            let now = Instant::now();
            if now >= attempts.deadline {
                return None;
            }
            if let Some((index, node)) = self.choose(now, turn, preferred, attempts) {
                return Some((index, node, now));
            }
            Box::pin(timeout_at(attempts.deadline, came_up)).await.ok()?;
        }
    }

    /// Whose turn it is.
    fn turn(&self) -> usize {
        if self.under_way() > FEW {
            return self.turn.fetch_add(1, Ordering::Relaxed) / IN_A_ROW;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        (now.as_millis() / TURN.as_millis()) as usize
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
        // Those that were refused or broke off are no sign that nodes need more time.
        let doublings = attempts.silent.len().saturating_sub(1).min(10);
        let patience = self.options.attempt_timeout.saturating_mul(1 << doublings);
        let until = match self.options.only_node {
            Some(_) => attempts.deadline,
            None => attempts.deadline.min(now + patience),
        };
        let mut sent = Arc::clone(&pipeline).send(body, until).await?;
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
            let members = all.iter().filter(|node| !node.was_let_go()).count();
            let responsive = all.iter().filter(|node| node.health(now) > Health::Silent).count();
            if 2 * responsive >= members && unanswered.len() < members / 2 {
                return;
            }
            sleep(detector::probe_interval(self.options.attempt_timeout)).await;
        }
    }

    async fn status(&self, index: usize, request: StatusRequest) -> Result<StatusReply, CallError> {
        let Some(node) = self.nodes.get(index) else {
            return Err(CallError::Unavailable(format!("the {} group has no node {index}", self.database)));
        };
        let channel = node.channel(&self.connector).map_err(CallError::Unavailable)?;
        let patience = self.options.status_timeout * if request.checksum { 30 } else { 1 };
        let mut client = DatabaseClient::new(channel);
        match tokio::time::timeout(patience, client.status(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(CallError::Unavailable(status.message().to_owned())),
            Err(_) => Err(CallError::Unavailable("no answer in time".into())),
        }
    }

    /// Starts the background tasks, once.
    fn start(&self) {
        self.started.get_or_init(|| {
            let stop = CancellationToken::new();
            let (came_up, kept_until) = (Arc::clone(&self.came_up), stop.clone());
            let (connector, attempt_timeout) = (self.connector.clone(), self.options.attempt_timeout);
            let keep = move |node: Arc<Node>| {
                tokio::spawn(keeper::keep(
                    node,
                    connector.clone(),
                    attempt_timeout,
                    Arc::clone(&came_up),
                    kept_until.clone(),
                ));
            };
            let all = self.nodes.all();
            let asked = all
                .iter()
                .enumerate()
                .filter(|(index, _)| self.options.only_node.is_none_or(|only| only == *index));
            asked.for_each(|(_, node)| keep(Arc::clone(node)));
            let nodes = Arc::clone(&self.nodes);
            match self.commands {
                _ if self.options.only_node.is_some() => {}
                Commands::ToTheLeader => {
                    let leader = Arc::clone(&self.leader);
                    tokio::spawn(leader::watch(leader, nodes, self.connector.clone(), keep, stop.clone()));
                }
                Commands::ToAnyNode => {
                    tokio::spawn(moved::watch(nodes, self.connector.clone(), keep, stop.clone()));
                }
            }
            stop.drop_guard()
        });
    }
}

#[cfg(test)]
mod silence_tests;

#[cfg(test)]
mod tests {
    use agora_proto::customer;
    use agora_proto::database::{Call, Failure, Reply, failure, reply};
    use tokio::sync::mpsc::Receiver;

    use super::*;
    use crate::schema::Customer;

    /// What a scripted node does with a call.
    enum Act {
        Fail(failure::Kind),
        BreakTheStream,
        SaySilent,
        AnswerAfter(Duration),
    }

    /// Has a node that is nowhere reached all the same.
    fn connect(node: &Node) -> (Arc<Pipeline>, Receiver<Call>) {
        let (pipeline, calls) = Pipeline::new();
        let pipeline = Arc::new(pipeline);
        node.connected(Arc::clone(&pipeline));
        (pipeline, calls)
    }

    /// A client of so many nodes that act by a script, which is told how many calls a node had before. There are no connections,
    /// so that time passes on the test's clock only.
    fn client_of(nodes: usize, script: fn(usize) -> Act) -> Database<Customer> {
        let nowhere = |n| (format!("node-{n}"), SocketAddr::from(([127, 0, 0, 1], 1)));
        let database = Database::connect((0..nodes).map(nowhere).collect(), Options::default());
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
                        Act::BreakTheStream => {
                            pipeline.close();
                            (pipeline, calls) = connect(&node);
                        }
                        Act::SaySilent => {}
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
    async fn no_time_passes_between_a_nodes_overload_and_the_callers_being_told() {
        let database = client_of(2, |_| Act::Fail(failure::Kind::Overloaded));
        let began = Instant::now();
        let deadline = began + Duration::from_secs(200);
        for _ in 0..100 {
            let told = database.execute(&customer::Command::default(), deadline.into()).await;
            assert_eq!(told, Err(CallError::Overloaded { retry_after: Duration::from_secs(60) }));
            let told = database.query(&customer::Query::default(), deadline.into()).await;
            assert_eq!(told, Err(CallError::Overloaded { retry_after: Duration::from_secs(60) }));
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
        // The clock is not one that stands still anyway.
        let patient = database.patient();
        let told = patient.execute(&customer::Command::default(), deadline.into()).await;
        assert!(
            matches!(told, Err(CallError::Overloaded { .. })) && began.elapsed() > Duration::from_secs(30)
        );
    }

    /// With slow disks all nodes take long, and a repeat as long as the first attempt.
    #[tokio::test(start_paused = true)]
    async fn an_answer_counts_although_another_node_was_asked_meanwhile() {
        const SLOW: Duration = Duration::from_millis(2600);
        let database = client_of(3, |_| Act::AnswerAfter(SLOW));
        let began = Instant::now();
        let deadline = began + Duration::from_secs(3);
        let answered = database.execute(&customer::Command::default(), deadline.into()).await;
        assert_eq!((answered, began.elapsed()), (Ok(customer::Response::default()), SLOW));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_node_gets_no_more_time_because_others_have_refused() {
        let database = client_of(1, |before| match before {
            0..4 => Act::Fail(failure::Kind::Unavailable),
            4 => Act::SaySilent,
            _ => Act::AnswerAfter(Duration::ZERO),
        });
        let deadline = Instant::now() + Duration::from_secs(3);
        database.execute(&customer::Command::default(), deadline.into()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn two_silent_nodes_leave_time_for_a_third() {
        let database = client_of(3, |_| Act::SaySilent);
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
    async fn what_may_have_happened_is_told_apart_from_what_did_not() {
        let (command, query) = (customer::Command::default(), customer::Query::default());
        let soon = || std::time::Instant::from(Instant::now() + Duration::from_secs(5));

        let silent = client_of(1, |_| Act::SaySilent);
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

        // Once it may have happened, later refusals do not make it undone.
        let lost_at_first = client_of(1, |before| match before {
            0 => Act::BreakTheStream,
            _ => Act::Fail(failure::Kind::Unavailable),
        });
        let unknown = lost_at_first.execute(&command, soon()).await;
        assert!(matches!(unknown, Err(CallError::OutcomeUnknown(_))), "{unknown:?}");
    }
}
