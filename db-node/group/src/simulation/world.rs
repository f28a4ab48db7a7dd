//! A simulated group with its clients and checkers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use agora_group_raft::{Loaded, LogStore, Running, start_loaded};
use agora_group_replica::membership::{Action, Changed, MembershipChange, Peers};
use agora_group_replica::peer::Stamps;
use agora_net::HostPort;
use rand::Rng;
use tokio::time::{Instant, sleep};

use super::disks::{Disks, MemoryLog, MemoryState};
use super::executor;
use super::history::{Call, Operation, Outcome, violation};
use super::network::{Endpoint, Network};
use super::workload::Workload;
use crate::{Failure, GroupHandle, MachineKind, Protocol, Replica};

const COUNTERS: [&str; 3] = ["a", "b", "c"];
/// A client's longest pause between calls.
const THINK_TIME_MAX: Duration = Duration::from_millis(60);
/// How long the group may take to recover once all faults are healed.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
const MEMBERS_MAX: usize = 6;
/// A membership change is abandoned after this many rejections by a healthy group.
const REFUSALS: usize = 5;
/// About fifty entries.
const MESSAGE_BYTES: usize = 8 << 10;

pub(super) struct World {
    pub(super) network: Network,
    /// By member id.
    pub(super) members: RefCell<Vec<Member>>,
    initial_members: usize,
    disks: Disks,
    workload: Workload,
    pub(super) scratch: tempfile::TempDir,
    /// Whether members started from now on use the production message size.
    pub(super) has_full_size_messages: Cell<bool>,
    /// For members started from now on.
    pub(super) timing: Cell<crate::Timing>,
    pub(super) kind: Cell<MachineKind>,
    pub(super) has_stamps: Cell<bool>,
    histories: RefCell<BTreeMap<&'static str, Vec<Operation>>>,
    /// By log index: the state's checksum, and the first member to report it.
    states: RefCell<BTreeMap<u64, (u32, usize)>>,
    /// The indexes at which more than one member had a state.
    compared: RefCell<BTreeSet<u64>>,
    time: Cell<u64>,
    /// Members that exited on a disk failure.
    pub(super) failed: Cell<usize>,
    stopping: Cell<bool>,
}

/// A node's membership, as far as the test knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Membership {
    Member,
    /// Its addition was requested, but not yet confirmed.
    Joining,
    /// Its removal was requested, but not yet confirmed.
    Leaving,
    /// Removed or never added. It may still run.
    Gone,
}

pub(super) struct Member {
    membership: Membership,
    /// The cluster file from when the member was created.
    file: Peers,
    pub(super) log: MemoryLog,
    pub(super) state: MemoryState,
    pub(super) disk: u128,
    /// Whether it has been seen with a record of its branches.
    is_recorded: bool,
    pub(super) running: Option<(GroupHandle, Running)>,
}

impl Member {
    fn new(disks: Disks, file: Peers) -> Member {
        let disk = executor::draw(|random| random.random()).unwrap_or(0);
        let (log, state) = (MemoryLog::new(disks), MemoryState::default());
        Member { membership: Membership::Member, file, log, state, disk, is_recorded: false, running: None }
    }
}

pub(super) fn address(id: usize) -> HostPort {
    HostPort::from(([127, 0, 0, 1], u16::try_from(id + 1).unwrap()))
}

fn file(ids: impl Iterator<Item = usize>) -> Peers {
    ids.map(|id| (id, (name(id), address(id)))).collect()
}

fn name(id: usize) -> String {
    format!("member-{id}")
}

impl World {
    pub(super) async fn new(count: usize, disks: Disks) -> Rc<World> {
        World::running(Workload::Counters, count, disks).await
    }

    pub(super) async fn running(workload: Workload, count: usize, disks: Disks) -> Rc<World> {
        let world = World::stopped(workload, count, disks);
        for at in 0..count {
            world.start(at).await;
        }
        world
    }

    pub(super) fn stopped(workload: Workload, count: usize, disks: Disks) -> Rc<World> {
        Rc::new(World {
            network: Network::default(),
            members: RefCell::new((0..count).map(|_| Member::new(disks, file(0..count))).collect()),
            initial_members: count,
            disks,
            workload,
            scratch: tempfile::tempdir().unwrap(),
            has_full_size_messages: Cell::new(false),
            timing: Cell::default(),
            kind: Cell::new(workload.kind()),
            has_stamps: Cell::new(false),
            histories: RefCell::default(),
            states: RefCell::default(),
            compared: RefCell::default(),
            time: Cell::new(0),
            failed: Cell::new(0),
            stopping: Cell::new(false),
        })
    }

    pub(super) fn count(&self) -> usize {
        self.members.borrow().len()
    }

    pub(super) fn is_up(&self, at: usize) -> bool {
        self.members.borrow()[at].running.is_some()
    }

