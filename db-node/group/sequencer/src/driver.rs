//! The event loop that owns the protocol: it feeds in the inputs and executes the outputs.
//!
//! Each iteration drains the queued messages, disk completions, commands (as one request) and queries (as one
//! read). Under load, this amortizes the cost of iterations, messages and fsyncs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use agora_broadcast::{Input, Member, MemberId, Now, Output, ProposalId, ReadId, Refused, Slot, Timing};
use agora_group_replica::handle::{Failure, Query};
use agora_group_replica::log_clock::TimeBase;
use agora_group_replica::membership::REMOVED;
use agora_group_replica::pacer::{Pacer, until};
use agora_group_replica::peer::{Pacing, Timers};
use agora_group_replica::retention::{Retention, needed_after};
use agora_group_replica::runtime::wall_clock_ms;
use agora_machine::Timestamp;
use agora_sabotage::Guarantee;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::applied::Applied;
use crate::applier::{BACKLOG_BYTES, Job, backlog_bytes};
use crate::event::Event;
use crate::inline::{Inline, Poisoned};
use crate::intake::{Commands, Queries};
use crate::membership::Tracker;
use crate::outbox::Outbox;
use crate::pending::{Pending, fail_all};
use crate::persist::{Persist, Wal, WriteBuffer};
use crate::reader::ReadJob;
use crate::status_report::StatusReport;
use crate::{describe, lineage};

/// Keeps peers from starving clients and timers.
const EVENTS_PER_ITERATION: usize = 512;
/// How often the timers are adjusted to the measured round-trip time, and the log's retention to the peers.
const RETIME_EVERY: Duration = Duration::from_millis(100);

/// How long a handshake that reveals a group defers a bootstrap. Keepalives and redials renew it well before.
const GROUP_EVIDENCE: Duration = Duration::from_secs(2);

pub(crate) struct Inputs {
    pub(crate) events: mpsc::Receiver<Event>,
    pub(crate) commands: Commands,
    pub(crate) queries: Queries,
    pub(crate) state_durable: watch::Receiver<Slot>,
    pub(crate) retention: Retention,
}

pub(crate) struct Sinks {
    pub(crate) log: Wal,
    pub(crate) applier: mpsc::Sender<Job>,
    pub(crate) readers: mpsc::Sender<ReadJob>,
    /// Bypasses `applier` and `readers` for small jobs. `None` in tests.
    pub(crate) inline: Option<Inline>,
    pub(crate) outbox: Outbox,
    /// The donor from which to fetch a snapshot.
    pub(crate) snapshots: mpsc::Sender<MemberId>,
    pub(crate) status: StatusReport,
    pub(crate) tracker: Tracker,
}

pub(crate) struct Driver {
    member: Member,
    clock: Clock,
    applied: Applied,
    inputs: Inputs,
    sinks: Sinks,
    pending: Pending,
    /// The free bytes of the applier's backlog.
    backlog: Arc<Semaphore>,
    reads: HashMap<ReadId, Vec<Query>>,
    write_buffer: WriteBuffer,
    timers: Timers,
    retime_at: Instant,
    request_pacer: Pacer,
    read_pacer: Pacer,
    last_proposal: u64,
    last_read: u64,
    is_removed: bool,
    /// This iteration's outputs that have not been executed yet.
    outputs: Vec<Output>,
}

/// A worker thread has exited. It raises the fatal error itself.
struct WorkerExited;

impl Driver {
    pub(crate) fn new(
        member: Member,
        pending: Pending,
        clock: Clock,
        applied: Applied,
        inputs: Inputs,
        sinks: Sinks,
    ) -> Self {
        let (reads, outputs) = (HashMap::new(), Vec::new());
        Driver {
            timers: sinks.outbox.links.timers(),
            retime_at: Instant::now(),
            request_pacer: Pacer::default(),
            read_pacer: Pacer::default(),
            member,
            clock,
            applied,
            inputs,
            sinks,
            pending,
            backlog: Arc::new(Semaphore::new(BACKLOG_BYTES as usize)),
            reads,
            write_buffer: WriteBuffer::default(),
            last_proposal: 0,
            last_read: 0,
            is_removed: false,
            outputs,
        }
    }

