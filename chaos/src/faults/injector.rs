//! Injects a plan's faults, and watches for unexpected exits.
//!
//! Spares a majority of each database and one frontend of each role, unless a step targets the whole group.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agora_admin::{Checksums, Condition};
use agora_runtime::Role;
use agora_workload::network::{Cut, Gray, Network};
use futures::TryFutureExt;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::disks::Disks;
use super::fault::{Count, Fault, Means, Target};
use super::plan::Plan;
use super::step::Step;
use super::timeline::{Happening, Timeline};
use crate::liveness::Stalls;
use crate::subject::{Subject, SubjectError};

/// Time limit for resolving a target. There may be no leader to kill.
const SEARCH_WITHIN: Duration = Duration::from_secs(2);
const SEARCH_PAUSE: Duration = Duration::from_millis(200);
const INSPECT_EVERY: Duration = Duration::from_millis(250);
/// A port may be in use for a moment after its process was killed.
const RESTART_TRIES: u32 = 20;
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// A failure to inject or revert a fault.
#[derive(Debug, thiserror::Error)]
pub enum InjectError {
    /// A process can't be controlled, or does not recover.
    #[error(transparent)]
    Cluster(#[from] SubjectError),
    /// A disk, clock or link fault can't be applied.
    #[error("can't inject a machine fault into {process}: {error}")]
    Sabotage {
        /// The process's name.
        process: String,
        /// The cause.
        error: std::io::Error,
    },
    /// A data directory can't be deleted.
    #[error("can't delete the data of {process}: {error}")]
    Wipe {
        /// The process's name.
        process: String,
        /// The cause.
        error: std::io::Error,
    },
}

impl InjectError {
    /// Whether a process under test failed, rather than the chaos tool.
    #[must_use]
    pub(crate) fn is_of_process(&self) -> bool {
        matches!(self, InjectError::Cluster(error) if error.is_of_process())
    }
}

/// Injects faults into a cluster.
#[derive(Clone, Debug)]
pub struct Injector {
    pub(super) cluster: Subject,
    /// Time limit for a process to become ready after a fault is reverted.
    pub(super) ready_within: Duration,
    network: Option<Network>,
    disks: Disks,
    stalls: Option<Stalls>,
    pub(super) timeline: Arc<Timeline>,
    /// Victims that have not recovered yet.
    pub(super) hit: Arc<Mutex<BTreeSet<String>>>,
    /// Victims whose fault is expected to make them exit.
    may_exit: Arc<Mutex<BTreeSet<String>>>,
    /// See [`Injector::unruly`].
    unruly: Arc<Mutex<Vec<String>>>,
}

/// The result of [`Injector::inspect`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    /// Unexpected exits.
    pub died: Vec<String>,
    /// A failure of the chaos tool while restarting a process.
    pub failure: Option<String>,
}

impl Injector {
    /// Creates an injector. Link faults need `network`.
    #[must_use]
    pub fn new(
        cluster: Subject,
        network: Option<Network>,
        timeline: Arc<Timeline>,
        ready_within: Duration,
    ) -> Self {
        let (disks, stalls, hit, may_exit, unruly) = Default::default();
        Injector { cluster, ready_within, network, disks, stalls, timeline, hit, may_exit, unruly }
    }

    /// Makes every kill a power cut of these disks.
    pub(crate) fn with_disks(self, disks: Disks) -> Self {
        Injector { disks, ..self }
    }

    /// Makes every gray fault last while writes are stalled.
    pub(crate) fn with_stalls(self, stalls: Stalls) -> Self {
        Injector { stalls: Some(stalls), ..self }
    }

    /// See [`Stalls::wait_out`].
    pub(crate) async fn wait_out_stalls(&self) {
        if let Some(stalls) = &self.stalls {
            stalls.wait_out().await;
        }
    }

