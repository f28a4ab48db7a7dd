//! Bootstrap: the member with the lowest id initializes the group when all members of the cluster file report an empty log.
//!
//! A majority is not enough: a wiped member is empty too, and the unreachable ones may hold the data. Nor are all members
//! of a stale file: so each node first waits for calls from members that were added since.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::membership::Peers;
use agora_net::HostPort;
use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use futures::future::join_all;
use openraft::errors::{InitializeError, RaftError};
use tokio::time::{sleep, timeout};

use crate::rpc::Rpc;
use crate::strangers::Strangers;
use crate::types::{Member, NodeId};
use crate::view::View;

const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Bootstraps the group if this node has the lowest id and no group exists.
pub(crate) async fn run(view: View, members: Peers, strangers: Arc<Strangers>) {
    if members.keys().next() != Some(&view.me.member()) {
        return;
    }
    strangers.listen().await;
    loop {
        match view.raft.is_initialized().await {
            Ok(false) => {}
            // The group exists, or openraft has stopped.
            Ok(true) | Err(_) => return,
        }
        let nodes = all_if_empty(&view, &members).await;
        if !strangers.allow_bootstrap() {
            return tracing::warn!(
                "not bootstrapping: the group has members that this cluster file does not list"
            );
        }
        if let Some(nodes) = nodes {
            match view.raft.initialize(nodes).await {
                Ok(()) => tracing::info!(members = members.len(), "bootstrapped the group"),
                // A leader has contacted this node since the probe.
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => tracing::error!(%error, "can't bootstrap the group"),
            }
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// All nodes, if all answer and all logs are empty.
async fn all_if_empty(view: &View, members: &Peers) -> Option<BTreeMap<NodeId, Member>> {
    let peers = view.links.present().into_keys();
    let probes =
        peers.map(|peer| timeout(PROBE_TIMEOUT, view.links.request(peer, Request::Probe(pb::Probe {}))));
    let mut nodes = BTreeSet::from([view.me]);
    for reply in join_all(probes).await {
        match reply {
            Ok(Ok(Reply::Probe(reply))) if !reply.founded => nodes.insert(NodeId::from(reply.node)),
            _ => return None,
        };
    }
    let ids = nodes.iter().map(|node| node.member());
    let info =
        |(name, address): &(String, HostPort)| Member { name: name.clone(), address: address.to_string() };
    let nodes = members.values().zip(&nodes).map(|(member, node)| (*node, info(member)));
    ids.eq(members.keys().copied()).then(|| nodes.collect())
}
