//! Where nodes have moved to: found out by asking those that are still there, above all when one is not.

use std::sync::Arc;
use std::time::Duration;

use agora_proto::database::status_reply::Group;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::keeper::Connector;
use crate::leader::ask_for_group;
use crate::node::{Health, Node};
use crate::nodes::Nodes;

/// How often it is asked while all nodes answer, and how soon if one does not.
const ASK_AGAIN: Duration = Duration::from_secs(10);
const ASK_SOON: Duration = Duration::from_millis(500);

/// Asks one node after the other who has moved, until told to stop. `came` is told of nodes at new addresses.
pub(crate) async fn watch(
    nodes: Arc<Nodes>,
    connector: Connector,
    came: impl Fn(Arc<Node>),
    stop: CancellationToken,
) {
    let watched = async {
        let mut asked = Instant::now();
        for turn in 0_usize.. {
            sleep(ASK_SOON).await;
            let (all, now) = (nodes.all(), Instant::now());
            let all_answer = all.iter().all(|node| node.health(now) == Health::Good);
            if all_answer && asked.elapsed() < ASK_AGAIN {
                continue;
            }
            asked = now;
            let channel = all.get(turn % all.len().max(1)).map(|node| node.channel(&connector));
            let Some(Ok(channel)) = channel else { continue };
            if let Some(Group::Broadcast(group)) = ask_for_group(channel).await {
                nodes.follow(&group.moved).into_iter().for_each(&came);
            }
        }
    };
    tokio::select! {
        () = watched => {}
        () = stop.cancelled() => {}
    }
}
