//! The one task that owns the protocol: feeds it what happened, and carries out what it says.
//!
//! Each turn takes all that waits: messages, reports from the disk, commands (as one request), queries (as one read). So under
//! load the cost of a turn, of a message and of an fsync is shared by many.

use std::collections::HashMap;
use std::time::Duration;

use agora_broadcast::{Input, Member, MemberId, Output, ProposalId, ReadId, Refused, Slot, Timing};
use agora_machine::Timestamp;
use agora_sabotage::Promise;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::applied::Applied;
use super::applier::Job;
use super::clock::Clock;
use super::direct::{Direct, Torn};
use super::event::Event;
use super::intake::{Commands, Queries};
use super::outbox::Outbox;
use super::pacer::Pacer;
use super::persist::{Persist, Unwritten, Wal};
use super::reader::ReadJob;
use super::status_report::StatusReport;
use super::waiting::{Waiting, answer_all};
use crate::handle::{Failure, Query};
use crate::peer::Pacing;

/// Messages taken in one turn, so that clients and the clock get theirs in between.
const EVENTS_AT_ONCE: usize = 512;
/// How often the timers are adjusted to the measured round-trip time.
const RETIME_EVERY: Duration = Duration::from_millis(100);

/// What the driver listens to, besides the log.
pub(super) struct Inputs {
    pub(super) events: mpsc::Receiver<Event>,
    pub(super) commands: Commands,
    pub(super) queries: Queries,
    pub(super) state_durable: watch::Receiver<Slot>,
}

/// Where the driver sends things.
pub(super) struct Outlets {
    pub(super) log: Wal,
    pub(super) applier: mpsc::Sender<Job>,
    pub(super) readers: mpsc::Sender<ReadJob>,
    /// In place of both, for what takes no time. None: a test looks at what they get.
    pub(super) direct: Option<Direct>,
    pub(super) outbox: Outbox,
    /// Whom to fetch a snapshot from, when one is needed.
    pub(super) snapshots: mpsc::Sender<MemberId>,
    pub(super) status: StatusReport,
}

/// The driver's state.
pub(super) struct Driver {
    member: Member,
    clock: Clock,
    applied: Applied,
    inputs: Inputs,
    outlets: Outlets,
    waiting: Waiting,
    reads: HashMap<ReadId, Vec<Query>>,
    unwritten: Unwritten,
    pacing: Pacing,
    retime_at: Instant,
    request_pacer: Pacer,
    read_pacer: Pacer,
    last_proposal: u64,
    last_read: u64,
    /// What the protocol said in this turn and is not carried out yet.
    outputs: Vec<Output>,
}

/// A thread that the driver needs has ended; it has told why.
struct Gone;

impl Driver {
    pub(super) fn new(
        member: Member,
        waiting: Waiting,
        clock: Clock,
        applied: Applied,
        inputs: Inputs,
        outlets: Outlets,
    ) -> Self {
        let (reads, outputs) = (HashMap::new(), Vec::new());
        Driver {
            pacing: outlets.outbox.links.timers().pacing(),
            retime_at: Instant::now(),
            request_pacer: Pacer::default(),
            read_pacer: Pacer::default(),
            member,
            clock,
            applied,
            inputs,
            outlets,
            waiting,
            reads,
            unwritten: Unwritten::default(),
            last_proposal: 0,
            last_read: 0,
            outputs,
        }
    }

