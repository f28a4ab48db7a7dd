//! Members of the broadcast, with a small driver in place of the real one, whose threads no seed could schedule.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use agora_broadcast::{
    Base, Config, DiskId, Durable, Epoch, Incarnation, Input, Member, MemberId, Message, Now, Output,
    PersistId, ProposalId, Request, RequestId, Slot, Standing, Write,
};
use agora_lineage::{Entry, Era, Install, Lineage, Meeting, Peer, Tracker, marker, meet};
use bytes::Bytes;
use rand::Rng;

use super::{Bug, Group, Report, Setup, Writes, writes_in};
use crate::simulation::executor;

const KEEPALIVE: Duration = Duration::from_millis(500);
const REDIAL_MAX: Duration = Duration::from_millis(300);
/// A marker that was refused or lost is proposed again within this time.
const MARKER_RETRY: Duration = Duration::from_millis(100);
const STATE_SYNC: Duration = Duration::from_secs(2);
const LATENCY_MAX: Duration = Duration::from_millis(4);
const EPOCH_MS: u64 = 1_700_000_000_000;

#[derive(Clone, Debug)]
struct State {
    slot: Slot,
    epoch: Epoch,
    lineage: Lineage,
    writes: Arc<Writes>,
}

#[derive(Clone, Debug)]
pub(super) struct Disk {
    durable: Durable,
    state: State,
    /// The last delivery before the last write of the log.
    commit: (Slot, Epoch),
    has_left: bool,
}

struct Process {
    /// Differs for each start.
    run: u64,
    member: Member,
    state: State,
    tracker: Tracker,
    unsynced: VecDeque<(PersistId, Vec<Write>)>,
    /// The run at the other end of each connection. That may have ended since the last keepalive.
    links: BTreeMap<usize, u64>,
    /// The highest incarnation that it has met of each disk. The real stamps find all that this does, and more.
    met: BTreeMap<DiskId, Incarnation>,
    /// The start and each connection since, and how many of those the last committed marker follows.
    occasions: u64,
    covered: u64,
    proposed_marker: Option<(Bytes, u64)>,
    /// The command of each request that it has sent.
    own_requests: BTreeMap<RequestId, Bytes>,
    /// Applied writes whose responses wait for a marker, each with the occasion that it waits for.
    held: Vec<(u64, u64)>,
}

struct Machine {
    disk: Disk,
    process: Option<Process>,
    clock_ahead_ms: i64,
}

enum Event {
    Arrive { from: usize, message: Box<Message> },
    Snapshot { from: usize, epoch: Epoch, base: Box<Base>, state: State },
    Synced,
    Handshake { to: usize },
    Marker,
    SyncState,
}

pub(super) struct Broadcast {
    setup: Setup,
    machines: Vec<Machine>,
    isolated: BTreeSet<usize>,
    now: Duration,
    /// By time and a serial number: the member, its run and the event.
    events: BTreeMap<(Duration, u64), (usize, u64, Event)>,
    serial: u64,
}

fn id(at: usize) -> MemberId {
    MemberId(u16::try_from(at).unwrap())
}

fn era(epoch: Epoch) -> Era {
    Era { number: epoch.counter, leader: epoch.coordinator.0.into() }
}

fn random<T>() -> T
where
    rand::distr::StandardUniform: rand::distr::Distribution<T>,
{
    executor::draw(|random| random.random()).unwrap()
}

fn below(limit: Duration) -> Duration {
    executor::random_below(limit).unwrap()
}

fn commands(requests: &[Arc<Request>]) -> impl Iterator<Item = &[u8]> {
    requests.iter().flat_map(|request| &request.commands).map(|command| &command[..])
}

fn entry(bug: Option<Bug>, slot: Slot, epoch: Epoch, time_ms: u64, requests: &[Arc<Request>]) -> Entry {
    let is_write = |command: &[u8]| command.starts_with(b"w") && bug != Some(Bug::WritesAreChores);
    Entry::new(slot.0, era(epoch), time_ms, commands(requests), is_write)
}

fn stored(bug: Option<Bug>, stored: &agora_broadcast::Entry) -> Entry {
    let sequence = &stored.sequence;
    entry(bug, sequence.slot, sequence.epoch, sequence.time_ms, &stored.bodies)
}

