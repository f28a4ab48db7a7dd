//! A deterministic simulator. It runs the production step function in virtual time, with disks that lose
//! unsynced writes and a network that drops, duplicates, delays and reorders messages.

pub mod checker;
pub mod disk;
mod events;
#[allow(dead_code, reason = "scenarios make their own schedules")]
pub mod faults;
#[allow(dead_code, reason = "not every test loses disks")]
pub mod loss;
pub mod marketplace;
pub mod network;
mod outputs;
#[allow(dead_code, reason = "scenarios make their own schedules")]
pub mod plan;
mod resize;
#[allow(dead_code, reason = "scenarios make their own schedules")]
pub mod schedule;
#[allow(dead_code, reason = "only what fails is shrunk")]
pub mod shrink;
pub mod trace;
pub mod voters;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashSet};
use std::time::Duration;

use agora_broadcast::{
    Base, Config, DiskId, Epoch, Input, Member, MemberId, Now, PersistId, ProposalId, ReadId, RequestId,
    ResizeRule, Rule, Slot, Write,
};
use bytes::Bytes;
use rand::Rng;
use rand::rngs::SmallRng;

use agora_machine::Record;
use checker::{Checker, Disks};
use disk::Disk;
use events::{Event, Scheduled};
use faults::{Faults, Site};
use marketplace::{Replica, Responses};
use network::Network;
use trace::Trace;

/// When the virtual clocks start, in milliseconds since the Unix epoch.
const WALL_START_MS: u64 = 1_000_000;

pub struct World {
    pub now: Duration,
    pub faults: Faults,
    pub nodes: Vec<Node>,
    pub network: Network,
    pub checker: Checker,
    pub responses: Responses,
    pub trace: Trace,
    events: BinaryHeap<Reverse<Scheduled>>,
    scheduled: u64,
    proposals: u64,
    /// Pending reads: the reader, and the last slot delivered anywhere when the read began.
    reads: BTreeMap<ReadId, (MemberId, Slot)>,
    reads_begun: u64,
    pub reads_answered: u64,
    pub snapshots_installed: u64,
    /// The last disk id issued.
    disks: u128,
    /// Whether an fsync covers the whole queue instead of a random prefix.
    pub sync_takes_all: bool,
    /// The upper bound on the duration of a snapshot transfer.
    pub snapshot_ms: u64,
    /// The probability of a crash around the write of a promise or an acceptance.
    pub targeted_crash_permille: u32,
    pub highest_epoch: Epoch,
    /// A rule for resizing that the members started from now on break.
    pub broken_resize: Option<ResizeRule>,
    /// Whether the schedule changes the group's size, which narrows the fault model.
    pub is_resizing: bool,
    /// Adjusts the configuration of each member.
    pub configure: Box<dyn Fn(&mut Config)>,
}

pub struct Node {
    pub id: MemberId,
    /// The members in its cluster file.
    pub file: Vec<MemberId>,
    /// `None` while it is down.
    pub member: Option<Member>,
    pub disk: Disk,
    /// The database on that disk.
    pub replica: Replica,
    /// Its lost disks, parallel to `lost_replicas`.
    pub lost: Vec<Disk>,
    lost_replicas: Vec<Replica>,
    /// The fsync latency.
    pub sync_time: Duration,
    pub is_syncing: bool,
    /// Its clock minus the true time.
    pub clock_offset_ms: i64,
    pub paused_until: Duration,
    /// Incremented at each start and crash, to invalidate scheduled events.
    start: u64,
    /// Bitmask of the peers whose in-flight messages were lost in this node's last crash.
    buffers_lost: u64,
    wakeup: Option<Duration>,
    /// Counters that number this node's fault sites.
    decisions: u64,
    epoch_writes: u64,
    /// Undelivered local requests of this incarnation.
    pub unanswered: HashSet<RequestId>,
    pub refused: u64,
}

impl Node {
    pub fn disks(&self) -> Disks<'_> {
        Disks { disk: &self.disk, lost: &self.lost }
    }
}

impl World {
    /// A running group that is already bootstrapped.
    pub fn new(members: u16, seed: u64, configure: impl Fn(&mut Config) + 'static) -> Self {
        World::resizable(members, members, seed, configure, None)
    }

    /// The same, with further ids up to `ids`. Their members are empty and not started, and their files list all.
    pub fn resizable(
        members: u16,
        ids: u16,
        seed: u64,
        configure: impl Fn(&mut Config) + 'static,
        broken_resize: Option<ResizeRule>,
    ) -> Self {
        let disks: Vec<DiskId> = (1..=u128::from(members)).map(DiskId).collect();
        let initial_members: Vec<MemberId> = (0..members).map(MemberId).collect();
        let mut world = World { broken_resize, ..World::empty(ids, seed, configure) };
        world.checker.bootstrapped(&Disk::bootstrapped(MemberId(0), &disks).durable.base.members);
        for id in &initial_members {
            let node = world.node_mut(*id);
            (node.disk, node.file) = (Disk::bootstrapped(*id, &disks), initial_members.clone());
        }
        initial_members.into_iter().for_each(|id| world.start(id));
        world
    }

