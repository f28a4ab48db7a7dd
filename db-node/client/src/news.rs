//! Follows the notices of one node of a group, and fails over to another.

use std::convert::Infallible;
use std::time::Duration;

use agora_proto::message;
use agora_proto::news::news_client::NewsClient;
use agora_proto::news::{FollowRequest, HEARTBEAT, Notice};
use tokio::time::{Instant, sleep, timeout};

use crate::connector::Connector;
use crate::node::Node;
use crate::nodes::Nodes;
use crate::routing::choose;

/// A node that sends nothing for this long is given up.
const SILENCE: Duration = HEARTBEAT.saturating_mul(3);
/// The pause between two streams.
const PAUSE: Duration = Duration::from_millis(50);

/// Each new stream starts with a notice about all, so none is missed in between. While no node gives a stream, such a
/// notice is made up now and then: callers that wait would otherwise take an outage for a quiet database.
pub(crate) async fn follow(
    nodes: &Nodes,
    connector: &Connector,
    mut notify: impl FnMut(Notice),
) -> Infallible {
    // Spreads the frontends over the nodes.
    let (mut turn, mut failed) = (usize::from(rand::random::<u16>()), None);
    let mut notified = Instant::now();
    loop {
        let all = nodes.all();
        let chosen = choose(all.iter().map(|node| &**node), Instant::now(), turn, None, failed, &[]);
        if let Some(node) = chosen.and_then(|index| all.get(index)) {
            let mut pass_on = |notice| {
                notified = Instant::now();
                notify(notice);
            };
            let Err(why) = follow_node(node, connector, &mut pass_on).await;
            tracing::debug!(node = node.name, why, "no more news");
        }
        if notified.elapsed() >= SILENCE {
            notified = Instant::now();
            notify(message!(Notice { is_about_all: true }));
        }
        (turn, failed) = (turn.wrapping_add(1), chosen);
        sleep(PAUSE).await;
    }
}

async fn follow_node(
    node: &Node,
    connector: &Connector,
    notify: &mut impl FnMut(Notice),
) -> Result<Infallible, String> {
    let mut client = NewsClient::new(node.channel(connector)?);
    let mut notices = within_silence(client.follow(FollowRequest::default())).await?.into_inner();
    // The stream for calls tells whether the node is still a member, and the shop's.
    while node.pipeline().is_some() {
        notify(within_silence(notices.message()).await?.ok_or("it has ended the stream")?);
    }
    Err("it takes no calls".into())
}

async fn within_silence<T>(answer: impl Future<Output = Result<T, tonic::Status>>) -> Result<T, String> {
    timeout(SILENCE, answer).await.map_err(|_| "it is silent")?.map_err(|status| status.to_string())
}