    /// Runs until `stop` is cancelled or a worker thread exits.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        while let Some(Ok(first)) = stop.run_until_cancelled(self.next()).await {
            self.retime();
            self.feed_inputs(first);
            self.follow_members().await;
            if self.execute_outputs().await.is_err() {
                break;
            }
            if self.is_removed {
                // No further slot will arrive.
                self.pending.abandon(REMOVED);
            }
            if self.pending.is_rolled_back() {
                self.sinks
                    .log
                    .trail
                    .leave("its group has committed a request of it that it does not remember");
            }
            self.pending.release_if_cut_off(self.member.is_cut_off(), self.timers.heartbeat);
            self.note_finished_batches();
            self.sinks.status.update(&self.member, self.applied.slot(), self.sinks.outbox.dropped());
        }
        self.abandon();
    }

    /// Runs before the outputs, so that a response never precedes the member list that its slot follows.
    async fn follow_members(&mut self) {
        let Some(update) = self.sinks.tracker.update(&self.member) else { return };
        self.sinks.outbox.members = update.members;
        self.is_removed = update.is_removed;
        if let Some(view) = update.to_store {
            self.sinks.log.store_view(view).await;
        }
    }

    /// A batch also ends if a snapshot covers it or it is abandoned, so this goes by what is left.
    fn note_finished_batches(&mut self) {
        let left = [self.pending.requests(), self.reads.len()];
        for (pacer, left) in [&mut self.request_pacer, &mut self.read_pacer].into_iter().zip(left) {
            (left..pacer.in_flight()).for_each(|_| pacer.finish(Instant::now()));
        }
    }

    fn retime(&mut self) {
        if Instant::now() >= self.retime_at {
            let timers = self.sinks.outbox.links.timers();
            self.member.set_timing(Timing::for_network(timers.rtt, timers.heartbeat, timers.failure_timeout));
            (self.timers, self.retime_at) = (timers, Instant::now() + RETIME_EVERY);
            self.retain_log();
        }
    }

    fn retain_log(&mut self) {
        let (retention, peers) = (&self.inputs.retention, self.sinks.outbox.links.heard());
        let needed = needed_after(&peers, self.member.purged().0).first().copied().map(Slot);
        self.member.keep_log_after(needed, usize::try_from(retention.budget_bytes()).unwrap_or(usize::MAX));
        if let Some(upto) = retention.purge_due(&peers, 0) {
            self.member.purge_log_upto(Slot(upto));
        }
    }

    /// Waits until there is something to do.
    async fn next(&mut self) -> Result<Option<Event>, WorkerExited> {
        let now = Instant::now();
        let request_due = self.request_due(now).filter(|_| self.inputs.commands.waiting() > 0);
        let read_due = self.read_due(now).filter(|_| self.inputs.queries.waiting() > 0);
        let due = self.member.next_wakeup().map(|due| self.clock.at(due));
        let due = [due, request_due, read_due, self.write_buffer.deadline].into_iter().flatten().min();
        let Inputs { events, commands, queries, state_durable, .. } = &mut self.inputs;
        tokio::select! {
            Some(event) = events.recv() => Ok(Some(event)),
            persisted = self.sinks.log.persisted.changed() => {
                // `feed_inputs` consumes the change.
                self.sinks.log.persisted.mark_changed();
                persisted.map(|()| None).map_err(|_| WorkerExited)
            }
            () = commands.arrival() => Ok(None),
            () = queries.arrival() => Ok(None),
            durable = state_durable.changed() => {
                state_durable.mark_changed();
                durable.map(|()| None).map_err(|_| WorkerExited)
            }
            () = until(due) => Ok(None),
        }
    }

    fn request_due(&mut self, now: Instant) -> Option<Instant> {
        self.request_pacer.due(now, self.timers, self.inputs.commands.waiting())
    }

    /// Keeps the readers' queue from filling. Blocking on it could deadlock, because readers wait for slots
    /// that the driver delivers.
    fn read_due(&mut self, now: Instant) -> Option<Instant> {
        let due = self.read_pacer.due(now, self.timers, self.inputs.queries.waiting());
        due.filter(|_| self.sinks.readers.capacity() > Pacing::WINDOW_MAX)
    }

    fn feed_inputs(&mut self, first: Option<Event>) {
        if let Some(event) = first {
            self.take(event);
        }
        for _ in 0..EVENTS_PER_ITERATION {
            let Ok(event) = self.inputs.events.try_recv() else { break };
            self.take(event);
        }
        if self.sinks.log.persisted.has_changed().unwrap_or(false) {
            let upto = *self.sinks.log.persisted.borrow_and_update();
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
        if let Some(inline) = &self.sinks.inline {
            self.member.set_time_base(time_base(inline.replica.clock().time_base()));
        }
        self.member.step(self.clock.now(), input, &mut self.outputs);
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Received { from, message } => self.step(Input::Receive { from, message }),
            Event::PeerLost(peer) => self.step(Input::PeerLost { peer }),
            Event::SnapshotInstalled { from, epoch, base } => {
                if let Some(local_seq) = base.sequenced.get(&self.pending.sender()) {
                    self.pending.covered(*local_seq);
                }
                self.step(Input::SnapshotInstalled { from, epoch, base });
            }
            Event::GivesSnapshot { to, slot } => self.step(Input::GivesSnapshot { to, slot }),
            Event::BaseAt { to, slot, answer } => {
                let base = self.member.base_at(slot);
                if base.is_some() {
                    self.step(Input::GivesSnapshot { to, slot });
                }
                // The donor may have given up.
                let _ = answer.send(base);
            }
            Event::Resize { request, answer } => {
                // The caller may have given up.
                let _ = answer.send(Tracker::request(&mut self.member, request));
                self.step(Input::Tick);
            }
            Event::ReadLog { from, count, answer } => {
                // The caller may have given up.
                let _ = answer.send(self.member.log_entries(from, count).map(describe::logged).collect());
            }
            Event::GroupExists { is_file_stale: true } => self.member.defer_bootstrap(Duration::MAX),
            Event::GroupExists { is_file_stale: false } => {
                self.member.defer_bootstrap(self.clock.now().monotonic + GROUP_EVIDENCE);
            }
        }
    }

    /// Proposes the queued commands as one request, if the window allows.
    fn propose(&mut self) {
        if self.is_removed {
            return fail_all(self.inputs.commands.take().1, &Failure::Unavailable(REMOVED.into()));
        }
        let now = Instant::now();
        if self.request_due(now).is_none_or(|due| due > now) {
            // Fail fast: the requests in flight may be stuck for as long as the network or disk is.
            if self.member.is_cut_off() {
                fail_all(self.inputs.commands.take().1, &failure(Refused::Unavailable));
            } else if self.pending.is_stalled() {
                let why = "this node is stalled on earlier requests";
                fail_all(self.inputs.commands.take().1, &Failure::Unavailable(why.into()));
            }
            return;
        }
        let (commands, responders) = self.inputs.commands.take();
        if commands.is_empty() {
            return;
        }
        self.request_pacer.start(now, commands.len());
        self.last_proposal += 1;
        let proposal = ProposalId(self.last_proposal);
        self.pending.propose(proposal, commands.clone(), responders);
        self.step(Input::Propose { proposal, commands });
    }

    /// Starts one read for the queued queries, if the window allows.
    fn read(&mut self) {
        let now = Instant::now();
        if self.read_due(now).is_none_or(|due| due > now) {
            return;
        }
        let queries = self.inputs.queries.take();
        if queries.is_empty() {
            return;
        }
        if self.is_removed {
            return fail_queries(queries, &Failure::Unavailable(REMOVED.into()));
        }
        self.read_pacer.start(now, queries.len());
        self.last_read += 1;
        let read = ReadId(self.last_read);
        self.reads.insert(read, queries);
        if agora_sabotage::breaks(Guarantee::FreshCustomerReads) {
            // Serves a possibly stale state. A reader's exit is detected elsewhere.
            let _ = self.answer_queries(read, Slot(0));
            return;
        }
        self.step(Input::Read { read });
    }

    /// Executes the protocol's outputs in order.
    async fn execute_outputs(&mut self) -> Result<(), WorkerExited> {
        let mut outputs = std::mem::take(&mut self.outputs);
        // A slot may be sent before it is stored, and the trail must see it before any peer does.
        for output in &outputs {
            if let Output::Persist { writes, .. } = output {
                writes.iter().for_each(|write| lineage::note_write(&self.sinks.log.trail, write));
            }
        }
        for output in outputs.drain(..) {
            match output {
                Output::Send { to, message } => self.sinks.outbox.send(to, &message),
                Output::SendAll { message, first } => self.sinks.outbox.send_all(&message, first),
                Output::Persist { id, writes, patience } => {
                    self.write_buffer.add(Persist { id, writes }, patience, Instant::now());
                    self.write(true).await;
                }
                Output::Deliver(delivery) => {
                    agora_runtime::recorder::local(Duration::ZERO, || describe::commit(&delivery));
                    self.sinks.tracker.delivered(&delivery);
                    let responders = self.pending.delivered(&delivery);
                    let left = match &self.sinks.inline {
                        Some(inline) => {
                            inline.apply(delivery, responders).map_err(|Poisoned| WorkerExited)?
                        }
                        None => Some((delivery, responders)),
                    };
                    if let Some((delivery, responders)) = left {
                        let share = Arc::clone(&self.backlog).acquire_many_owned(backlog_bytes(&delivery));
                        let job = Job::Apply {
                            delivery,
                            responders,
                            _backlog: share.await.map_err(|_| WorkerExited)?,
                        };
                        self.sinks.applier.send(job).await.map_err(|_| WorkerExited)?;
                    }
                }
                Output::Proposed { proposal, request } => self.pending.proposed(proposal, request),
                Output::ProposalRefused { proposal, why } => {
                    self.request_pacer.cancel();
                    self.pending.refused(proposal, &failure(why));
                }
                Output::ReadReady { read, slot } => self.answer_queries(read, slot)?,
                Output::ReadRefused { read, why } => {
                    self.read_pacer.cancel();
                    fail_queries(self.reads.remove(&read).unwrap_or_default(), &failure(why));
                }
                Output::Incarnation(incarnation) => {
                    tracing::info!(incarnation = incarnation.0, "this node joined its group as a voter");
                    self.pending.begin(incarnation);
                }
                // The channel is full during a fetch. The protocol repeats this output as needed.
                Output::NeedSnapshot { from } => drop(self.sinks.snapshots.try_send(from)),
            }
        }
        self.outputs = outputs;
        self.write(self.write_buffer.deadline.is_none() || !self.member.is_read_from()).await;
        Ok(())
    }

    /// Submits the buffered writes, unless they may wait for a larger batch.
    async fn write(&mut self, may_wait: bool) {
        if let Some(persist) = self.write_buffer.take_if(Instant::now(), may_wait) {
            self.sinks.log.submit(persist).await;
        }
    }

    fn answer_queries(&mut self, read: ReadId, slot: Slot) -> Result<(), WorkerExited> {
        let queries = self.reads.remove(&read).unwrap_or_default();
        let now = Timestamp(self.member.log_time_ms());
        let job = ReadJob { slot, now, queries };
        let left = match &self.sinks.inline {
            Some(inline) => inline.answer(job).map_err(|Poisoned| WorkerExited)?,
            None => Some(job),
        };
        let Some(job) = left else { return Ok(()) };
        match self.sinks.readers.try_send(job) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Full(job)) => {
                fail_queries(job.queries, &failure(Refused::Overloaded));
                Ok(())
            }
            Err(mpsc::error::TrySendError::Closed(_)) => Err(WorkerExited),
        }
    }

    /// Fails all queued and in-flight calls.
    fn abandon(mut self) {
        let stopping = Failure::Unavailable("this node is stopping".into());
        fail_all(self.inputs.commands.close().map(|command| command.answer).collect(), &stopping);
        fail_queries(self.inputs.queries.close().chain(self.reads.into_values().flatten()), &stopping);
        self.pending.abandon("this node is stopping");
    }
}