    /// Runs the plan, and waits for its victims to recover.
    ///
    /// After `enough`, no new fault starts. `stop` also reverts active faults at once, and skips the wait.
    ///
    /// # Errors
    /// A fault can't be injected or reverted, or a process does not recover.
    pub(crate) async fn carry_out(
        &self,
        plan: &Plan,
        enough: &CancellationToken,
        stop: &CancellationToken,
    ) -> Result<(), InjectError> {
        let begin = Instant::now();
        let mut active = JoinSet::new();
        // Each of these is injected once, however long the recoveries before it take.
        let mut owed: BTreeSet<Fault> =
            plan.steps.iter().filter(|step| step.patient).map(|step| step.fault).collect();
        for step in &plan.steps {
            tokio::select! {
                () = stop.cancelled() => break,
                () = enough.cancelled() => break,
                () = sleep_until(begin + step.at) => {}
            }
            let (fault, target) = (step.fault, step.target.to_string());
            if !owed.remove(&fault) && begin.elapsed() > plan.length {
                // Earlier steps used up the time waiting for targets.
                let why = "the run is over".to_owned();
                self.timeline.add(Happening::LeftOut { fault, target, why });
                continue;
            }
            // A patient step waits for earlier victims to recover.
            let deadline = Instant::now() + if step.patient { self.ready_within } else { Duration::ZERO };
            let mut names = self.choose(step).await;
            let is_running = || !stop.is_cancelled() && !enough.is_cancelled();
            while names.is_empty() && Instant::now() < deadline && is_running() {
                sleep(SEARCH_PAUSE).await;
                names = self.choose(step).await;
            }
            if names.is_empty() {
                // The cluster has not recovered, so the other steps would wait as long in vain.
                owed.clear();
                let why = "too many processes are down, or none has that role".to_owned();
                self.timeline.add(Happening::LeftOut { fault, target, why });
                continue;
            }
            let (injector, step, stop) = (self.clone(), *step, stop.clone());
            active.spawn(async move {
                match (step.gray, names.as_slice()) {
                    (Some(gray), [name]) => injector.degrade(&step, gray, name, &stop).await,
                    _ if step.fault == Fault::Roll => injector.roll(&step, &names, &stop).await,
                    _ => injector.inflict(&step, &names, &stop).await,
                }
            });
        }
        let mut all = Ok(());
        while let Some(done) = active.join_next().await {
            // These tasks neither panic nor are aborted. Join all of them, so that each reverts its fault.
            all = all.and(done.unwrap_or(Ok(())));
        }
        all
    }

    /// Picks the step's victims and marks them as hit.
    async fn choose(&self, step: &Step) -> Vec<String> {
        let mut candidates = timeout(SEARCH_WITHIN, self.candidates(step.target)).await.unwrap_or_default();
        let count = match (step.target.count(), step.target.role()) {
            (Count::All, _) | (_, None) => candidates.len(),
            (Count::Minority, Some(role)) => max_down(role, candidates.len()),
            (Count::Two, _) => 2,
            (Count::One, _) => 1,
        };
        let pick = step.pick as usize;
        let first = pick.checked_rem(candidates.len()).unwrap_or(0);
        candidates.rotate_left(first);
        if let (Count::Two, [_, others @ ..]) = (step.target.count(), candidates.as_mut_slice()) {
            // Pick the link's two ends independently.
            let second = (pick / 16).checked_rem(others.len()).unwrap_or(0);
            others.rotate_left(second);
        }
        let chosen: Vec<String> = candidates.into_iter().take(count).collect();
        let mut hit = self.hit.lock();
        // `inspect` may have claimed a crashed process meanwhile.
        if chosen.iter().any(|name| hit.contains(name)) {
            return Vec::new();
        }
        hit.extend(chosen.iter().cloned());
        chosen
    }

