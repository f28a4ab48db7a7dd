//! Follows the address changes of customer nodes by polling the group's address book.

use std::sync::Arc;
use std::time::Duration;

use agora_proto::database::status_reply::Group;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::connector::Connector;
use crate::leader::group_status;
use crate::node::{Health, Node};
use crate::nodes::Nodes;

/// Poll intervals while all nodes are healthy, and otherwise.
const SLOW_POLL: Duration = Duration::from_secs(10);
const FAST_POLL: Duration = Duration::from_millis(500);

/// Polls the nodes round-robin. Calls `on_moved` for each node at a new address.
pub(crate) async fn watch(
    nodes: Arc<Nodes>,
    connector: Connector,
    on_moved: impl Fn(Arc<Node>),
    stop: CancellationToken,
) {
    let watched = async {
        let mut polled = Instant::now();
        for turn in 0_usize.. {
            sleep(FAST_POLL).await;
            let (all, now) = (nodes.all(), Instant::now());
            let all_healthy = all.iter().all(|node| node.health(now) == Health::Good);
            if all_healthy && polled.elapsed() < SLOW_POLL {
                continue;
            }
            polled = now;
            let channel = all.get(turn % all.len().max(1)).map(|node| node.channel(&connector));
            let Some(Ok(channel)) = channel else { continue };
            if let Some(Group::Broadcast(group)) = group_status(channel).await {
                nodes.follow(&group.moved).into_iter().for_each(&on_moved);
            }
        }
    };
    tokio::select! {
        () = watched => {}
        () = stop.cancelled() => {}
    }
}