impl State {
    fn apply(&mut self, entry: &Entry, epoch: Epoch, requests: &[Arc<Request>]) {
        self.slot = Slot(entry.index);
        self.epoch = epoch;
        self.lineage.push(entry);
        Arc::make_mut(&mut self.writes).extend(commands(requests).flat_map(writes_in));
    }
}

impl Disk {
    fn new(durable: Durable) -> Disk {
        let epoch = durable.applied_epoch;
        let state = State { slot: Slot(0), epoch, lineage: Lineage::default(), writes: Arc::default() };
        Disk { durable, state, commit: (Slot(0), epoch), has_left: false }
    }

    fn write(&mut self, write: Write) {
        let durable = &mut self.durable;
        match write {
            Write::Promise(epoch) => durable.promised = epoch,
            Write::Accept { epoch, roster } => {
                durable.promised = durable.promised.max(epoch);
                durable.accepted = epoch;
                durable.roster = roster;
            }
            Write::Append(entries) => durable.entries.extend(entries),
            Write::Bind(initiator) => durable.bound = Some(initiator),
            Write::Incarnation(incarnation) => durable.incarnation = incarnation,
            Write::TruncateAfter(slot) => durable.entries.retain(|entry| entry.sequence.slot <= slot),
            Write::Purge(base) => {
                durable.entries.retain(|entry| entry.sequence.slot > base.slot);
                durable.base = base;
            }
        }
    }

    /// Applies the entries that were known to be committed.
    fn replay(&mut self, bug: Option<Bug>) {
        let ((slot, epoch), entries) = (self.commit, &self.durable.entries);
        let last = entries.iter().rposition(|it| it.sequence.slot <= slot && it.sequence.epoch == epoch);
        for entry in &entries[..last.map_or(0, |last| last + 1)] {
            if entry.sequence.slot > self.state.slot {
                self.state.apply(&stored(bug, entry), entry.sequence.epoch, &entry.bodies);
            }
        }
    }
}

impl Broadcast {
    fn schedule(&mut self, after: Duration, at: usize, event: Event) {
        if let Some(process) = &self.machines[at].process {
            self.serial += 1;
            self.events.insert((self.now + after, self.serial), (at, process.run, event));
        }
    }

    fn clock(&self, at: usize) -> Now {
        let wall_ms = EPOCH_MS + u64::try_from(self.now.as_millis()).unwrap();
        Now { monotonic: self.now, wall_ms: wall_ms.saturating_add_signed(self.machines[at].clock_ahead_ms) }
    }

    fn process(&mut self, at: usize) -> &mut Process {
        self.machines[at].process.as_mut().unwrap()
    }

    fn can_reach(&self, from: usize, to: usize) -> bool {
        !self.isolated.contains(&from) && !self.isolated.contains(&to) && self.machines[to].process.is_some()
    }

    fn shuns(&self, at: usize, peer: usize) -> bool {
        let Machine { disk, process, .. } = &self.machines[at];
        let is_rival = process.as_ref().is_some_and(|process| process.tracker.is_rival(peer));
        disk.has_left || is_rival && self.setup.bug != Some(Bug::NoComparison)
    }

    fn is_linked(&self, from: usize, to: usize) -> bool {
        let [own, theirs] = [from, to].map(|at| self.machines[at].process.as_ref());
        let is_open = own.zip(theirs).is_some_and(|(own, theirs)| own.links.get(&to) == Some(&theirs.run));
        is_open && self.can_reach(from, to) && !self.shuns(from, to)
    }

    fn step(&mut self, at: usize, input: Input) {
        let (now, bug, mut outputs) = (self.clock(at), self.setup.bug, Vec::new());
        let proposed =
            if let Input::Propose { commands, .. } = &input { commands.first().cloned() } else { None };
        let process = self.process(at);
        process.member.step(now, input, &mut outputs);
        for output in &outputs {
            if let Output::Proposed { request, .. } = output {
                process.own_requests.extend(proposed.clone().map(|command| (*request, command)));
            }
            let Output::Persist { writes, .. } = output else { continue };
            for write in writes {
                match write {
                    Write::Append(entries) => {
                        entries.iter().for_each(|it| process.tracker.append(stored(bug, it)))
                    }
                    Write::TruncateAfter(slot) => process.tracker.truncate(slot.0 + 1),
                    Write::Accept { epoch, .. } => process.tracker.accept(era(*epoch)),
                    _ => {}
                }
            }
        }
        outputs.into_iter().for_each(|output| self.execute(at, output));
    }

