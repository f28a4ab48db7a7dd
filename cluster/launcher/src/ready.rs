//! Waits until all processes are ready, or enough of them to serve.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agora_admin::{Alarm, ClusterError, ClusterStatus};
use agora_runtime::Role;
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::process::{Life, Process, Spec};

/// Polling backs off between these intervals, to leave the CPU to the starting processes.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
const ALARM_INTERVAL: Duration = Duration::from_millis(500);
/// A node with a corrupt file may still vote, so a sound minority gets this long to win an election.
const ELECTION_GRACE: Duration = Duration::from_secs(5);

impl Cluster {
    /// Waits until every running local process is ready.
    ///
    /// # Errors
    /// One of them exits, or `within` elapses.
    pub async fn wait_ready(&self, within: Duration) -> Result<(), ClusterError> {
        let mut running = self.local();
        running.retain(|process| process.life() != Life::NotStarted && !process.life().is_down());
        self.wait_for(&running, within).await
    }

    /// Waits until these processes are ready.
    ///
    /// # Errors
    /// One of them is unknown or exits, or `within` elapses.
    pub async fn wait_ready_of(&self, names: &[&str], within: Duration) -> Result<(), ClusterError> {
        let processes = names.iter().map(|name| self.named(name)).collect::<Result<Vec<_>, _>>()?;
        self.wait_for(&processes, within).await
    }

    /// Waits until all local processes are ready. If some exit or exceed `all_within`, it settles for a
    /// majority of each database and one local process of each other role. Returns why the rest are not
    /// ready.
    ///
    /// # Errors
    /// Too many exit, or are not ready within `enough_within`.
    pub async fn wait_serving(
        &self,
        all_within: Duration,
        enough_within: Duration,
    ) -> Result<Vec<ClusterError>, ClusterError> {
        let began = Instant::now();
        let mut deadline = began + all_within;
        loop {
            match self.serving_at(began, deadline).await {
                Err(ClusterError::NotReady { .. }) if began.elapsed() < enough_within => {
                    deadline = Instant::now() + POLL_INTERVAL_MAX;
                }
                outcome => return outcome,
            }
        }
    }

    /// The processes that missed the deadline of their latest wait.
    pub fn late(&self) -> Vec<String> {
        let late = self.local().into_iter().filter(|process| process.is_late.load(Ordering::Relaxed));
        late.map(|process| process.spec.name.clone()).collect()
    }

    /// Returns once there are lasting alarms, and they explain each running process that is not ready. Waiting any
    /// longer for the startup is then of no use. If they keep a store from serving, the other processes get only
    /// `others_within`. The result names the processes that have exited.
    pub async fn wait_for_alarms(&self, others_within: Duration) -> Vec<ClusterError> {
        let (began, mut out_since) = (Instant::now(), None);
        loop {
            tokio::time::sleep(ALARM_INTERVAL).await;
            let status = self.status_of_groups().await;
            let has_alarm = status.processes.iter().any(|node| node.lasting_alarm().is_some());
            let is_out = Role::GROUPS.into_iter().any(|role| status.awaits_operator(role));
            out_since = is_out.then(|| out_since.unwrap_or_else(Instant::now));
            let out_for = out_since.map_or(Duration::ZERO, |since| since.elapsed());
            let is_overdue = out_for >= ELECTION_GRACE && began.elapsed() >= others_within;
            if is_overdue || has_alarm && self.alarms_explain_all(&status, out_for).await {
                let exited = self.local().into_iter().filter(|it| it.life().is_down());
                return exited.map(|it| died_at_start(&it)).collect();
            }
        }
    }

    async fn alarms_explain_all(&self, status: &ClusterStatus, out_for: Duration) -> bool {
        let is_out = status.awaits_operator(Role::Customer) || status.awaits_operator(Role::Product);
        for process in self.local() {
            let (Spec { name, role, address, .. }, prober) = (&process.spec, &self.inner.prober);
            let has_alarm = status.of_role(*role).any(|it| it.name == *name && it.lasting_alarm().is_some());
            let probed = match role.is_group() {
                _ if process.life().is_down() || has_alarm => Ok(()),
                true if status.awaits_operator(*role) && out_for >= ELECTION_GRACE => Ok(()),
                // Frontends wait for that database, and so does a new group.
                false if is_out => prober.http_ready(*role, address, "healthz").await,
                true if is_out => prober.ready(*role, address).await,
                _ => prober.serves_shop(*role, address).await,
            };
            if probed.is_err() {
                return false;
            }
        }
        true
    }

    /// Returns a node's lasting alarm once it has one.
    pub(crate) async fn wait_for_alarm_of(&self, name: &str) -> String {
        loop {
            tokio::time::sleep(ALARM_INTERVAL).await;
            if let Some(node) = self.process(name).filter(|process| process.spec.role.is_group())
                && let Ok(alarms) = self.inner.prober.alarms(node.spec.role, &node.spec.address).await
                && let Some(alarm) = alarms.into_iter().find(Alarm::is_lasting)
            {
                return alarm.detail;
            }
        }
    }

