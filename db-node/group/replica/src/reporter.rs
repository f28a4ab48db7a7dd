//! Keeps a member's report in the log current. From these the group derives its cluster version, its
//! deduplication budget and the date. A group in which nothing changes writes no reports.
//!
//! The version rises once all members accept it. A member that is lost for good would hold it back for ever, and
//! frontends send the newest commands, so a majority reports for those that it can't reach.

use std::time::Duration;

use agora_machine::{ClusterState, report_command};
use agora_proto::system::Report;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::handle::GroupHandle;
use crate::log_clock::LogClock;
use crate::runtime;

/// How often the recorded report is checked for staleness.
const PERIOD: Duration = Duration::from_millis(500);
/// The polling period while waiting for readiness, or for a report to be applied.
const POLL: Duration = Duration::from_millis(20);
/// A report that is applied here within this time synchronizes the log clock.
const FRESH: Duration = Duration::from_secs(1);
/// A clock offset that has moved less is not reported again.
const OFFSET_STEP_MS: u64 = 500;

/// How long a member must be unreachable before the others report for it.
const ABSENT_AFTER: Duration = Duration::from_secs(5);

/// The fixed fields of a member's report.
#[derive(Clone, Copy, Debug)]
pub struct Reporter {
    /// Its member id.
    pub member: u64,
    /// The highest cluster version that it accepts.
    pub max_version: u32,
    /// The deduplication budget in its cluster file.
    pub dedup_budget_bytes: u64,
}

impl Reporter {
    /// Runs until the member stops. `disk_budget` is reported once history is on disk, and is 0 while that is nearly full.
    pub async fn run(self, group: GroupHandle, disk_budget: watch::Receiver<u64>) {
        let (clock, mut version, mut held_since) = (group.clock(), 0, None);
        while let Some(system) = clock.system().filter(|_| !group.is_stopped()) {
            if std::mem::replace(&mut version, system.cluster.version) != version {
                tracing::info!(version, "cluster version in force");
            }
            let (began, was_synchronized) = (Instant::now(), clock.is_synchronized());
            let is_on_disk = system.cluster.has_history_store();
            let dedup_budget_bytes = if is_on_disk { *disk_budget.borrow() } else { self.dedup_budget_bytes };
            let Some(report) =
                (Reporter { dedup_budget_bytes, ..self }).report(&group, &system.cluster, &clock)
            else {
                sleep(POLL).await;
                continue;
            };
            group.trail().claim(group.members().group, self.member);
            let unreachable =
                Vec::from_iter(group.diagnostics().unreachable.iter().map(|(id, _)| *id as u64));
            let absent = for_the_absent(&report, &system.cluster, &unreachable);
            held_since = held_since.or(Some(began)).filter(|_| !absent.is_empty());
            if held_since.is_some_and(|since| since.elapsed() >= ABSENT_AFTER) {
                for report in absent {
                    tracing::info!(
                        member = report.member,
                        "raising the cluster version without an absent member"
                    );
                    // The next round repeats it if need be.
                    let _ = timeout(FRESH, group.execute_unchecked(report_command(report))).await;
                }
            }
            let is_due = !was_synchronized || !is_on_record(&report, &system.cluster);
            if is_due && timeout(FRESH, replicate(&group, report)).await == Ok(true) {
                clock.synchronize();
            }
            // The first measurement of the offset must not wait: dates may be wrong until it is reported.
            if was_synchronized == clock.is_synchronized() {
                sleep(PERIOD.saturating_sub(began.elapsed())).await;
            }
        }
    }

    /// `None` while this node is not a ready member.
    fn report(self, group: &GroupHandle, cluster: &ClusterState, clock: &LogClock) -> Option<Report> {
        let Reporter { member, max_version, dedup_budget_bytes } = self;
        let list = Some(group.members()).filter(|list| list.since > 0)?;
        let members: Vec<u64> = list.members.iter().map(|member| member.seat as u64).collect();
        let members_since = list.since;
        let reported = cluster.report_of(member).map_or(cluster.clock_offset_ms, |own| own.clock_offset_ms);
        let wall_ms = runtime::wall_clock_ms();
        let measured = wall_ms.wrapping_sub(clock.time_base().log_time_ms(wall_ms)).cast_signed();
        let clock_offset_ms = if measured.abs_diff(reported) > OFFSET_STEP_MS { measured } else { reported };
        (group.protocol_status().not_ready_because.is_none() && members.contains(&member)).then(|| Report {
            member,
            nonce: rand::random(),
            max_version,
            clock_offset_ms,
            dedup_budget_bytes,
            members,
            members_since,
        })
    }
}