    fn execute(&mut self, at: usize, output: Output) {
        match output {
            Output::Send { to, message } => self.send(at, to.0.into(), &message),
            Output::SendAll { message, .. } => {
                (0..self.setup.members).for_each(|to| self.send(at, to, &message))
            }
            Output::Persist { id, writes, .. } => {
                self.process(at).unsynced.push_back((id, writes));
                self.schedule(below(LATENCY_MAX), at, Event::Synced);
            }
            Output::Deliver(delivery) if delivery.slot > self.process(at).state.slot => {
                let agora_broadcast::Delivery { slot, epoch, time_ms, requests, .. } = delivery;
                let entry = entry(self.setup.bug, slot, epoch, time_ms, &requests);
                let process = self.process(at);
                process.state.apply(&entry, epoch, &requests);
                process.tracker.set_applied(process.state.lineage.clone());
                self.respond(at, &requests);
            }
            Output::ProposalRefused { proposal: ProposalId(0), .. } => {
                self.process(at).proposed_marker = None
            }
            Output::Incarnation(_) => self.process(at).proposed_marker = None,
            Output::NeedSnapshot { from } => self.send_snapshot(from.0.into(), at),
            _ => {}
        }
    }

    fn send(&mut self, from: usize, to: usize, message: &Message) {
        if self.is_linked(from, to) {
            self.schedule(below(LATENCY_MAX), to, Event::Arrive { from, message: Box::new(message.clone()) });
        }
    }

    /// Acknowledges this member's own writes once the marker that is due has been committed.
    fn respond(&mut self, at: usize, requests: &[Arc<Request>]) {
        let Machine { disk, process: Some(process), .. } = &mut self.machines[at] else { return };
        let sender = process.own_requests.last_key_value().map(|(id, _)| (id.sender, id.incarnation));
        for request in requests.iter().filter(|it| Some((it.id.sender, it.id.incarnation)) == sender) {
            let command = &request.commands[0];
            if process.own_requests.get(&request.id) != Some(command) {
                disk.has_left = true;
                continue;
            }
            if let Some((_, occasions)) = process.proposed_marker.take_if(|(marker, _)| marker == command) {
                process.covered = occasions;
            }
            process.held.extend(writes_in(command).map(|write| (write, process.occasions)));
        }
        let released = process.held.extract_if(.., |(_, occasion)| *occasion <= process.covered);
        self.setup.acknowledged.borrow_mut().extend(released.map(|(write, _)| write));
    }

    fn propose_marker(&mut self, at: usize) {
        let process = self.process(at);
        if process.covered < process.occasions && process.proposed_marker.is_none() {
            let command = Bytes::from(marker(random()));
            process.proposed_marker = Some((command.clone(), process.occasions));
            self.step(at, Input::Propose { proposal: ProposalId(0), commands: vec![command] });
        }
    }

    fn send_snapshot(&mut self, from: usize, to: usize) {
        if self.is_linked(to, from) && !self.shuns(from, to) {
            let Process { member, state, .. } = self.process(from);
            if let Some((epoch, base)) = member.base_at(state.slot) {
                let (slot, state, base) = (base.slot, state.clone(), Box::new(base));
                self.schedule(below(10 * LATENCY_MAX), to, Event::Snapshot { from, epoch, base, state });
                self.step(from, Input::GivesSnapshot { to: id(to), slot });
            }
        }
    }

    /// Returns whether the member's state covers the snapshot now.
    fn install(&mut self, at: usize, state: State) -> bool {
        let Machine { disk, process: Some(process), .. } = &mut self.machines[at] else { return false };
        if state.slot <= process.state.slot {
            return true;
        }
        match process.tracker.check_snapshot(&state.lineage, state.slot.0) {
            Install::Overwrite => {
                process.tracker.set_applied(state.lineage.clone());
                process.proposed_marker = None;
                disk.state = state.clone();
                process.state = state;
                return true;
            }
            Install::Refuse => {}
            Install::Leave => disk.has_left = true,
        }
        false
    }