    pub(super) fn handle(&self, at: usize) -> Option<GroupHandle> {
        self.members.borrow()[at].running.as_ref().map(|(handle, _)| handle.clone())
    }

    pub(super) async fn start(&self, at: usize) {
        let (file, log, state, disk) = {
            let members = self.members.borrow();
            let Member { file, log, state, disk, .. } = &members[at];
            (file.clone(), log.clone(), state.clone(), *disk)
        };
        let (scratch, kind) = (self.scratch.path().into(), self.kind.get());
        let (has_full_size_messages, has_stamps) = (self.has_full_size_messages.get(), self.has_stamps.get());
        let load = async move {
            let stamps = has_stamps.then(|| Stamps::open(&log).unwrap());
            let mut log = LogStore::open(log).unwrap();
            if !has_full_size_messages {
                log.message_bytes = MESSAGE_BYTES;
            }
            let replica = Replica::over(kind, Arc::new(state)).unwrap();
            log.recall_commit(replica.trail()).unwrap();
            Loaded {
                path: format!("the disk of member {at}"),
                disk,
                log,
                replica,
                scratch,
                stamps,
                has_old_data: false,
            }
        };
        let loaded = executor::spawn_on(Some(at), load).await.unwrap();
        let dial = Arc::new(Endpoint { network: self.network.clone(), at });
        let start = start_loaded("simulated".into(), (at, file), loaded, dial, self.timing.get(), 8192);
        let (handle, service, running) = executor::spawn_on(Some(at), start).await.unwrap().unwrap();
        self.network.listen(at, service);
        self.members.borrow_mut()[at].running = Some((handle, running));
    }

    /// Crashes a member, which may lose unsynced writes.
    pub(super) fn kill(&self, at: usize) {
        let running = self.members.borrow_mut()[at].running.take();
        self.network.unlisten(at);
        executor::kill(at);
        drop(running);
        let members = self.members.borrow();
        members[at].log.crash();
        members[at].state.crash();
    }