    /// Members with empty disks, none of which is started.
    pub fn empty(members: u16, seed: u64, configure: impl Fn(&mut Config) + 'static) -> Self {
        let node = |index| Node {
            id: MemberId(index),
            member: None,
            file: (0..members).map(MemberId).collect(),
            disk: Disk::empty(DiskId(u128::from(index) + 1)),
            replica: Replica::default(),
            lost: Vec::new(),
            lost_replicas: Vec::new(),
            sync_time: Duration::from_millis(1),
            is_syncing: false,
            clock_offset_ms: 0,
            paused_until: Duration::ZERO,
            start: 0,
            buffers_lost: 0,
            wakeup: None,
            decisions: 0,
            epoch_writes: 0,
            unanswered: HashSet::new(),
            refused: 0,
        };
        World {
            now: Duration::from_secs(1),
            faults: Faults::drawn(seed),
            nodes: (0..members).map(node).collect(),
            network: Network::new(members),
            checker: Checker::default(),
            responses: Responses::default(),
            trace: Trace::default(),
            events: BinaryHeap::new(),
            scheduled: 0,
            proposals: 0,
            reads: BTreeMap::new(),
            reads_begun: 0,
            reads_answered: 0,
            snapshots_installed: 0,
            disks: members.into(),
            sync_takes_all: false,
            snapshot_ms: 50,
            targeted_crash_permille: 0,
            highest_epoch: Epoch { counter: 1, coordinator: MemberId(0) },
            broken_resize: None,
            is_resizing: false,
            configure: Box::new(configure),
        }
    }

    pub fn members(&self) -> impl Iterator<Item = MemberId> + use<> {
        (0..u16::try_from(self.nodes.len()).unwrap()).map(MemberId)
    }

    pub fn node(&self, id: MemberId) -> &Node {
        &self.nodes[usize::from(id.0)]
    }

    pub fn node_mut(&mut self, id: MemberId) -> &mut Node {
        &mut self.nodes[usize::from(id.0)]
    }

    pub fn is_up(&self, id: MemberId) -> bool {
        self.node(id).member.is_some()
    }

    /// The generator for a member's next random decision.
    fn rng(&mut self, id: MemberId) -> SmallRng {
        let node = self.node_mut(id);
        node.decisions += 1;
        let site = Site::Decision { node: id, number: node.decisions };
        self.faults.rng(site)
    }

    pub fn start(&mut self, id: MemberId) {
        let mut config = Config::new(id, u16::try_from(self.nodes.len()).unwrap());
        config.seed = self.rng(id).random();
        (self.configure)(&mut config);
        let (now, broken) = (self.clock(id), self.broken_resize);
        let node = self.node_mut(id);
        let durable = node.disk.load();
        assert_eq!(durable.check_resizable(config.members), Ok(()));
        node.start += 1;
        node.member = Some(match broken {
            Some(rule) => Member::breaking(rule, config, &node.file, durable, now),
            None => Member::resizable(config, &node.file, durable, now),
        });
        node.wakeup = None;
        self.step(id, Input::Tick);
    }

    /// Kills a member, keeping a random prefix of its unsynced writes and state.
    pub fn crash(&mut self, id: MemberId) {
        if !self.is_up(id) {
            return;
        }
        let waiting = self.node(id).disk.waiting.len();
        let mut rng = self.rng(id);
        let kept = rng.random_range(0..=waiting);
        let (durable, applied) = (self.node(id).disk.state_durable, self.node(id).disk.applied);
        let applied = Slot(rng.random_range(durable.0..=applied.0));
        self.crash_keeping(id, kept, applied);
    }

    /// Kills a member, keeping `kept` queued batches and the state up to `applied`.
    pub fn crash_keeping(&mut self, id: MemberId, kept: usize, applied: Slot) {
        self.trace.note(self.now, || format!("{id} crashes"));
        for _ in 0..kept {
            self.sync_next(id);
        }
        self.reads.retain(|_, (reader, _)| *reader != id);
        let buffers_lost = if self.network.are_buffers_kept { 0 } else { self.rng(id).random() };
        let node = self.node_mut(id);
        node.disk.crash(0, applied);
        node.replica.crash(applied);
        node.member = None;
        node.is_syncing = false;
        node.unanswered.clear();
        node.start += 1;
        node.buffers_lost = buffers_lost;
    }