    /// Runs until told to stop, or until a thread that it needs has ended.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        while let Some(Ok(first)) = stop.run_until_cancelled(self.next()).await {
            self.retime();
            self.turn(first);
            if self.carry_out().await.is_err() {
                break;
            }
            self.outlets.status.tell(&self.member, self.applied.slot(), self.outlets.outbox.dropped());
        }
        self.abandon();
    }

    fn retime(&mut self) {
        if Instant::now() >= self.retime_at {
            let timers = self.outlets.outbox.links.timers();
            self.member.set_timing(Timing::for_network(timers.rtt, timers.heartbeat, timers.failure_timeout));
            (self.pacing, self.retime_at) = (timers.pacing(), Instant::now() + RETIME_EVERY);
        }
    }

    /// Waits until there is something to do.
    async fn next(&mut self) -> Result<Option<Event>, Gone> {
        // Before the checks below, or a gap that ends in between would wake nobody.
        let paced = [self.request_pacer.due(), self.read_pacer.due()];
        let (may_propose, may_read) = (self.may_propose(), self.may_read());
        let due = self.member.next_wakeup().map(|due| self.clock.at(due));
        let due = paced.into_iter().chain([due, self.unwritten.until]).flatten().min();
        let due = async move {
            match due {
                Some(due) => tokio::time::sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        let Inputs { events, commands, queries, state_durable } = &mut self.inputs;
        tokio::select! {
            Some(event) = events.recv() => Ok(Some(event)),
            persisted = self.outlets.log.persisted.changed() => {
                // The turn looks for the news itself.
                self.outlets.log.persisted.mark_changed();
                persisted.map(|()| None).map_err(|_| Gone)
            }
            () = commands.wait(), if may_propose => Ok(None),
            () = queries.wait(), if may_read => Ok(None),
            durable = state_durable.changed() => {
                state_durable.mark_changed();
                durable.map(|()| None).map_err(|_| Gone)
            }
            () = due => Ok(None),
        }
    }

    fn may_propose(&self) -> bool {
        self.request_pacer.is_open(self.pacing, self.waiting.requests())
    }

    /// Reads must not fill the readers' queue: the driver must never wait for it, since readers wait for slots that the
    /// driver delivers.
    fn may_read(&self) -> bool {
        self.read_pacer.is_open(self.pacing, self.reads.len())
            && self.outlets.readers.capacity() > Pacing::WINDOW_MAX
    }

    /// Tells the protocol all that happened.
    fn turn(&mut self, first: Option<Event>) {
        if let Some(event) = first {
            self.take(event);
        }
        for _ in 0..EVENTS_AT_ONCE {
            let Ok(event) = self.inputs.events.try_recv() else { break };
            self.take(event);
        }
        if self.outlets.log.persisted.has_changed().unwrap_or(false) {
            let upto = *self.outlets.log.persisted.borrow_and_update();
            self.step(Input::Persisted { upto });
        }
        if self.inputs.state_durable.has_changed().unwrap_or(false) {
            let slot = *self.inputs.state_durable.borrow_and_update();
            self.step(Input::StateDurable { slot });
        }
        self.propose();
        self.read();
        if self.member.next_wakeup().is_some_and(|due| due <= self.clock.now().monotonic) {
            self.step(Input::Tick);
        }
    }

    fn step(&mut self, input: Input) {
        if let Some(direct) = &self.outlets.direct {
            self.member.set_time_base(direct.replica.clock().time_base());
        }
        self.member.step(self.clock.now(), input, &mut self.outputs);
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Received { from, message } => self.step(Input::Receive { from, message }),
            Event::PeerLost(peer) => self.step(Input::PeerLost { peer }),
            Event::SnapshotInstalled { from, epoch, base } => {
                if let Some(local_seq) = base.sequenced.get(&self.waiting.sender()) {
                    self.waiting.covered(*local_seq);
                }
                self.step(Input::SnapshotInstalled { from, epoch, base });
            }
            Event::GivesSnapshot { to, slot } => self.step(Input::GivesSnapshot { to, slot }),
            Event::BaseAt { to, slot, answer } => {
                let base = self.member.base_at(slot);
                if base.is_some() {
                    self.step(Input::GivesSnapshot { to, slot });
                }
                // The asker may have given up.
                let _ = answer.send(base);
            }
        }
    }

    /// Makes one request of all commands that wait, unless enough requests are under way.
    fn propose(&mut self) {
        if !self.may_propose() {
            // Those under way may take as long as the network or the disk does: nobody is to wait behind them.
            if self.member.is_cut_off() {
                answer_all(self.inputs.commands.take().1, &failure(Refused::Unavailable));
            } else if self.waiting.stands_still() {
                let why = "this node is stalled on earlier requests";
                answer_all(self.inputs.commands.take().1, &Failure::Unavailable(why.into()));
            }
            return;
        }
        let (commands, answers) = self.inputs.commands.take();
        if commands.is_empty() {
            return;
        }
        self.request_pacer.started(self.pacing.gap);
        self.last_proposal += 1;
        let proposal = ProposalId(self.last_proposal);
        self.waiting.propose(proposal, answers);
        self.step(Input::Propose { proposal, commands });
    }

    /// Makes one read of all queries that wait, unless enough reads are under way.
    fn read(&mut self) {
        if !self.may_read() {
            return;
        }
        let queries = self.inputs.queries.take();
        if queries.is_empty() {
            return;
        }
        self.read_pacer.started(self.pacing.gap);
        self.last_read += 1;
        let read = ReadId(self.last_read);
        self.reads.insert(read, queries);
        if agora_sabotage::breaks(Promise::FreshCustomerReads) {
            // From the state as it is. That the readers are gone is noticed elsewhere.
            let _ = self.answer_queries(read, Slot(0));
            return;
        }
        self.step(Input::Read { read });
    }

    /// Does what the protocol said, in its order.
    async fn carry_out(&mut self) -> Result<(), Gone> {
        let mut outputs = std::mem::take(&mut self.outputs);
        for output in outputs.drain(..) {
            match output {
                Output::Send { to, message } => self.outlets.outbox.send(to, &message),
                Output::SendAll { message, first } => self.outlets.outbox.send_all(&message, first),
                Output::Persist { id, writes, patience } => {
                    self.unwritten.add(Persist { id, writes }, patience, Instant::now());
                    self.write(true).await;
                }
                Output::Deliver(delivery) => {
                    let answers = self.waiting.delivered(&delivery);
                    let left = match &self.outlets.direct {
                        Some(direct) => direct.apply(delivery, answers).map_err(|Torn| Gone)?,
                        None => Some((delivery, answers)),
                    };
                    if let Some((delivery, answers)) = left {
                        self.outlets
                            .applier
                            .send(Job::Apply { delivery, answers })
                            .await
                            .map_err(|_| Gone)?;
                    }
                }
                Output::Proposed { proposal, request } => self.waiting.proposed(proposal, request),
                Output::ProposalRefused { proposal, why } => self.waiting.refused(proposal, &failure(why)),
                Output::ReadReady { read, slot } => self.answer_queries(read, slot)?,
                Output::ReadRefused { read, why } => {
                    let queries = self.reads.remove(&read).unwrap_or_default();
                    answer_all(queries.into_iter().map(|query| query.answer).collect(), &failure(why));
                }
                Output::Incarnation(incarnation) => {
                    tracing::info!(incarnation = incarnation.0, "this node joined its group as a voter");
                    self.waiting.begin(incarnation);
                }
                // It is said again until it is done: while one is fetched the channel is full.
                Output::NeedSnapshot { from } => drop(self.outlets.snapshots.try_send(from)),
            }
        }
        self.outputs = outputs;
        self.write(self.unwritten.until.is_none() || !self.member.is_read_from()).await;
        Ok(())
    }

    /// Has the log written with what need not, or may not, wait for more.
    async fn write(&mut self, may_wait: bool) {
        if let Some(persist) = self.unwritten.take_if(Instant::now(), may_wait) {
            self.outlets.log.submit(persist).await;
        }
    }

    fn answer_queries(&mut self, read: ReadId, slot: Slot) -> Result<(), Gone> {
        let queries = self.reads.remove(&read).unwrap_or_default();
        let now = Timestamp(self.member.log_time_ms());
        let job = ReadJob { slot, now, queries };
        let left = match &self.outlets.direct {
            Some(direct) => direct.answer(job).map_err(|Torn| Gone)?,
            None => Some(job),
        };
        let Some(job) = left else { return Ok(()) };
        match self.outlets.readers.try_send(job) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Full(job)) => {
                let answers = job.queries.into_iter().map(|query| query.answer).collect();
                answer_all(answers, &failure(Refused::Overloaded));
                Ok(())
            }
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Gone),
        }
    }

    /// Tells everyone who waits that nothing will come.
    fn abandon(mut self) {
        let stopping = Failure::Unavailable("this node is stopping".into());
        answer_all(self.inputs.commands.close(), &stopping);
        answer_all(self.inputs.queries.close(), &stopping);
        for queries in self.reads.into_values() {
            answer_all(queries.into_iter().map(|query| query.answer).collect(), &stopping);
        }
        self.waiting.abandon();
    }
}

fn failure(why: Refused) -> Failure {
    match why {
        Refused::Overloaded => Failure::overloaded(),
        Refused::NotARequest => Failure::Malformed("the command is too large to be replicated".into()),
        Refused::Unavailable => Failure::Unavailable("this node can't reach a majority of its group".into()),
    }
}

#[cfg(test)]
#[path = "driver_tests.rs"]
mod tests;