    /// The processes that may be hit now.
    async fn candidates(&self, target: Target) -> Vec<String> {
        let Ok(status) = self.cluster.status(Checksums::Skip).await else { return Vec::new() };
        let hit = self.hit.lock().clone();
        let is_member = |role| target.role().is_none_or(|wanted| wanted == role);
        let members: Vec<_> = status.processes.iter().filter(|process| is_member(process.role)).collect();
        let up: Vec<_> = members
            .iter()
            .filter(|process| process.condition == Condition::Up && !hit.contains(&process.name))
            .collect();
        let names = up.iter().map(|process| process.name.clone());
        // Group and minority faults need every member up, because a node that is catching up may lack
        // acknowledged writes. Both ends of a cut link count as down, since either may fall behind.
        let hits = match (target.count(), target.role()) {
            (Count::All | Count::Minority, _) | (_, None) => {
                return if up.len() == members.len() { names.collect() } else { Vec::new() };
            }
            (Count::Two, Some(role)) => (2, role),
            (Count::One, Some(role)) => (1, role),
        };
        if members.len() - up.len() + hits.0 > max_down(hits.1, members.len()) {
            return Vec::new();
        }
        match (target, status.product_leader(), status.customer_sequencer()) {
            (Target::ProductLeader, Some(leader), _) => names.filter(|name| name == leader).collect(),
            (Target::ProductFollower, Some(leader), _) => names.filter(|name| name != leader).collect(),
            (Target::CustomerSequencer, _, Some(owner)) => names.filter(|name| name == owner).collect(),
            // The leader or sequencer is unknown.
            (Target::ProductLeader | Target::ProductFollower | Target::CustomerSequencer, ..) => Vec::new(),
            _ => names.collect(),
        }
    }

    /// Restarts the processes one after the other.
    async fn roll(&self, step: &Step, names: &[String], stop: &CancellationToken) -> Result<(), InjectError> {
        for name in names {
            if !stop.is_cancelled() {
                let immediate = Step { lasts: Duration::ZERO, ..*step };
                self.inflict(&immediate, std::slice::from_ref(name), stop).await?;
            }
            self.hit.lock().remove(name);
        }
        Ok(())
    }

    /// Injects a fault, holds it, reverts it and waits for recovery. `stop` cuts the waits short.
    async fn inflict(
        &self,
        step: &Step,
        names: &[String],
        stop: &CancellationToken,
    ) -> Result<(), InjectError> {
        let Step { fault, target, .. } = *step;
        for name in names {
            let part = match names {
                [one, other] if step.target.count() == Count::Two => format!("link {one} to {other}"),
                _ => target.to_string(),
            };
            self.timeline.add(Happening::Began { fault, process: name.clone(), part });
        }
        let cuts = cuts(fault, names);
        if let Some(network) = &self.network {
            cuts.iter().for_each(|cut| network.inflict(cut.clone()));
        }
        let begun = join_all(names.iter().map(|name| self.begin(fault, name))).await;
        let mut all: Result<(), InjectError> = begun.into_iter().collect();
        if all.is_ok() {
            stop.run_until_cancelled(sleep(step.lasts)).await;
        }
        // Revert even after an error, because an existing cluster outlives the run.
        if let Some(network) = &self.network {
            cuts.iter().for_each(|cut| network.heal(cut));
        }
        for name in names {
            let undone = self.undo(fault, name).await;
            if undone.is_ok() {
                self.timeline.add(Happening::Undone { fault, process: name.clone() });
            }
            all = all.and(undone);
        }
        all?;
        for name in names {
            self.recover(fault, name, stop).await?;
        }
        Ok(())
    }

    /// [`Injector::inflict`] for a gray fault.
    async fn degrade(
        &self,
        step: &Step,
        gray: Gray,
        name: &str,
        stop: &CancellationToken,
    ) -> Result<(), InjectError> {
        let (fault, process) = (step.fault, name.to_owned());
        let (Subject::Own(cluster), Some(network)) = (&self.cluster, &self.network) else {
            return Err(InjectError::Sabotage { process, error: std::io::ErrorKind::Unsupported.into() });
        };
        let part = format!("{}, {gray}", step.target);
        self.timeline.add(Happening::Began { fault, process: process.clone(), part });
        let hold = stop.run_until_cancelled(async {
            sleep(step.lasts).await;
            self.wait_out_stalls().await;
        });
        if gray == Gray::StarvedCpu {
            cluster.starve(name, hold).await.map_err(SubjectError::from)?;
        } else {
            let _degraded = network.degrade(name, gray, step.pick as usize);
            hold.await;
        }
        self.timeline.add(Happening::Undone { fault, process });
        self.recover(fault, name, stop).await
    }

    /// Waits until a victim is ready again, or until `stop`.
    pub(super) async fn recover(
        &self,
        fault: Fault,
        name: &str,
        stop: &CancellationToken,
    ) -> Result<(), InjectError> {
        let ready = async { self.cluster.wait_ready_of(&[name], self.ready_within).await };
        let Some(ready) = stop.run_until_cancelled(ready).await else { return Ok(()) };
        ready?;
        self.timeline.add(Happening::Ready { fault, process: name.to_owned() });
        self.hit.lock().remove(name);
        Ok(())
    }

