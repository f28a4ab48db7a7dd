//! Notices a member that hangs. Such a member can't say so itself: its last status stays published.

use std::time::Duration;

use agora_group::GroupHandle;
use agora_proto::alarm::Kind;
use bytes::Bytes;
use futures::FutureExt;

/// Time is counted in ticks, so that a pause of the whole process counts as one.
const TICK: Duration = Duration::from_millis(500);
/// A member that applied nothing for this long gets a test call, which tells an idle one from a stuck one.
const PROBE_TICKS: u32 = 6;
/// This leaves the test calls longer than a failover.
const STUCK_TICKS: u32 = 16;

/// Raises and clears the alarm, forever. `query` is any cheap query of the state machine.
pub(crate) async fn watch(group: GroupHandle, query: Bytes) {
    let (mut applied, mut quiet_ticks, mut probe) = (0, 0_u32, None::<agora_group::Answer>);
    loop {
        tokio::time::sleep(TICK).await;
        let (status, alarms) = (group.protocol_status(), group.alarms());
        let answer = probe.as_mut().and_then(FutureExt::now_or_never);
        let has_progressed = std::mem::replace(&mut applied, status.applied) != status.applied;
        // The advice to restart would destroy the last copy of a deleted directory.
        let has_known_cause = status.not_ready_because.is_some()
            || is_cut_off(&group)
            || [Kind::Deleted, Kind::Damaged].into_iter().any(|kind| alarms.is_raised(kind));
        if has_progressed || has_known_cause || matches!(answer, Some(Ok(_))) {
            (quiet_ticks, probe) = (0, None);
        } else {
            quiet_ticks = quiet_ticks.saturating_add(1);
        }
        if quiet_ticks >= PROBE_TICKS && (probe.is_none() || answer.is_some()) {
            // A read would overtake entries that wait for a hung disk.
            let has_backlog = status.last > status.applied;
            probe =
                Some(if has_backlog { group.execute_no_op() } else { group.query_unchecked(query.clone()) });
        }
        let why =
            || format!("it is stuck at log position {applied}: check its disk, and restart it if this lasts");
        alarms.set(Kind::Stuck, (quiet_ticks >= STUCK_TICKS).then(why));
    }
}

/// A follower hears from its leader for a while, although both are cut off from the majority.
fn is_cut_off(group: &GroupHandle) -> bool {
    let unreachable = group.diagnostics().unreachable.len();
    unreachable > 0 && 2 * unreachable >= group.members().members.len()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agora_group::GroupStatus;
    use tokio::sync::mpsc::channel;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_member_is_not_ready_while_it_hangs_but_may_be_idle() {
        for last in [0, 1] {
            let ((commands, mut writes), (queries, mut reads)) = (channel(1), channel(1));
            let status = Arc::new(move || GroupStatus { last, ..GroupStatus::default() });
            let group = GroupHandle::new(|_| Ok(()), commands, queries, status, Arc::new(|_| (0, 0)));
            tokio::spawn(watch(group.clone(), Bytes::new()));
            sleep(TICK * (STUCK_TICKS + 1)).await;
            assert!(group.status().not_ready_because.unwrap().contains("stuck"));
            for _ in 0..10 {
                let answer = match last {
                    0 => reads.recv().await.unwrap().answer,
                    _ => writes.recv().await.unwrap().answer,
                };
                answer.send(Ok(Bytes::new())).unwrap();
                sleep(TICK * 2).await;
                assert_eq!(group.status().not_ready_because, None);
            }
        }
    }
}