    /// A crash may lose send buffers: for each receiver, all messages in flight or none.
    fn is_lost_with_sender(&self, from: MemberId, from_start: u64, to: MemberId) -> bool {
        let sender = self.node(from);
        sender.start != from_start && sender.buffers_lost & (1 << to.0) != 0
    }

    pub fn restart(&mut self, id: MemberId) {
        if self.is_up(id) {
            return;
        }
        let mut config = Config::new(id, u16::try_from(self.nodes.len()).unwrap());
        (self.configure)(&mut config);
        if config.broken != Some(Rule::RaisedAtEachStart) {
            self.node_mut(id).disk.raise_incarnation();
        }
        let incarnation = self.node(id).disk.durable.incarnation;
        self.trace.note(self.now, || format!("{id} restarts in incarnation {}", incarnation.0));
        self.start(id);
    }

    /// Tells a member that its connection to a peer broke.
    pub fn lose_peer(&mut self, node: MemberId, peer: MemberId, after: Duration) {
        let start = self.node(node).start;
        self.schedule(after, Event::Lost { node, start, peer });
    }

    pub fn propose(&mut self, id: MemberId, commands: Vec<Bytes>) {
        self.proposals += 1;
        let proposal = ProposalId(self.proposals);
        if self.is_up(id) {
            self.trace.note(self.now, || format!("{id} proposes {}", trace::commands(&commands)));
            self.step_with(id, Input::Propose { proposal, commands: commands.clone() }, &commands);
        }
    }

    pub fn read(&mut self, id: MemberId) {
        self.reads_begun += 1;
        let read = ReadId(self.reads_begun);
        if self.is_up(id) {
            self.trace.note(self.now, || format!("{id} reads"));
            self.reads.insert(read, (id, self.checker.last_delivered()));
            self.step(id, Input::Read { read });
        }
    }

    pub fn run_until(&mut self, end: Duration) {
        while self.events.peek().is_some_and(|next| next.0.at <= end)
            && let Some(Reverse(next)) = self.events.pop()
        {
            self.now = self.now.max(next.at);
            self.handle(next.event);
        }
        self.now = self.now.max(end);
    }

    pub fn run_for(&mut self, time: Duration) {
        self.run_until(self.now + time);
    }

    fn handle(&mut self, event: Event) {
        let (id, start) = match &event {
            Event::Arrive { to, .. } => (*to, None),
            Event::Synced { node, start }
            | Event::Wake { node, start }
            | Event::StateSynced { node, start }
            | Event::SnapshotArrives { node, start, .. }
            | Event::Lost { node, start, .. }
            | Event::Crash { node, start }
            | Event::LoseDisk { node, start }
            | Event::Restart { node, start } => (*node, Some(*start)),
        };
        let now = self.now;
        let node = self.node_mut(id);
        if start.is_some_and(|start| start != node.start) {
            return;
        }
        if matches!(event, Event::Restart { .. }) {
            self.restart(id);
            self.read(id);
            return;
        }
        if node.member.is_none() {
            return;
        }
        if node.paused_until > now {
            let pause = node.paused_until - now;
            self.schedule(pause, event);
            return;
        }
        match event {
            Event::Arrive { from, from_start, message, .. } => {
                if self.is_lost_with_sender(from, from_start, id) {
                    return;
                }
                self.trace.arrives(self.now, from, id, &message);
                self.step(id, Input::Receive { from, message });
            }
            Event::Synced { .. } => self.synced(id),
            Event::Wake { .. } => {
                self.node_mut(id).wakeup = None;
                self.step(id, Input::Tick);
            }
            Event::StateSynced { .. } => {
                let node = self.node_mut(id);
                node.disk.sync_state();
                node.replica.sync();
                let slot = node.disk.applied;
                self.step(id, Input::StateDurable { slot });
            }
            Event::SnapshotArrives { from, epoch, base, state, .. } => {
                self.install(id, from, epoch, base, state)
            }
            Event::Lost { peer, .. } => {
                self.trace.note(self.now, || format!("{id} loses its connection to {peer}"));
                self.step(id, Input::PeerLost { peer });
            }
            // Targeted crashes are cancelled once faults stop.
            Event::Crash { .. } if self.targeted_crash_permille > 0 => {
                self.crash(id);
                let start = self.node(id).start;
                let after = Duration::from_micros(self.rng(id).random_range(0..20_000));
                self.schedule(after, Event::Restart { node: id, start });
            }
            Event::LoseDisk { .. } if self.targeted_crash_permille > 0 && self.may_lose_disk(id) => {
                self.lose_disk(id)
            }
            Event::Crash { .. } | Event::LoseDisk { .. } | Event::Restart { .. } => {}
        }
    }