    async fn serving_at(&self, began: Instant, deadline: Instant) -> Result<Vec<ClusterError>, ClusterError> {
        let wait =
            |process: Arc<Process>| async move { (self.wait_for_one(&process, deadline).await, process) };
        let mut outcomes: FuturesUnordered<_> = self.local().into_iter().map(wait).collect();
        let (mut dead, mut late_roles, mut late) = (Vec::<(Arc<Process>, _)>::new(), Vec::new(), Vec::new());
        let roles_of = |dead: &[(Arc<Process>, ClusterError)], late_roles: &[Role]| -> Vec<Role> {
            dead.iter().map(|(process, _)| process.spec.role).chain(late_roles.iter().copied()).collect()
        };
        while let Some((outcome, process)) = outcomes.next().await {
            let started_again = dead.extract_if(.., |(process, _)| !process.life().is_down());
            outcomes.extend(started_again.map(|(process, _)| wait(process)));
            let role = process.spec.role;
            match outcome {
                Ok(None) => {}
                Ok(Some(reason)) => {
                    late.push(reason);
                    late_roles.push(role);
                }
                Err(died) if self.serves_without(role, count(&roles_of(&dead, &late_roles), role) + 1) => {
                    dead.push((process, died));
                }
                // Too few are left to serve.
                Err(died) => return Err(died),
            }
        }
        let missing = roles_of(&dead, &late_roles);
        let mut reasons: Vec<_> = dead.into_iter().map(|(_, died)| died).collect();
        if !late.is_empty() {
            let waited = Duration::from_secs(began.elapsed().as_secs());
            let late = ClusterError::NotReady { waited, missing: late };
            // If all local nodes of a database are late, its state is unknown.
            let may_serve = |role: &Role| {
                let is_known = !late_roles.contains(role) || count(&missing, *role) < self.count_here(*role);
                is_known && self.serves_without(*role, count(&missing, *role))
            };
            if !missing.iter().all(may_serve) {
                return Err(late);
            }
            reasons.push(late);
        }
        Ok(reasons)
    }

    /// Whether the cluster can serve without `missing` local processes of this role. Remote database nodes
    /// count as ready.
    fn serves_without(&self, role: Role, missing: usize) -> bool {
        let all = self.processes().iter().filter(|process| process.spec.role == role).count();
        match role {
            Role::Customer | Role::Product | Role::Financial => missing <= all.saturating_sub(1) / 2,
            Role::Buyer | Role::Seller => missing < self.count_here(role),
        }
    }

    fn count_here(&self, role: Role) -> usize {
        self.local().iter().filter(|process| process.spec.role == role).count()
    }

    pub(crate) async fn wait_for(
        &self,
        processes: &[Arc<Process>],
        within: Duration,
    ) -> Result<(), ClusterError> {
        let deadline = Instant::now() + within;
        let outcomes = processes.iter().map(|process| self.wait_for_one(process, deadline));
        // Report the first exit rather than the timeouts that it causes.
        let missing = try_join_all(outcomes).await?;
        let missing: Vec<String> = missing.into_iter().flatten().collect();
        if missing.is_empty() { Ok(()) } else { Err(ClusterError::NotReady { waited: within, missing }) }
    }

    /// Waits for an empty node. The time limit starts anew whenever its snapshot advances, since that may take hours.
    pub(crate) async fn wait_caught_up(
        &self,
        process: &Process,
        within: Duration,
    ) -> Result<(), ClusterError> {
        let mut timer = CatchUpTimer::new(within);
        loop {
            let poll_until = timer.deadline.min(Instant::now() + POLL_INTERVAL_MAX);
            let Some(why) = self.wait_for_one(process, poll_until).await? else { return Ok(()) };
            let condition = self.inner.prober.condition(process.spec.role, &process.spec.address).await;
            if timer.has_expired(condition.and_then(|it| it.snapshot_progress), Instant::now()) {
                return Err(ClusterError::NotReady { waited: within, missing: vec![why] });
            }
        }
    }

    /// Returns `None` once it is ready, or its reason at the deadline.
    async fn wait_for_one(
        &self,
        process: &Process,
        deadline: Instant,
    ) -> Result<Option<String>, ClusterError> {
        let mut life = process.watch();
        let died = life.wait_for(Life::is_down);
        tokio::pin!(died);
        let began = Instant::now();
        loop {
            let probed = tokio::select! {
                _ = &mut died => return Err(died_at_start(process)),
                probed = self.inner.prober.serves_shop(process.spec.role, &process.spec.address) => probed,
            };
            let is_late = probed.is_err() && Instant::now() >= deadline;
            process.is_late.store(is_late, Ordering::Relaxed);
            let Err(why) = probed else { return Ok(None) };
            if is_late {
                return Ok(Some(format!("{}: {why}", process.spec.name)));
            }
            tokio::time::sleep((began.elapsed() / 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
        }
    }
}

/// A deadline that a snapshot's progress renews.
struct CatchUpTimer {
    within: Duration,
    deadline: Instant,
    progress: Option<u64>,
}

impl CatchUpTimer {
    fn new(within: Duration) -> CatchUpTimer {
        CatchUpTimer { within, deadline: Instant::now() + within, progress: None }
    }

    fn has_expired(&mut self, progress: Option<u64>, now: Instant) -> bool {
        if progress.is_some() && progress != self.progress {
            (self.deadline, self.progress) = (now + self.within, progress);
        }
        now >= self.deadline
    }
}

fn count(roles: &[Role], role: Role) -> usize {
    roles.iter().filter(|other| **other == role).count()
}

pub(crate) fn died_at_start(process: &Process) -> ClusterError {
    let how = match process.life() {
        Life::Down { how, .. } => how.to_string(),
        _ => "unknown".to_owned(),
    };
    let log = process.spec.log.clone();
    ClusterError::DiedAtStart { name: process.spec.name.clone(), how, tail: process.log_tail(), log }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_progress_of_a_snapshot_extends_a_catch_up() {
        let mut timer = CatchUpTimer::new(Duration::from_secs(10));
        let start = timer.deadline - timer.within;
        let mut at = |seconds, progress| timer.has_expired(progress, start + Duration::from_secs(seconds));
        assert!(!at(9, Some(1)));
        assert!(!at(18, Some(2)));
        assert!(!at(27, Some(2)));
        assert!(at(28, None));
    }
}
