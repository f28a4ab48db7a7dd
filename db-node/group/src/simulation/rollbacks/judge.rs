//! Plays a story, repairs members as a node would, and checks what the members decide against the truth:
//!
//! 1. **No last copy is given up.** An acknowledged write that a copy has applied stays in some copy, and no group serves
//!    without it beside that copy.
//! 2. **No two replicas differ unnoticed.** Members that serve together end up with the same writes.
//! 3. **Without a rollback, nobody is called diverged,** no member leaves, and all serve in the end.
//!
//! With a rollback, no member may wait for ever in silence: beside a group that serves, each one serves or has left. If none
//! serves, one has left or two refuse each other, which `health` explains.

use std::collections::BTreeMap;
use std::time::Duration;

use agora_lineage::{Logs, Relation, Step, compare, next_step};
use bytes::Bytes;
use rand::Rng;

use super::story::{Event, Load, Story};
use super::{Bug, Group, Report, Setup, Writes, write_command};
use crate::simulation::executor;

pub(super) const LAST_COPY: &str = "the last copy of a write was given up";
pub(super) const DIFFER: &str = "replicas differ unnoticed";
pub(super) const FALSE_ALARM: &str = "there was no rollback";

const PAUSE_MAX: Duration = Duration::from_millis(16);
/// Long enough for two keepalives and an election.
const SETTLE_STEP: Duration = Duration::from_millis(1500);
const SETTLE_STEPS_MAX: usize = 40;

/// How a story has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ending {
    pub(super) serving: Vec<usize>,
    pub(super) left: Vec<usize>,
    pub(super) repairs: usize,
    /// Whether two members call each other diverged.
    pub(super) has_diverged: bool,
    pub(super) acknowledged: usize,
}

/// All that outlasts the revert of one machine.
struct Outside<G: Group> {
    disks: Vec<G::Disk>,
    shelf: BTreeMap<usize, G::Disk>,
    acknowledged: Writes,
    last_write: u64,
    repairs: usize,
}

/// A process can't be cloned, but a run can be repeated. So a story with a revert runs twice with one seed. The first run ends at the
/// revert. The second jumps from the snapshot to there, and only the reverted machine stays as it was.
pub(super) fn tell<G: Group + 'static>(seed: u64, story: &Story, bug: Option<Bug>) -> Ending {
    let position = |wanted: fn(&Event) -> bool| story.events.iter().position(wanted);
    let snapshot = position(|event| matches!(event, Event::Snapshot(_)));
    let jump = snapshot.zip(position(|event| *event == Event::Revert)).map(|(snapshot, revert)| {
        let story = story.clone();
        let first = async move {
            let mut judge = Judge::<G>::new(&story, bug).await;
            judge.play(&story.events[..revert]).await;
            judge.outside()
        };
        (snapshot, revert, executor::run(seed, first).0)
    });
    let story = story.clone();
    let last = async move {
        let (mut judge, mut rest) = (Judge::<G>::new(&story, bug).await, &story.events[..]);
        if let Some((snapshot, revert, outside)) = jump {
            judge.play(&story.events[..snapshot]).await;
            let Event::Snapshot(reverted) = story.events[snapshot] else { unreachable!() };
            judge.jump(reverted, outside);
            rest = &story.events[revert..];
        }
        judge.play(rest).await;
        judge.end().await
    };
    executor::run(seed, last).0
}

struct Judge<G: Group> {
    group: G,
    setup: Setup,
    has_rollback: bool,
    /// The copies that an operator has made or taken out. No member can reach them.
    shelf: BTreeMap<usize, G::Disk>,
    last_write: u64,
    repairs: usize,
}

impl<G: Group> Judge<G> {
    async fn new(story: &Story, bug: Option<Bug>) -> Judge<G> {
        let setup = Setup { members: story.members, bug, acknowledged: Default::default() };
        let (mut group, has_rollback) = (G::new(setup.clone()).await, story.has_rollback());
        while !(0..story.members).all(|at| group.report(at).is_some_and(|report| report.serves)) {
            group.pass(Duration::from_millis(100)).await;
        }
        Judge { group, setup, has_rollback, shelf: BTreeMap::new(), last_write: 0, repairs: 0 }
    }

