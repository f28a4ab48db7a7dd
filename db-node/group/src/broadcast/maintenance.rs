//! Proposes the state machine's own maintenance when it is due.
//!
//! Any member may; to propose it once rather than five times, each waits until it has been due for as long as its
//! index says. The first member acts at once, and the others then find nothing to do.

use std::time::Duration;

use agora_machine::Timestamp;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{GroupHandle, Replica, wall_clock_ms};

/// How often it is asked whether something is due.
const PERIOD: Duration = Duration::from_secs(1);
/// While there is more to do than one command takes, it is asked this often.
const PERIOD_BUSY: Duration = Duration::from_millis(100);
/// How much longer than its predecessor a member waits for others to act.
const STAGGER: Duration = Duration::from_millis(500);

pub(super) async fn run(replica: Replica, group: GroupHandle, me: usize, stop: CancellationToken) {
    let patience = STAGGER * u32::try_from(me).unwrap_or(u32::MAX);
    let mut due_since: Option<Instant> = None;
    let mut period = PERIOD;
    while stop.run_until_cancelled(tokio::time::sleep(period)).await.is_some() {
        period = PERIOD;
        let asked = replica.clone();
        let now = Timestamp(replica.clock().time_base().log_time_ms(wall_clock_ms()));
        let due = tokio::task::spawn_blocking(move || asked.maintenance(now));
        let Ok(Some(command)) = due.await else {
            due_since = None;
            continue;
        };
        if due_since.get_or_insert_with(Instant::now).elapsed() < patience {
            continue;
        }
        // A command that is queued just as the driver ends is never answered, and the node waits for this task.
        let Some(outcome) = stop.run_until_cancelled(group.execute(command)).await else { return };
        match outcome {
            Ok(_) => {
                // By replicated time alone: for a clock that is ahead something is due at any time.
                let asked = replica.clone();
                let more = tokio::task::spawn_blocking(move || asked.maintenance(Timestamp(0)));
                if matches!(more.await, Ok(Some(_))) {
                    period = PERIOD_BUSY;
                }
            }
            // It is still due then, and proposed again.
            Err(failure) => tracing::debug!(%failure, "maintenance was not replicated"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agora_storage::{Directory, Identity};
    use bytes::Bytes;
    use tokio::sync::{mpsc, watch};
    use tokio::time::{sleep, timeout_at};

    use super::*;
    use crate::simulation::machine::{Counters, DUE_BY_CLOCK, add};
    use crate::{Command, GroupStatus, MachineKind};

    /// How much maintenance so many members propose in ten seconds, who have this state at first.
    async fn proposed(members: usize, state: Bytes) -> usize {
        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let store = Directory::open(root.path(), &identity).unwrap().state();
        // All members have the same state, and a command takes a while until it is applied there.
        let kind = MachineKind::of::<Counters>();
        let replica = Replica::open(kind, store).unwrap();
        let apply = |command| replica.apply(&[(Timestamp(0), command)], b"there".to_vec()).unwrap().remove(0);
        apply(state);
        let (commands, mut proposed) = mpsc::channel(10);
        let (queries, status) = (mpsc::channel(1).0, watch::channel(GroupStatus::default()).1);
        let group = GroupHandle::new(kind.check, commands, queries, status, Arc::new(|_| (0, 0)));
        let stop = CancellationToken::new();
        let start = |me| tokio::spawn(run(replica.clone(), group.clone(), me, stop.clone()));
        let members: Vec<_> = (0..members).map(start).collect();
        let (mut count, end) = (0, Instant::now() + Duration::from_secs(10));
        while let Ok(Some(Command { command, answer })) = timeout_at(end, proposed.recv()).await {
            count += 1;
            sleep(Duration::from_millis(300)).await;
            answer.send(Ok(apply(command))).unwrap();
        }
        // The next one is left in the queue, as when the driver ends.
        sleep(2 * PERIOD).await;
        stop.cancel();
        for member in members {
            timeout_at(Instant::now() + PERIOD, member).await.expect("it ends, answered or not").unwrap();
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_due_is_proposed_by_one_member_only() {
        assert_eq!(proposed(3, add("wants-maintenance", 2)).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_due_only_by_a_clock_that_is_ahead_is_not_proposed_all_the_time() {
        let count = proposed(1, add(DUE_BY_CLOCK, 1)).await;
        assert!((2..=10).contains(&count), "{count}");
    }
}