    async fn begin(&self, fault: Fault, name: &str) -> Result<(), InjectError> {
        match fault.means() {
            Means::Kill => {
                self.kill(name).await?;
                let lost = self.disks.lose_unsynced(name).await;
                lost.map_err(|error| InjectError::Sabotage { process: name.to_owned(), error })?;
            }
            Means::Terminate => {
                self.cluster.terminate(name).await?;
                let how = self.cluster.ended_badly(name);
                self.unruly
                    .lock()
                    .extend(how.map(|how| format!("{name} did not shut down gracefully: {how}")));
            }
            Means::Pause => self.cluster.pause(name).await?,
            Means::Wipe => {
                self.kill(name).await?;
                let data = self.cluster.config().data_of(name);
                let deleted = tokio::fs::remove_dir_all(data).await;
                deleted.map_err(|error| InjectError::Wipe { process: name.to_owned(), error })?;
            }
            // Applied through `cuts`.
            Means::Links(..) => {}
            Means::Messages(bad) => {
                self.cluster.impair(|all| _ = all.messages.insert(name.to_owned(), bad)).await
            }
            Means::Sabotage(settings) => {
                if fault == Fault::FullDisk {
                    self.may_exit.lock().insert(name.to_owned());
                }
                self.sabotage(name, settings).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn kill(&self, name: &str) -> Result<(), SubjectError> {
        self.cluster.kill(name).await?;
        if !self.may_exit.lock().contains(name) {
            // Record a preceding crash now: the process may be restarted before `inspect` sees it.
            self.unruly.lock().extend(self.cluster.ended_by_itself(name));
        }
        Ok(())
    }

    async fn undo(&self, fault: Fault, name: &str) -> Result<(), InjectError> {
        match fault.means() {
            Means::Kill | Means::Terminate | Means::Wipe => self.restart(name).await?,
            Means::Pause => self.cluster.resume(name).await?,
            Means::Links(..) => {}
            Means::Messages(_) => self.cluster.impair(|all| _ = all.messages.remove(name)).await,
            Means::Sabotage(_) => {
                self.sabotage(name, "").await?;
                if fault == Fault::FullDisk {
                    // Restart it whether or not it wrote anything and exited.
                    self.restart(name).await?;
                    self.may_exit.lock().remove(name);
                }
            }
        }
        Ok(())
    }

    /// Writes or clears a process's sabotage file.
    async fn sabotage(&self, name: &str, settings: &str) -> Result<(), InjectError> {
        let directory = self.cluster.config().data.join("sabotage");
        let write = |()| tokio::fs::write(directory.join(name), settings);
        let written = tokio::fs::create_dir_all(&directory).and_then(write).await;
        written.map_err(|error| InjectError::Sabotage { process: name.to_owned(), error })
    }

    pub(super) async fn restart(&self, name: &str) -> Result<(), SubjectError> {
        let mut tries = 0;
        while let Err(error) = self.cluster.restart(name).await {
            tries += 1;
            if tries == RESTART_TRIES {
                return Err(error);
            }
            sleep(RESTART_PAUSE).await;
        }
        Ok(())
    }

    /// Kills all processes at once and restarts them, to test durability.
    ///
    /// # Errors
    /// As [`Injector::carry_out`].
    pub(crate) async fn cut_power(&self, stop: &CancellationToken) -> Result<(), InjectError> {
        let names = self.cluster.names();
        self.hit.lock().extend(names.iter().cloned());
        let step = Step {
            at: Duration::ZERO,
            fault: Fault::KillEverything,
            target: Target::Everything,
            pick: 0,
            lasts: Duration::ZERO,
            patient: false,
            gray: None,
            mishap: None,
        };
        self.inflict(&step, &names, stop).await
    }

    /// Lists victims that did not shut down gracefully, or had already crashed when they were to be killed.
    #[must_use]
    pub(crate) fn unruly(&self) -> Vec<String> {
        self.unruly.lock().clone()
    }

    /// Records and restarts processes that exit unexpectedly, until `stop`.
    pub async fn inspect(&self, stop: &CancellationToken) -> Inspection {
        let mut inspection = Inspection::default();
        while stop.run_until_cancelled(sleep(INSPECT_EVERY)).await.is_some() {
            // An unresponsive launcher is reported by the calls that control processes.
            let survey = async { self.cluster.died().await.unwrap_or_default() };
            for (name, how) in unexcused(&self.may_exit, survey).await {
                self.timeline.add(Happening::Died { process: name.clone(), how: how.clone() });
                inspection.died.push(format!("{name}: {how}"));
                self.hit.lock().insert(name.clone());
                if let Err(error) = self.restart_and_wait(&name).await {
                    let message = format!("{name} can't be restored: {error}");
                    match error.is_of_process() {
                        true => inspection.died.push(message),
                        false => inspection.failure = Some(message),
                    }
                    return inspection;
                }
            }
        }
        inspection
    }

    async fn restart_and_wait(&self, name: &str) -> Result<(), SubjectError> {
        self.restart(name).await?;
        self.cluster.wait_ready_of(&[name], self.ready_within).await?;
        self.hit.lock().remove(name);
        Ok(())
    }
}

/// The exits that a survey finds, except those that a fault allowed at its start or its end.
async fn unexcused(
    may_exit: &Mutex<BTreeSet<String>>,
    survey: impl Future<Output = Vec<(String, String)>>,
) -> Vec<(String, String)> {
    let before = may_exit.lock().clone();
    let mut died = survey.await;
    died.retain(|(name, _)| !before.contains(name) && !may_exit.lock().contains(name));
    died
}

/// The link cuts that implement a fault.
fn cuts(fault: Fault, names: &[String]) -> Vec<Cut> {
    let Means::Links(direction, flow) = fault.means() else { return Vec::new() };
    match (fault, names) {
        (Fault::CutLink | Fault::CutOneWay, [one, other]) => {
            vec![Cut { peer: Some(other.clone()), ..Cut::of(one, direction, flow) }]
        }
        _ => names.iter().map(|name| Cut::of(name, direction, flow)).collect(),
    }
}

/// How many of a role's `all` processes may be down within the availability guarantee. Purchases need a
/// lone financial service, so only some plans target it.
pub(super) fn max_down(role: Role, all: usize) -> usize {
    match role {
        Role::Customer | Role::Product => all.saturating_sub(1) / 2,
        Role::Buyer | Role::Seller => all.saturating_sub(1),
        Role::Financial => (all.saturating_sub(1) / 2).max(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::{Direction, Flow};

    #[test]
    fn a_majority_and_one_frontend_of_each_kind_always_stay() {
        assert_eq!([1, 2, 3, 4, 5].map(|all| max_down(Role::Product, all)), [0, 0, 1, 1, 2]);
        assert_eq!([1, 4].map(|all| max_down(Role::Buyer, all)), [0, 3]);
    }

    #[tokio::test]
    async fn a_fault_that_ends_or_begins_during_a_survey_excuses_only_its_victim() {
        let may_exit = Mutex::new(BTreeSet::from(["ended".to_owned()]));
        let exit = |name: &str| (name.to_owned(), "exit code 1".to_owned());
        let survey = async {
            *may_exit.lock() = ["begun".to_owned()].into();
            ["ended", "begun", "crashed"].map(exit).into()
        };
        assert_eq!(unexcused(&may_exit, survey).await, [exit("crashed")]);
        assert_eq!(unexcused(&may_exit, async { vec![exit("ended")] }).await, [exit("ended")]);
    }

    #[test]
    fn a_link_is_cut_once_and_between_its_ends_only() {
        let names = ["product-1".to_owned(), "product-3".to_owned()];
        let cut = |direction| Cut {
            peer: Some("product-3".into()),
            ..Cut::of("product-1", direction, Flow::Stalled)
        };
        assert_eq!(cuts(Fault::CutLink, &names), [cut(Direction::Both)]);
        assert_eq!(cuts(Fault::CutOneWay, &names), [cut(Direction::Mute)]);
        assert_eq!(cuts(Fault::Isolate, &names).len(), 2);
        assert_eq!(cuts(Fault::Kill, &names), []);
    }
}