    /// Returns whether both ends admit each other.
    fn shake_hands(&mut self, at: usize, to: usize) -> bool {
        let (Some(own), Some(theirs)) = (self.report(at), self.report(to)) else { return false };
        let (hello, reply) = (own.position.summary(), theirs.position.summary());
        self.process(to).tracker.hear(at, &hello);
        let serves = if theirs.serves { Peer::Serves } else { Peer::Waits };
        match meet(&own.position, &reply, theirs.position.examine(&hello), serves) {
            _ if self.setup.bug == Some(Bug::NoComparison) => {}
            Meeting::Link if !self.is_known_as_old_copy(at, to) => {}
            Meeting::Refuse => return false,
            Meeting::Link | Meeting::Leave => self.machines[at].disk.has_left = true,
        }
        self.process(at).tracker.hear(to, &reply);
        !self.shuns(at, to) && !self.shuns(to, at)
    }

    fn is_known_as_old_copy(&mut self, at: usize, to: usize) -> bool {
        let Durable { disk, incarnation, .. } = self.machines[at].disk.durable;
        let highest = self.process(to).met.entry(disk).or_insert(incarnation);
        *highest = incarnation.max(*highest);
        incarnation < *highest
    }

    fn keep_link(&mut self, at: usize, to: usize) {
        let run = (self.can_reach(at, to) && self.shake_hands(at, to)).then(|| self.process(to).run);
        let process = self.process(at);
        let before = match run {
            Some(run) => process.links.insert(to, run),
            None => process.links.remove(&to),
        };
        if run.is_some() && run != before {
            [at, to].into_iter().for_each(|end| self.process(end).occasions += 1);
        }
        if before.is_some() && run != before {
            self.step(at, Input::PeerLost { peer: id(to) });
        }
        self.propose_marker(at);
        self.schedule(if run.is_some() { KEEPALIVE } else { below(REDIAL_MAX) }, at, Event::Handshake { to });
    }

    fn sync_state(&mut self, at: usize) {
        let state = self.process(at).state.clone();
        let slot = state.slot;
        self.machines[at].disk.state = state;
        self.step(at, Input::StateDurable { slot });
    }

    fn handle(&mut self, at: usize, event: Event) {
        match event {
            Event::Arrive { from, .. } if self.shuns(at, from) => {}
            Event::Arrive { from, message } => {
                tracing::trace!(at, from, now = ?self.now, body = ?message.body);
                self.step(at, Input::Receive { from: id(from), message: *message })
            }
            Event::Snapshot { from, epoch, base, state } => {
                if self.install(at, state) {
                    self.step(at, Input::SnapshotInstalled { from: id(from), epoch, base: *base });
                }
            }
            Event::Synced => {
                let Machine { disk, process: Some(process), .. } = &mut self.machines[at] else { return };
                let Some((upto, writes)) = process.unsynced.pop_front() else { return };
                writes.into_iter().for_each(|write| disk.write(write));
                disk.commit = (process.state.slot, process.state.epoch);
                self.step(at, Input::Persisted { upto });
            }
            Event::Handshake { to } => self.keep_link(at, to),
            Event::Marker => {
                self.propose_marker(at);
                self.schedule(MARKER_RETRY, at, Event::Marker);
            }
            Event::SyncState => {
                self.sync_state(at);
                self.schedule(STATE_SYNC, at, Event::SyncState);
            }
        }
    }
}

impl Group for Broadcast {
    type Disk = Disk;

    async fn new(setup: Setup) -> Broadcast {
        let disks = Vec::from_iter((0..setup.members).map(|_| DiskId(random())));
        let machine = |at| Machine {
            disk: Disk::new(Durable::founded(id(at), &disks)),
            process: None,
            clock_ahead_ms: 0,
        };
        let machines = (0..setup.members).map(machine).collect();
        let (isolated, now, events) = Default::default();
        let mut group = Broadcast { setup, machines, isolated, now, events, serial: 0 };
        for at in 0..disks.len() {
            group.start(at).await;
        }
        group
    }