    fn members(&self) -> std::ops::Range<usize> {
        0..self.setup.members
    }

    fn outside(self) -> Outside<G> {
        let disks = self.members().map(|at| self.group.disk(at)).collect();
        let Judge { setup, shelf, last_write, repairs, .. } = self;
        Outside { disks, shelf, acknowledged: setup.acknowledged.take(), last_write, repairs }
    }

    fn jump(&mut self, reverted: usize, outside: Outside<G>) {
        // The kernel's random numbers are not reverted.
        executor::reseed();
        for (at, disk) in outside.disks.into_iter().enumerate().filter(|(at, _)| *at != reverted) {
            self.group.set_disk(at, Some(disk));
        }
        self.setup.acknowledged.replace(outside.acknowledged);
        self.shelf = outside.shelf;
        self.last_write = outside.last_write;
        self.repairs = outside.repairs;
    }

    async fn play(&mut self, events: &[Event]) {
        for event in events {
            tracing::info!(?event);
            match *event {
                Event::Run(load, ms) => self.run(Some(load), Duration::from_millis(ms)).await,
                Event::Wait(ms) => self.run(None, Duration::from_millis(ms)).await,
                Event::Kill(at) => self.group.kill(at),
                Event::Start(at) => self.group.start(at).await,
                Event::Isolate(at) => self.group.isolate(at),
                Event::Heal => self.group.heal(),
                Event::Purge(at) => self.group.purge(at),
                Event::ClockAhead(at, ms) => self.group.set_clock_ahead(at, ms),
                Event::Restarts(load, count) => self.restart(load, count).await,
                Event::Copy(at) => drop(self.shelf.insert(at, self.group.disk(at))),
                Event::Swap(at) => {
                    if let Some(copy) = self.shelf.insert(at, self.group.disk(at)) {
                        self.group.set_disk(at, Some(copy));
                    }
                }
                Event::Snapshot(_) | Event::Revert => {}
            }
        }
    }

    async fn restart(&mut self, load: Load, count: usize) {
        let (running, protected) = (Vec::from_iter(self.reports().into_keys()), self.protected());
        for _ in 0..count {
            running.iter().for_each(|at| self.group.kill(*at));
            for at in &running {
                self.group.start(*at).await;
            }
            self.group.pass(Duration::from_millis(500)).await;
            self.submit(load, Duration::from_millis(20)).await;
        }
        self.check(&protected).await;
    }

    async fn run(&mut self, load: Option<Load>, time: Duration) {
        let protected = self.protected();
        match load {
            Some(load) => self.submit(load, time).await,
            None => self.group.pass(time).await,
        }
        self.check(&protected).await;
    }

    async fn submit(&mut self, load: Load, mut time: Duration) {
        while !time.is_zero() {
            let command = match load {
                Load::Writes => {
                    self.last_write += 1;
                    write_command(self.last_write)
                }
                Load::Chores => Bytes::from_static(b"\0chore"),
            };
            self.group.submit(executor::draw(|random| random.random_range(self.members())).unwrap(), command);
            let pause = executor::random_below(PAUSE_MAX).unwrap().min(time);
            self.group.pass(pause).await;
            time -= pause;
        }
    }

    /// The writes that must stay in some copy for as long as nobody swaps a disk.
    fn protected(&self) -> Writes {
        &self.applied_anywhere() & &self.setup.acknowledged.borrow()
    }

    async fn check(&mut self, protected: &Writes) {
        self.check_for_false_alarms();
        self.repair().await;
        let mut lost = protected - &self.applied_anywhere();
        if !lost.is_empty() {
            // A crash may have taken them from a state, and then the log has to have them.
            lost = self.members().fold(lost, |lost, at| &lost - &self.group.logged(at));
        }
        assert!(lost.is_empty(), "{LAST_COPY}: {lost:?}");
    }

    fn applied_anywhere(&self) -> Writes {
        self.members().flat_map(|at| self.group.applied(at)).collect()
    }

    fn reports(&self) -> BTreeMap<usize, Report> {
        self.members().filter_map(|at| Some((at, self.group.report(at)?))).collect()
    }