    pub(super) fn role(&self, at: usize) -> Option<&'static str> {
        match self.handle(at)?.status().protocol? {
            Protocol::Raft { role, .. } => Some(role),
            Protocol::Broadcast { .. } => None,
        }
    }

    pub(super) fn term(&self, at: usize) -> Option<u64> {
        match self.handle(at)?.status().protocol? {
            Protocol::Raft { term, .. } => Some(term),
            Protocol::Broadcast { .. } => None,
        }
    }

    pub(super) fn leads(&self, at: usize) -> bool {
        self.role(at) == Some("leader")
    }

    /// Starts an increment on a member in the background.
    pub(super) fn add_at(self: &Rc<Self>, at: usize) {
        let world = Rc::clone(self);
        executor::spawn_on(None, async move {
            if let Some(handle) = world.handle(at) {
                world.call(&handle, COUNTERS[0], Call::Add).await;
            }
        });
    }

    /// Shuts a member down gracefully.
    pub(super) async fn stop(&self, at: usize) {
        let running = self.members.borrow_mut()[at].running.take();
        if let Some((handle, running)) = running {
            let stopped = executor::spawn_on(Some(at), running.stop()).await.unwrap();
            assert!(
                stopped.is_ok() || self.disk_has_failed(at),
                "member {at} failed to shut down: {stopped:?}"
            );
            drop(handle);
        }
        self.kill(at);
    }

    pub(super) fn lose_disk(&self, at: usize) {
        self.kill(at);
        let file = self.members.borrow()[at].file.clone();
        self.members.borrow_mut()[at] = Member::new(self.disks, file);
    }

    fn membership(&self, at: usize) -> Membership {
        self.members.borrow()[at].membership
    }

    fn set_membership(&self, at: usize, membership: Membership) {
        self.members.borrow_mut()[at].membership = membership;
    }

    fn with_membership(&self, membership: Membership) -> Vec<usize> {
        (0..self.count()).filter(|at| self.membership(*at) == membership).collect()
    }

    pub(super) fn is_member(&self, at: usize) -> bool {
        self.membership(at) == Membership::Member
    }

    fn changes(&self) -> bool {
        (0..self.count()).any(|at| matches!(self.membership(at), Membership::Joining | Membership::Leaving))
    }

    /// Starts a new node and requests its addition, unless a change is pending.
    pub(super) async fn add(self: &Rc<Self>) {
        let members = self.with_membership(Membership::Member);
        if self.changes() || members.len() >= MEMBERS_MAX {
            return;
        }
        let at = self.count();
        let new = Member::new(self.disks, file(members.into_iter().chain([at])));
        self.members.borrow_mut().push(Member { membership: Membership::Joining, ..new });
        self.start(at).await;
        let world = Rc::clone(self);
        executor::spawn_on(None, async move { world.request_change(at).await });
    }

    /// Requests a member's removal, unless a change is pending.
    pub(super) fn remove(self: &Rc<Self>, at: usize) {
        if self.changes() || !self.is_member(at) {
            return;
        }
        self.set_membership(at, Membership::Leaving);
        let world = Rc::clone(self);
        executor::spawn_on(None, async move { world.request_change(at).await });
    }

    /// Sends a node's pending change to a random live member, and records a success. A rejection is final
    /// only once the faults are healed.
    async fn request_change(&self, at: usize) -> Option<Changed> {
        let change = match self.membership(at) {
            Membership::Joining => {
                MembershipChange { id: at, name: name(at), action: Action::Add(address(at)) }
            }
            Membership::Leaving => MembershipChange { id: at, name: name(at), action: Action::Remove(None) },
            Membership::Member | Membership::Gone => return None,
        };
        let running: Vec<usize> = self.with_membership(Membership::Member);
        let running: Vec<usize> = running.into_iter().filter(|at| self.is_up(*at)).collect();
        let via = executor::draw(|random| running.get(random.random_range(0..running.len().max(1))).copied());
        let via = via.flatten()?;
        let roster = self.members.borrow()[via].running.as_ref().map(|(_, running)| running.roster())?;
        let changed = executor::spawn_on(Some(via), async move { roster.submit(change).await }).await.ok()?;
        match (&changed, self.membership(at)) {
            (Changed::Done | Changed::Learning, Membership::Joining) => {
                self.set_membership(at, Membership::Member)
            }
            (Changed::Done, Membership::Leaving) => self.set_membership(at, Membership::Gone),
            _ => {}
        }
        Some(changed)
    }

    /// Retries pending changes until they succeed or are rejected for good.
    async fn finish_changes(&self, begun: Instant) {
        let mut refusals = 0;
        while self.changes() {
            assert!(begun.elapsed() < RECOVERY_MAX, "a membership change is stuck: {:?}", self.statuses());
            for at in 0..self.count() {
                // An earlier leader may have appended a rejected change, and that entry may still commit.
                if let Some(Changed::Refused(_)) = self.request_change(at).await {
                    refusals += 1;
                    let (joins, last) = (self.membership(at) == Membership::Joining, refusals >= REFUSALS);
                    if last {
                        self.set_membership(at, if joins { Membership::Gone } else { Membership::Member });
                    }
                }
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Whether a snapshot may replace the state of every member. One with writes from before its first marker would need a
    /// repair instead.
    pub(super) fn all_are_recorded(&self) -> bool {
        let mut members = self.members.borrow_mut();
        for member in members.iter_mut() {
            let running = member.running.as_ref();
            member.is_recorded |= running.is_some_and(|(handle, _)| handle.trail().position().is_recorded());
        }
        members.iter().all(|member| member.is_recorded)
    }

    /// Starts a snapshot and log purge in the background, if the member runs.
    pub(super) fn compact(self: &Rc<Self>, at: usize) {
        let world = Rc::clone(self);
        executor::spawn_on(Some(at), async move {
            let compacting = {
                let members = world.members.borrow();
                members[at].running.as_ref().map(|(_, running)| running.compact())
            };
            if let Some(compacting) = compacting {
                // It fails if the member stops.
                let _ = compacting.await;
            }
        });
    }

    fn tick(&self) -> u64 {
        self.time.set(self.time.get() + 1);
        self.time.get()
    }

    /// Spawns a client that calls random members until `settle`.
    pub(super) fn spawn_client(self: &Rc<Self>) {
        let world = Rc::clone(self);
        executor::spawn_on(None, async move {
            while !world.stopping.get() {
                let (at, counter, call) = executor::draw(|random| {
                    let call = if random.random_ratio(1, 2) { Call::Add } else { Call::Read };
                    (random.random_range(0..world.count()), random.random_range(0..COUNTERS.len()), call)
                })
                .unwrap_or((0, 0, Call::Read));
                if let Some(handle) = world.handle(at) {
                    world.call(&handle, COUNTERS[counter], call).await;
                }
                sleep(executor::random_below(THINK_TIME_MAX).unwrap_or(THINK_TIME_MAX)).await;
            }
        });
    }

    pub(super) async fn call(&self, handle: &GroupHandle, counter: &'static str, call: Call) -> Outcome {
        if let Some(upgrade) = self.workload.upgrade(self.time.get()) {
            // If it fails, a later one follows.
            let _ = handle.execute_unchecked(upgrade).await;
        }
        let begun = self.tick();
        let answer = match call {
            Call::Add => handle.execute(self.workload.increment(counter, begun)).await,
            Call::Read => handle.query(self.workload.read(counter)).await,
        };
        let outcome = match answer {
            Ok(answer) => Outcome::Answered(self.workload.value(&answer)),
            Err(Failure::OutcomeUnknown(_)) => Outcome::Unknown,
            Err(Failure::Unavailable(_) | Failure::Overloaded { .. }) => Outcome::Refused,
            Err(malformed @ Failure::Malformed(_)) => panic!("{malformed}"),
        };
        let ended = self.tick();
        let operation = Operation { call, outcome, begun, ended };
        self.histories.borrow_mut().entry(counter).or_default().push(operation);
        outcome
    }

    /// Asserts that members have equal checksums at equal log indexes.
    pub(super) async fn compare_states(&self) {
        for at in 0..self.count() {
            let Some(handle) = self.handle(at) else { continue };
            let Ok((index, sum)) = handle.checksum().await else { continue };
            let (first, whose) = *self.states.borrow_mut().entry(index).or_insert((sum, at));
            assert_eq!(sum, first, "members {at} and {whose} have different states at {index}");
            self.compared.borrow_mut().extend((whose != at).then_some(index));
        }
    }

    /// Whether all members are ready voters, and no change is pending.
    pub(super) fn all_serve(&self) -> bool {
        let mut members = self.with_membership(Membership::Member).into_iter();
        !self.changes() && members.all(|at| self.handle(at).is_some_and(|handle| serves(&handle)))
    }

    /// Waits until all members serve and converge, then checks the histories.
    pub(super) async fn settle(&self) -> Summary {
        self.stopping.set(true);
        let begun = Instant::now();
        self.finish_changes(begun).await;
        while !self.all_serve() {
            assert!(begun.elapsed() < RECOVERY_MAX, "not all serve again: {:?}", self.statuses());
            sleep(Duration::from_millis(50)).await;
        }
        let members = self.with_membership(Membership::Member);
        for counter in COUNTERS {
            for at in members.iter().copied() {
                let handle = self.handle(at).unwrap();
                for call in [Call::Add, Call::Read] {
                    // A leader that was paused may just be about to hear of its successor.
                    while !matches!(self.call(&handle, counter, call).await, Outcome::Answered(_)) {
                        let serves = begun.elapsed() < RECOVERY_MAX;
                        assert!(serves, "member {at} answers no {call:?}: {:?}", self.statuses());
                    }
                }
            }
        }
        // Until the statuses show these calls.
        sleep(Duration::from_millis(150)).await;
        let begun = Instant::now();
        while !self.have_converged() {
            assert!(begun.elapsed() < RECOVERY_MAX, "not all catch up: {:?}", self.statuses());
            sleep(Duration::from_millis(50)).await;
        }
        self.compare_states().await;
        let says_it_serves =
            |at: &usize| self.handle(*at).is_some_and(|handle| handle.status().not_ready_because.is_none());
        while let Some(at) = self.with_membership(Membership::Gone).into_iter().find(says_it_serves) {
            let hears_of_it = begun.elapsed() < RECOVERY_MAX;
            assert!(hears_of_it, "member {at} was removed, and thinks that it serves: {:?}", self.statuses());
            sleep(Duration::from_millis(50)).await;
        }
        let histories = self.histories.borrow();
        for (counter, history) in histories.iter() {
            if let Some(why) = violation(history) {
                panic!("the history of {counter:?} is not linearizable: {why}");
            }
        }
        if let Some(lost) = self.network.take_lost_ack() {
            panic!("a follower has lost entries: {lost}");
        }
        let all = || histories.values().flatten();
        let answered = all().filter(|operation| matches!(operation.outcome, Outcome::Answered(_))).count();
        let (states, gone) = (self.compared.borrow().len(), self.with_membership(Membership::Gone).len());
        let added = self.count() - self.initial_members;
        let failed = self.failed.get();
        Summary { operations: all().count(), answered, states, added, removed: gone, failed }
    }

    fn have_converged(&self) -> bool {
        let members = self.with_membership(Membership::Member).into_iter();
        let mut applied = members.map(|at| self.handle(at).map(|handle| handle.status().applied));
        let first = applied.next().flatten();
        first.is_some() && applied.all(|other| other == first)
    }

    pub(super) fn statuses(&self) -> Vec<Option<crate::GroupStatus>> {
        (0..self.count()).map(|at| self.handle(at).map(|handle| handle.status())).collect()
    }
}

pub(super) fn serves(handle: &GroupHandle) -> bool {
    let status = handle.status();
    status.not_ready_because.is_none()
        && matches!(status.protocol, Some(Protocol::Raft { role: "leader" | "follower", .. }))
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) operations: usize,
    pub(super) answered: usize,
    /// Log indexes at which states were compared.
    pub(super) states: usize,
    /// Requested additions.
    pub(super) added: usize,
    /// Nodes that were removed, or not added.
    pub(super) removed: usize,
    /// Members that exited on a disk failure.
    pub(super) failed: usize,
}