/// The reports that take the group to this member's version, once a majority accepts it and all others are unreachable.
/// They leave the clock offset and the budget where they are, and a member that returns replaces its own.
fn for_the_absent(own: &Report, cluster: &ClusterState, unreachable: &[u64]) -> Vec<Report> {
    let accepts =
        |member: &u64| cluster.report_of(*member).is_some_and(|it| it.max_version >= own.max_version);
    let absent: Vec<u64> = cluster.members.keys().copied().filter(|member| !accepts(member)).collect();
    let has_majority = 2 * absent.len() < cluster.members.len();
    if cluster.version >= own.max_version
        || !has_majority
        || !absent.iter().all(|it| unreachable.contains(it))
    {
        return Vec::new();
    }
    let report = |member| Report {
        member,
        clock_offset_ms: cluster.clock_offset_ms,
        dedup_budget_bytes: cluster.dedup_budget_bytes,
        ..own.clone()
    };
    absent.into_iter().map(report).collect()
}

fn is_on_record(report: &Report, cluster: &ClusterState) -> bool {
    let own = cluster.report_of(report.member);
    report.members_since <= cluster.members_since
        && own.map(|own| (own.max_version, own.clock_offset_ms, own.dedup_budget_bytes))
            == Some((report.max_version, report.clock_offset_ms, report.dedup_budget_bytes))
}

/// Whether the report was applied on this node. A follower may get the response before that.
async fn replicate(group: &GroupHandle, report: Report) -> bool {
    let (member, nonce) = (report.member, report.nonce);
    if let Err(failure) = group.execute_unchecked(report_command(report)).await {
        tracing::debug!(%failure, "the member's report will be retried");
        return false;
    }
    while group
        .system()
        .and_then(|system| system.cluster.report_of(member))
        .is_none_or(|own| own.nonce != nonce)
    {
        sleep(POLL).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use agora_machine::{System, Timestamp};

    use super::*;

    /// The version in force once the first member has reported for the absent. 0 stands for one that never reported.
    fn version_reached(accepted: &[u32], unreachable: &[u64]) -> u32 {
        let members = Vec::from_iter(0..accepted.len() as u64);
        let report = |member: u64| Report {
            member,
            max_version: accepted[member as usize],
            members: members.clone(),
            members_since: 1,
            ..Report::default()
        };
        let mut system = System::default();
        let apply = |system: &mut System, report| system.apply(Timestamp(1), &report_command(report), || 0);
        for report in members.iter().copied().map(report).filter(|report| report.max_version > 0) {
            apply(&mut system, report);
        }
        for report in for_the_absent(&report(0), system.cluster(), unreachable) {
            apply(&mut system, report);
        }
        assert!(for_the_absent(&report(0), system.cluster(), unreachable).is_empty(), "nothing is repeated");
        system.cluster().version
    }

    #[test]
    fn a_majority_reaches_its_version_only_without_the_unreachable() {
        const NEW: u32 = agora_machine::CLUSTER_VERSION;
        assert_eq!(version_reached(&[NEW, NEW, 4], &[2]), NEW);
        assert_eq!(version_reached(&[NEW, NEW, 4], &[]), 4, "one that runs speaks for itself");
        assert_eq!(version_reached(&[NEW, 0, NEW, 8, NEW], &[1, 3]), NEW);
        assert_eq!(version_reached(&[NEW, 4, NEW, 8, NEW], &[1]), 4);
        assert_eq!(version_reached(&[NEW, 4, 4], &[1, 2]), 4);
        assert_eq!(version_reached(&[NEW, NEW, 4, 4], &[2, 3]), 4);
        assert_eq!(version_reached(&[4, NEW, NEW], &[0]), 4, "a member that is held back speaks for nobody");
    }
}