    async fn start(&mut self, at: usize) {
        let (now, Setup { members, bug, .. }) = (self.clock(at), self.setup.clone());
        let Machine { disk, process: process @ None, .. } = &mut self.machines[at] else { return };
        disk.durable.incarnation.0 += 1;
        disk.replay(bug);
        let state = disk.state.clone();
        let mut tracker = Tracker::new(state.lineage.clone());
        let tail = disk.durable.entries.iter().filter(|entry| entry.sequence.slot >= state.slot);
        tail.for_each(|entry| tracker.append(stored(bug, entry)));
        tracker.locate(state.slot.0, era(state.epoch));
        tracker.accept(era(disk.durable.accepted));
        let durable = Durable { applied: state.slot, applied_epoch: state.epoch, ..disk.durable.clone() };
        let config = Config { seed: random(), ..Config::new(id(at), u16::try_from(members).unwrap()) };
        let (unsynced, links, met, proposed_marker, own_requests, held) = Default::default();
        *process = Some(Process {
            run: random(),
            member: Member::new(config, durable, now),
            state,
            tracker,
            unsynced,
            links,
            met,
            occasions: 1,
            covered: 0,
            proposed_marker,
            own_requests,
            held,
        });
        for to in (0..members).filter(|to| *to != at) {
            self.schedule(below(LATENCY_MAX), at, Event::Handshake { to });
        }
        self.schedule(Duration::ZERO, at, Event::Marker);
        self.schedule(STATE_SYNC, at, Event::SyncState);
    }

    fn kill(&mut self, at: usize) {
        let Machine { disk, process, .. } = &mut self.machines[at];
        if let Some(Process { unsynced, .. }) = process.take() {
            let kept = executor::draw(|random| random.random_range(0..=unsynced.len())).unwrap();
            unsynced
                .into_iter()
                .take(kept)
                .flat_map(|(_, writes)| writes)
                .for_each(|write| disk.write(write));
        }
    }

    fn disk(&self, at: usize) -> Disk {
        self.machines[at].disk.clone()
    }

    fn set_disk(&mut self, at: usize, disk: Option<Disk>) {
        let empty = || Disk::new(Durable::empty(DiskId(random()), Incarnation(0)));
        self.machines[at].process = None;
        self.machines[at].disk = disk.unwrap_or_else(empty);
    }

    fn set_clock_ahead(&mut self, at: usize, ms: i64) {
        self.machines[at].clock_ahead_ms = ms;
    }

    fn purge(&mut self, at: usize) {
        if let Some(process) = &mut self.machines[at].process {
            process.member.purge_log_upto(process.state.slot);
            self.sync_state(at);
        }
    }

    fn isolate(&mut self, at: usize) {
        self.isolated.insert(at);
    }

    fn heal(&mut self) {
        self.isolated.clear();
    }

    fn submit(&mut self, at: usize, command: Bytes) {
        if self.machines[at].process.is_some() {
            self.serial += 1;
            self.step(at, Input::Propose { proposal: ProposalId(self.serial), commands: vec![command] });
        }
    }

    async fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let wakeup =
                |at: usize| Some((self.machines[at].process.as_ref()?.member.next_wakeup()?, Some(at)));
            let event = self.events.first_key_value().map(|((due, _), _)| (*due, None));
            let next = (0..self.setup.members).filter_map(wakeup).chain(event).min();
            let Some((due, woken)) = next.filter(|(due, _)| *due <= end) else { break };
            self.now = self.now.max(due);
            if let Some(at) = woken {
                self.step(at, Input::Tick);
            } else if let Some((_, (at, run, event))) = self.events.pop_first()
                && self.machines[at].process.as_ref().is_some_and(|process| process.run == run)
            {
                self.handle(at, event);
            }
        }
        self.now = end;
    }

    fn applied(&self, at: usize) -> Writes {
        let Machine { disk, process, .. } = &self.machines[at];
        Writes::clone(&process.as_ref().map_or(&disk.state, |process| &process.state).writes)
    }

    fn logged(&self, at: usize) -> Writes {
        let entries = self.machines[at].disk.durable.entries.iter();
        entries.flat_map(|entry| commands(&entry.bodies)).flat_map(writes_in).collect()
    }

    fn report(&self, at: usize) -> Option<Report> {
        let Machine { disk, process, .. } = &self.machines[at];
        let (process, has_left) = (process.as_ref()?, disk.has_left);
        let mut position = process.tracker.position(0);
        tracing::trace!(at, links = ?process.links.keys(), status = ?process.member.status());
        if self.setup.bug == Some(Bug::TailIsApplied) {
            position.applied = position.log.head();
        }
        Some(Report {
            position,
            has_left,
            serves: !has_left && process.member.status().standing == Standing::Serving,
        })
    }
}