    fn check_for_false_alarms(&self) {
        let reports = if self.has_rollback { BTreeMap::new() } else { self.reports() };
        for (at, own) in &reports {
            assert!(!own.has_left, "{FALSE_ALARM}, but member {at} has left");
            for (other, theirs) in &reports {
                let found = compare(&own.position, &theirs.position);
                let is_alarm = found.relation == Relation::Diverged
                    || !matches!(found.logs, Logs::OneLine | Logs::Disputed);
                assert!(!is_alarm, "{FALSE_ALARM}, but members {at} and {other} compare as {found:?}");
            }
        }
    }

    /// A majority that serves backs the repair of a member that has left. Its old data is deleted at once, not after a day.
    async fn repair(&mut self) {
        let reports = self.reports();
        for (at, damaged) in reports.iter().filter(|(_, report)| report.has_left) {
            let may_delete = |backer: &&Report| {
                backer.serves && next_step(compare(&damaged.position, &backer.position)) == Step::GiveUp
            };
            if 2 * reports.values().filter(may_delete).count() > self.setup.members {
                tracing::info!(at, "repairing");
                self.group.set_disk(*at, None);
                self.repairs += 1;
                return self.group.start(*at).await;
            }
        }
    }

    /// Starts everything, and waits until nothing changes any more.
    async fn end(mut self) -> Ending {
        self.group.heal();
        for at in self.members() {
            self.group.set_clock_ahead(at, 0);
            self.group.start(at).await;
        }
        let mut before = None;
        for _ in 0..SETTLE_STEPS_MAX {
            self.run(None, SETTLE_STEP).await;
            let (ending, applied) =
                (self.ending(), Vec::from_iter(self.members().map(|at| self.applied_index(at))));
            tracing::debug!(reports = ?self.reports());
            let has_converged = ending.serving.iter().all(|at| applied[*at] == applied[ending.serving[0]]);
            // A dispute may end by itself, so it gets all the time there is.
            let is_decided =
                self.is_decided(&ending) && !(ending.serving.is_empty() && ending.left.is_empty());
            if before.replace((ending, applied)) == before && has_converged && is_decided {
                break;
            }
        }
        let ending = self.ending();
        assert!(self.has_rollback || ending.serving.len() == self.setup.members, "{FALSE_ALARM}: {ending:?}");
        assert!(self.is_decided(&ending), "a member neither serves nor leaves: {ending:?}");
        for (at, other) in ending.serving.iter().flat_map(|at| self.members().map(move |other| (*at, other)))
        {
            let [own, theirs] = [at, other].map(|at| self.group.applied(at));
            if ending.serving.contains(&other) {
                assert!(own == theirs, "{DIFFER}: members {at} and {other}, in {:?}", &own ^ &theirs);
            }
            let missed = &(&theirs & &self.setup.acknowledged.borrow()) - &own;
            assert!(missed.is_empty(), "{LAST_COPY}: {at} serves without {missed:?}, which {other} has");
        }
        ending
    }

    fn is_decided(&self, Ending { serving, left, .. }: &Ending) -> bool {
        let reports = self.reports();
        let refuses = |own: &Report| {
            reports.values().any(|other| compare(&own.position, &other.position).logs != Logs::OneLine)
        };
        serving.len() + left.len() == self.setup.members
            || serving.is_empty() && (!left.is_empty() || reports.values().any(refuses))
    }

    fn applied_index(&self, at: usize) -> Option<u64> {
        Some(self.group.report(at)?.position.applied?.index)
    }

    fn ending(&self) -> Ending {
        let reports = self.reports();
        let those =
            |is: fn(&Report) -> bool| reports.iter().filter(|(_, it)| is(it)).map(|(at, _)| *at).collect();
        let has_rival = |own: &Report| {
            reports
                .values()
                .any(|other| compare(&own.position, &other.position).relation == Relation::Diverged)
        };
        Ending {
            serving: those(|report| report.serves),
            left: those(|report| report.has_left),
            repairs: self.repairs,
            has_diverged: reports.values().any(has_rival),
            acknowledged: self.setup.acknowledged.borrow().len(),
        }
    }
}
