//! When each append goes to a follower. Only what a commit or a read waits for goes at once.
//!
//! A *spare* follower, one that the fastest quorum does without, gets entries at most once in a [`DELAY`], and so
//! writes and applies many together. openraft also announces each commit in an empty append, which would double the
//! messages. Such a *notice* waits as long for the next entries, which supersede it. Safety depends on neither: both are
//! delays that a network could cause.

use std::time::Duration;

use agora_group_replica::runtime;
use futures::stream::{BoxStream, Fuse, StreamExt};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::log::cache::entry_bytes;
use crate::types::AppendRequest;

/// Half of the heartbeat interval, so a spare follower's appends replace its heartbeats.
const DELAY: Duration = Duration::from_millis(25);
/// An append of this size is worth its cost, and may be one of many for a follower that catches up. It delays no other.
const LARGE_BYTES: usize = 16 << 10;

pub(super) struct Schedule {
    /// openraft builds each request when it is polled, with all entries up to then.
    requests: Fuse<BoxStream<'static, AppendRequest>>,
    notice: Option<AppendRequest>,
    /// In the past at first, since the first append may be a heartbeat or a probe.
    delay_until: Instant,
}

impl Schedule {
    pub(super) fn new(requests: BoxStream<'static, AppendRequest>) -> Schedule {
        Schedule { requests: requests.fuse(), notice: None, delay_until: Instant::now() }
    }

    /// The next append to send, or `None` at the end of the stream. `hurry` ends a delay. Cancel safe.
    pub(super) async fn next(&mut self, is_spare: bool, hurry: &Notify) -> Option<AppendRequest> {
        while !self.requests.is_done() {
            let is_delaying = Instant::now() < self.delay_until;
            let holds_entries = is_delaying && is_spare;
            let due = runtime::select! {
                request = self.requests.next(), if !holds_entries => {
                    self.notice = None;
                    match request? {
                        notice if notice.entries.is_empty() && Instant::now() < self.delay_until => {
                            self.notice = Some(notice);
                            None
                        }
                        request => Some(request),
                    }
                },
                () = sleep_until(self.delay_until), if holds_entries || self.notice.is_some() => self.notice.take(),
                () = hurry.notified(), if is_delaying => {
                    self.delay_until = Instant::now();
                    self.notice.take()
                },
            };
            let Some(request) = due else { continue };
            if !request.entries.is_empty() {
                let is_large = request.entries.iter().map(entry_bytes).sum::<usize>() >= LARGE_BYTES;
                self.delay_until = Instant::now() + if is_large { Duration::ZERO } else { DELAY };
            }
            return Some(request);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::raft as pb;
    use futures::stream;
    use openraft::EntryPayload;
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::types::Entry;
    use crate::wire;

    fn append((commit, entries): (u64, usize)) -> AppendRequest {
        let log_id = wire::log_id(pb::LogId { index: commit, ..pb::LogId::default() });
        AppendRequest {
            vote: wire::vote(pb::Vote::default()),
            prev_log_id: None,
            entries: (0..entries).map(|_| Entry { log_id, payload: EntryPayload::Blank }).collect(),
            leader_commit: Some(log_id),
        }
    }

    /// The commit index and the time in ms of each append that is sent.
    async fn sent(requests: &[(u64, usize)], is_spare: bool, hurry_at_ms: u64) -> Vec<(u64, u128)> {
        let requests = stream::iter(Vec::from_iter(requests.iter().copied().map(append)));
        let mut schedule = Schedule::new(requests.chain(stream::pending()).boxed());
        let (began, hurry, mut sent) = (Instant::now(), Notify::new(), Vec::new());
        let send = async {
            while let Ok(Some(request)) = timeout(10 * DELAY, schedule.next(is_spare, &hurry)).await {
                sent.push((request.leader_commit.unwrap().index, began.elapsed().as_millis()));
            }
        };
        tokio::join!(send, async {
            sleep(Duration::from_millis(hurry_at_ms)).await;
            hurry.notify_one();
        });
        sent
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_travels_with_the_next_entries_or_later_alone_or_at_once_for_a_read() {
        let requests = [(1, 0), (2, 1), (3, 0), (4, 1), (5, 0), (6, 0)];
        assert_eq!(sent(&requests, false, 1000).await, [(1, 0), (2, 0), (4, 0), (6, 25)]);
        assert_eq!(sent(&requests, false, 3).await, [(1, 0), (2, 0), (4, 0), (6, 3)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_spare_follower_gets_small_appends_slowly_unless_it_is_needed() {
        let requests = [(1, 1), (2, 1), (3, LARGE_BYTES), (4, 1)];
        assert_eq!(sent(&requests, true, 1000).await, [(1, 0), (2, 25), (3, 50), (4, 50)]);
        assert_eq!(sent(&requests, true, 3).await, [(1, 0), (2, 3), (3, 28), (4, 28)]);
    }
}
