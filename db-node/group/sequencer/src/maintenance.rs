//! Proposes the state machine's maintenance commands when they are due.
//!
//! Any member may propose them. To avoid duplicates, members wait in proportion to their rank: the first acts
//! at once, and the others then find nothing to do.

use std::time::Duration;

use agora_group_replica::handle::GroupHandle;
use agora_group_replica::replica::Replica;
use agora_group_replica::runtime::wall_clock_ms;
use agora_machine::Timestamp;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const PERIOD: Duration = Duration::from_secs(1);
/// The polling period while there is a backlog.
const PERIOD_BUSY: Duration = Duration::from_millis(100);
/// Additional delay per member with a lower id.
const STAGGER: Duration = Duration::from_millis(500);

pub(crate) async fn run(replica: Replica, group: GroupHandle, me: usize, stop: CancellationToken) {
    let mut due_since: Option<Instant> = None;
    let mut period = PERIOD;
    while stop.run_until_cancelled(tokio::time::sleep(period)).await.is_some() {
        period = PERIOD;
        let state = replica.clone();
        let now = Timestamp(replica.clock().time_base().log_time_ms(wall_clock_ms()));
        let due = tokio::task::spawn_blocking(move || state.maintenance(now));
        let Ok(Some(command)) = due.await else {
            due_since = None;
            continue;
        };
        // Ids have gaps after a removal.
        let rank = group.members().members.iter().position(|member| member.seat == me).unwrap_or(me);
        let delay = STAGGER * u32::try_from(rank).unwrap_or(u32::MAX);
        if due_since.get_or_insert_with(Instant::now).elapsed() < delay {
            continue;
        }
        // A command queued just as the driver exits is never answered, and shutdown joins this task.
        let Some(outcome) = stop.run_until_cancelled(group.execute(command)).await else { return };
        match outcome {
            Ok(_) => {
                // Use log time only: by a clock that runs ahead, something is always due.
                let state = replica.clone();
                let more = tokio::task::spawn_blocking(move || state.maintenance(Timestamp(0)));
                if matches!(more.await, Ok(Some(_))) {
                    period = PERIOD_BUSY;
                }
            }
            // It stays due, and is retried.
            Err(failure) => tracing::debug!(%failure, "maintenance was not replicated"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agora_group_replica::handle::Command;
    use agora_group_replica::machine::MachineKind;
    use agora_group_replica::status::GroupStatus;
    use agora_storage::{Directory, Identity};
    use bytes::Bytes;
    use tokio::sync::mpsc;
    use tokio::time::{sleep, timeout_at};

    use super::*;
    use crate::support::{Counters, DUE_BY_CLOCK, add};

    /// Counts the commands that the members propose in ten seconds, after `state` is applied.
    async fn proposed(members: usize, state: Bytes) -> usize {
        let root = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let store = Directory::open(root.path(), &identity).unwrap().state();
        // The members share one replica, and each command takes a while to commit.
        let kind = MachineKind::of::<Counters>();
        let replica = Replica::open(kind, store).unwrap();
        let apply = |command| replica.apply(&[(Timestamp(0), command)], b"there".to_vec()).unwrap().remove(0);
        apply(state);
        let (commands, mut proposed) = mpsc::channel(10);
        let (queries, status) = (mpsc::channel(1).0, Arc::new(GroupStatus::default));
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
    async fn only_one_member_proposes_maintenance() {
        assert_eq!(proposed(3, add("wants-maintenance", 2)).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_runs_ahead_causes_no_busy_loop() {
        let count = proposed(1, add(DUE_BY_CLOCK, 1)).await;
        assert!((2..=10).contains(&count), "{count}");
    }
}
