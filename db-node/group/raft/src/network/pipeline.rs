//! Pipelined replication: a sliding window of appends in flight to one follower.

use agora_group_replica::peer::LinkError;
use agora_group_replica::runtime;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, FuturesOrdered, Stream, StreamExt};

use super::peer::Peer;
use super::schedule::Schedule;
use crate::log::cache::entry_bytes;
use crate::types::{AppendRequest, AppendResult};

const WINDOW_APPENDS: usize = 64;
/// 12 MB/s at a round trip of 20 ms, and two seconds of queue at 1 Mbit/s.
const WINDOW_BYTES: usize = 256 << 10;

type Replied = Result<AppendResult, LinkError>;

struct Pipeline<'a> {
    peer: &'a Peer,
    schedule: Schedule,
    in_flight: FuturesOrdered<BoxFuture<'a, (usize, Replied)>>,
    bytes: usize,
}

/// The replies to these requests, in order, up to and including the first failure.
pub(super) fn replies<'a>(
    peer: &'a Peer,
    requests: BoxStream<'static, AppendRequest>,
) -> impl Stream<Item = Replied> + Send + 'a {
    let pipeline =
        Pipeline { peer, schedule: Schedule::new(requests), in_flight: FuturesOrdered::new(), bytes: 0 };
    stream::unfold(Some(pipeline), |pipeline| async move {
        let mut pipeline = pipeline?;
        let reply = pipeline.next_reply().await?;
        let rest = matches!(reply, Ok(Ok(_))).then_some(pipeline);
        Some((reply, rest))
    })
}

impl Pipeline<'_> {
    async fn next_reply(&mut self) -> Option<Replied> {
        let Peer { network, follower, .. } = self.peer;
        loop {
            // Only its own replies raise a follower's rank, and each of them leads back here.
            let is_spare = network.followers.is_spare(follower);
            let has_room = self.in_flight.len() < WINDOW_APPENDS && self.bytes < WINDOW_BYTES;
            runtime::select! {
                Some((bytes, reply)) = self.in_flight.next() => {
                    self.bytes -= bytes;
                    return Some(reply);
                },
                Some(request) = self.schedule.next(is_spare, &follower.hurry), if has_room => {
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
