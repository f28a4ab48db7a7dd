//! Follows the customer group's members and their addresses, by polling its nodes.

use std::sync::Arc;
use std::time::Duration;

use agora_net::Channel;
use agora_proto::admin::diagnostics_client::DiagnosticsClient;
use agora_proto::admin::{InspectRequest, Inspection};
use agora_proto::database::status_reply::Group;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::connector::{Connector, STATUS_BYTES_MAX};
use crate::leader::{POLL_TIMEOUT, group_status};
use crate::node::{Health, Node};
use crate::nodes::{FollowedGroup, Nodes};

/// Poll intervals while all nodes are healthy: for the members, and for the costlier status with the moves.
const MEMBERS_POLL: Duration = Duration::from_secs(1);
const MOVES_POLL: Duration = Duration::from_secs(10);
/// The poll interval otherwise.
const FAST_POLL: Duration = Duration::from_millis(500);

/// Polls the nodes round-robin. Calls `connect` for each new member, and each node at a new address.
pub(crate) async fn watch(
    nodes: Arc<Nodes>,
    connector: Connector,
    connect: impl Fn(Arc<Node>),
    stop: CancellationToken,
) {
    let watched = async {
        let (mut followed, mut moves_polled) = (FollowedGroup::default(), Instant::now());
        let mut members_polled = moves_polled;
        for turn in 0_usize.. {
            let is_healthy = loop {
                sleep(FAST_POLL).await;
                let is_healthy = all_healthy(&nodes);
                if !is_healthy || members_polled.elapsed() >= MEMBERS_POLL {
                    break is_healthy;
                }
            };
            members_polled = Instant::now();
            let Some((polled, channel)) = next_node(&nodes, turn, &connector) else { continue };
            if let Some(found) = inspect(channel.clone()).await
                && shares_a_name(&nodes, &found)
                && followed.accept(found.group, polled, &nodes)
            {
                nodes.learn(found.members_since, &found.members).into_iter().for_each(&connect);
            }
            if !is_healthy || moves_polled.elapsed() >= MOVES_POLL {
                moves_polled = Instant::now();
                if let Some(Group::Broadcast(group)) = group_status(channel).await {
                    nodes.follow(&group.moved).into_iter().for_each(&connect);
                }
            }
        }
    };
    tokio::select! {
        () = watched => {}
        () = stop.cancelled() => {}
    }
}

/// A caller with names of its own may also have routes of its own, such as a tunnel.
fn shares_a_name(nodes: &Nodes, found: &Inspection) -> bool {
    nodes.all().iter().any(|node| found.members.iter().any(|member| member.name == node.name))
}

fn all_healthy(nodes: &Nodes) -> bool {
    let now = Instant::now();
    nodes.all().iter().all(|node| node.is_removed() || node.health(now) == Health::Good)
}

fn next_node(nodes: &Nodes, turn: usize, connector: &Connector) -> Option<(usize, Channel)> {
    let all = nodes.all();
    let present: Vec<_> =
        all.iter().enumerate().filter(|(_, node)| !node.is_removed() && node.is_ours()).collect();
    let (index, node) = present.get(turn.checked_rem(present.len())?)?;
    Some((*index, connector.channel(node).ok()?))
}

async fn inspect(channel: Channel) -> Option<Inspection> {
    let mut client = DiagnosticsClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX);
    Some(timeout(POLL_TIMEOUT, client.inspect(InspectRequest {})).await.ok()?.ok()?.into_inner())
}