    /// Syncs the state store, which allows the log to be purged.
    pub fn sync_state(&mut self, id: MemberId) {
        let start = self.node(id).start;
        self.schedule(Duration::ZERO, Event::StateSynced { node: id, start });
    }

    fn synced(&mut self, id: MemberId) {
        let waiting = self.node(id).disk.waiting.len();
        assert!(waiting > 0, "a sync without a write");
        // Group commit, as in a real driver.
        let batches = if self.sync_takes_all { waiting } else { self.rng(id).random_range(1..=waiting) };
        let mut upto = PersistId(0);
        let mut truncated = None;
        for _ in 0..batches {
            let (id, writes) = self.sync_next(id).expect("a batch waits");
            upto = id;
            let truncations = writes.iter().filter_map(|write| match write {
                Write::TruncateAfter(slot) => Some(*slot),
                _ => None,
            });
            truncated = truncations.chain(truncated).min();
        }
        if let Some(slot) = truncated {
            let disks = self.nodes.iter().map(Node::disks);
            for slot in slot.0 + 1..=self.checker.last_delivered().0 {
                self.checker.check_durable(Slot(slot), disks.clone());
            }
        }
        self.node_mut(id).is_syncing = false;
        self.sync_if_needed(id);
        self.trace.note_quietly(self.now, || format!("{id} syncs up to {}", upto.0));
        self.step(id, Input::Persisted { upto });
    }

    /// Makes the oldest queued batch durable, and reports it to the checker.
    fn sync_next(&mut self, id: MemberId) -> Option<(PersistId, Vec<Write>)> {
        let disk = &mut self.nodes[usize::from(id.0)].disk;
        let (persisted, writes) = disk.sync_next()?;
        for write in &writes {
            match write {
                Write::Purge(base) if base.slot == Slot(0) => self.checker.bootstrapped(&base.members),
                Write::Append(entries) => {
                    for entry in entries {
                        let below = disk.entry(Slot(entry.sequence.slot.0 - 1));
                        let below = below.map_or(disk.durable.base.epoch, |entry| entry.sequence.epoch);
                        self.checker.stored(disk.durable.base.members.group, entry, below);
                    }
                }
                _ => {}
            }
        }
        Some((persisted, writes))
    }

    /// Tells a donor that a snapshot transfer has begun.
    pub fn gives_snapshot(&mut self, id: MemberId, to: MemberId, slot: Slot) {
        self.step(id, Input::GivesSnapshot { to, slot });
    }

    fn install(&mut self, id: MemberId, from: MemberId, epoch: Epoch, base: Base, state: Vec<Record>) {
        self.install_state(id, &base, state);
        self.step(id, Input::SnapshotInstalled { from, epoch, base });
    }

    /// Installs a snapshot in the state store, without notifying the member.
    pub fn install_state(&mut self, id: MemberId, base: &Base, state: Vec<Record>) {
        self.trace.note(self.now, || format!("{id} installs a snapshot up to slot {}", base.slot));
        let node = self.node_mut(id);
        if base.slot > node.disk.applied {
            node.disk.apply(base.slot, base.epoch);
            node.disk.sync_state();
            node.replica.install(base.slot, state);
            node.replica.sync();
        }
        node.unanswered.clear();
        self.snapshots_installed += 1;
    }

    pub fn clock(&self, id: MemberId) -> Now {
        let wall = WALL_START_MS + u64::try_from(self.now.as_millis()).unwrap();
        Now { monotonic: self.now, wall_ms: wall.saturating_add_signed(self.node(id).clock_offset_ms) }
    }

    fn step(&mut self, id: MemberId, input: Input) {
        self.step_with(id, input, &[]);
    }

    fn step_with(&mut self, id: MemberId, input: Input, proposed: &[Bytes]) {
        let now = self.clock(id);
        let mut outputs = Vec::new();
        let Some(member) = &mut self.node_mut(id).member else { return };
        member.step(now, input, &mut outputs);
        for output in outputs {
            self.execute(id, output, proposed);
        }
        self.schedule_wakeup(id);
    }

    fn schedule_wakeup(&mut self, id: MemberId) {
        let now = self.now;
        let node = self.node_mut(id);
        let due = node.member.as_ref().and_then(Member::next_wakeup);
        if let Some(due) = due
            && node.wakeup.is_none_or(|planned| due < planned)
        {
            node.wakeup = Some(due);
            let start = node.start;
            self.schedule(due.saturating_sub(now), Event::Wake { node: id, start });
        }
    }

    fn schedule(&mut self, after: Duration, event: Event) {
        self.scheduled += 1;
        self.events.push(Reverse(Scheduled { at: self.now + after, number: self.scheduled, event }));
    }
}