fn fail_queries(queries: impl IntoIterator<Item = Query>, failure: &Failure) {
    fail_all(queries.into_iter().map(|query| query.answer).collect(), failure);
}

fn failure(why: Refused) -> Failure {
    match why {
        Refused::Overloaded => Failure::overloaded(),
        Refused::NotARequest => Failure::Malformed("the command is too large to be replicated".into()),
        Refused::Unavailable => Failure::Unavailable("this node can't reach a majority of its group".into()),
    }
}

/// The pure protocol and the replica know nothing of each other, so each has its own type.
fn time_base(TimeBase { offset_ms, earliest_ms, latest_ms }: TimeBase) -> agora_broadcast::TimeBase {
    agora_broadcast::TimeBase { offset_ms, earliest_ms, latest_ms }
}

/// The protocol's monotonic and wall clocks.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    start: std::time::Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Clock { start: std::time::Instant::now() }
    }

    pub(crate) fn now(self) -> Now {
        Now { monotonic: self.start.elapsed(), wall_ms: wall_clock_ms() }
    }

    /// Converts the protocol's monotonic time to an `Instant`.
    pub(crate) fn at(self, monotonic: Duration) -> Instant {
        (self.start + monotonic).into()
    }
}

#[cfg(test)]
#[path = "driver_tests.rs"]
mod tests;
