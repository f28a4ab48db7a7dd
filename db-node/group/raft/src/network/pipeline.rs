//! Pipelined replication: a sliding window of appends in flight to one follower.

use std::time::Duration;

use agora_group_replica::peer::LinkError;
use agora_group_replica::runtime;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, Fuse, FuturesOrdered, Stream, StreamExt};
use tokio::time::{Instant, timeout_at};

use super::peer::Peer;
use crate::log::cache::entry_bytes;
use crate::types::{AppendRequest, AppendResult};

const WINDOW_APPENDS: usize = 64;
/// 12 MB/s at a round trip of 20 ms, and two seconds of queue at 1 Mbit/s.
const WINDOW_BYTES: usize = 256 << 10;
/// How long a new commit index waits for entries to travel with. Reads on the follower may wait as long.
const PIGGYBACK_WITHIN: Duration = Duration::from_millis(1);

type Replied = Result<AppendResult, LinkError>;

struct Pipeline<'a> {
    peer: &'a Peer,
    requests: Fuse<BoxStream<'static, AppendRequest>>,
    in_flight: FuturesOrdered<BoxFuture<'a, (usize, Replied)>>,
    bytes: usize,
}

/// The replies to these requests, in order, up to and including the first failure.
pub(super) fn replies<'a>(
    peer: &'a Peer,
    requests: BoxStream<'static, AppendRequest>,
) -> impl Stream<Item = Replied> + Send + 'a {
    let requests = piggyback_commits(requests).boxed().fuse();
    let pipeline = Pipeline { peer, requests, in_flight: FuturesOrdered::new(), bytes: 0 };
    stream::unfold(Some(pipeline), |pipeline| async move {
        let mut pipeline = pipeline?;
        let reply = pipeline.next_reply().await?;
        let rest = matches!(reply, Ok(Ok(_))).then_some(pipeline);
        Some((reply, rest))
    })
}

/// openraft announces each commit in an empty append, which doubles the messages. Any later append supersedes it. The
/// first append of a stream may be a heartbeat or a probe, and so never waits.
fn piggyback_commits(requests: BoxStream<'static, AppendRequest>) -> impl Stream<Item = AppendRequest> {
    stream::unfold(requests.enumerate().fuse(), |mut requests| async move {
        let (position, mut request) = requests.next().await?;
        let due = Instant::now() + PIGGYBACK_WITHIN;
        while position > 0
            && request.entries.is_empty()
            && let Ok(Some((_, later))) = timeout_at(due, requests.next()).await
        {
            request = later;
        }
        Some((request, requests))
    })
}

impl Pipeline<'_> {
    async fn next_reply(&mut self) -> Option<Replied> {
        loop {
            let has_room = self.in_flight.len() < WINDOW_APPENDS && self.bytes < WINDOW_BYTES;
            runtime::select! {
                Some((bytes, reply)) = self.in_flight.next() => {
                    self.bytes -= bytes;
                    return Some(reply);
                },
                Some(request) = self.requests.next(), if has_room => {
                    let bytes: usize = request.entries.iter().map(entry_bytes).sum();
                    match self.peer.append(&request) {
                        Ok(reply) => self.in_flight.push_back(reply.map(move |reply| (bytes, reply)).boxed()),
                        Err(error) => return Some(Err(error)),
                    }
                    self.bytes += bytes;
                },
                else => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::raft as pb;
    use openraft::EntryPayload;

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

    #[tokio::test(start_paused = true)]
    async fn a_commit_travels_with_the_next_entries_or_soon_alone() {
        let requests = stream::iter([(1, 0), (2, 0), (3, 1), (4, 1), (5, 0), (6, 0)].map(append));
        let began = Instant::now();
        let sent = piggyback_commits(requests.chain(stream::pending()).boxed())
            .map(|request| (request.leader_commit.unwrap().index, began.elapsed().as_millis()))
            .take_until(tokio::time::sleep(Duration::from_secs(1)));
        assert_eq!(sent.collect::<Vec<_>>().await, [(1, 0), (3, 0), (4, 0), (6, 1)]);
    }
}
