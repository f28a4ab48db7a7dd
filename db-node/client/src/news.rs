//! Follows the notices of all nodes of a group.
//!
//! One node would report every change too, but late: those outside a write's quorum take their time to apply it.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use agora_proto::news::news_client::NewsClient;
use agora_proto::news::{FollowRequest, HEARTBEAT, Notice};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::connector::Connector;
use crate::node::Node;
use crate::nodes::Nodes;

/// A stream that brings nothing for this long is given up.
const SILENCE: Duration = HEARTBEAT.saturating_mul(3);
/// Notices that are read and not yet passed on.
const QUEUE: usize = 64;

/// Each new stream starts with a notice about all, so none is missed in between. While no node gives a stream, such a
/// notice is made up now and then: callers that wait would otherwise take an outage for a quiet database.
pub(crate) async fn follow(
    nodes: &Nodes,
    connector: &Connector,
    mut notify: impl FnMut(Notice),
) -> Infallible {
    let (sender, mut notices) = mpsc::channel(QUEUE);
    let mut streams = HashMap::<String, AbortOnDropHandle<()>>::new();
    let (mut ticks, mut notified) = (interval(HEARTBEAT), Instant::now());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let notice = tokio::select! {
            Some(notice) = notices.recv() => notice,
            _ = ticks.tick() => {
                streams.retain(|_, stream| !stream.is_finished());
                for node in nodes.all().iter().filter(|node| takes_calls(node)) {
                    streams.entry(node.name.clone()).or_insert_with(|| spawn(node, connector, &sender));
                }
                if notified.elapsed() < SILENCE {
                    continue;
                }
                Notice { is_about_all: true, ..Default::default() }
            }
        };
        notified = Instant::now();
        notify(notice);
    }
}

/// Whether the node is still a member, and the shop's.
fn takes_calls(node: &Node) -> bool {
    node.pipeline().is_some()
}

fn spawn(node: &Arc<Node>, connector: &Connector, notices: &mpsc::Sender<Notice>) -> AbortOnDropHandle<()> {
    let (node, connector, notices) = (Arc::clone(node), connector.clone(), notices.clone());
    AbortOnDropHandle::new(tokio::spawn(async move {
        let Err(why) = follow_node(&node, &connector, &notices).await;
        tracing::debug!(node = node.name, why, "no more news");
    }))
}

async fn follow_node(
    node: &Node,
    connector: &Connector,
    notices: &mpsc::Sender<Notice>,
) -> Result<Infallible, String> {
    let mut client = NewsClient::new(connector.channel(node).map_err(|error| error.to_string())?);
    let mut stream = within_silence(client.follow(FollowRequest::default())).await?.into_inner();
    while takes_calls(node) {
        let notice = within_silence(stream.message()).await?.ok_or("it has ended the stream")?;
        notices.send(notice).await.map_err(|_| "nobody follows")?;
    }
    Err("it takes no calls".into())
}

async fn within_silence<T>(answer: impl Future<Output = Result<T, tonic::Status>>) -> Result<T, String> {
    timeout(SILENCE, answer).await.map_err(|_| "it is silent")?.map_err(|status| status.to_string())
}
