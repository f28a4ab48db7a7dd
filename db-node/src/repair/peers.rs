//! The other members in the cluster file, as a node in repair calls them.

use std::sync::Arc;
use std::time::Duration;

use agora_group::BRANCHES_NOTED;
use agora_net::{Channel, HostPort};
use agora_proto::repair::Request;
use agora_proto::repair::repairs_client::RepairsClient;
use agora_runtime::ClusterConfig;

use super::Repairer;
use crate::member;

/// The time limit of a call for the grant, and of a connection or a ping.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: usize = 64 << 10;

pub(super) struct Peer {
    pub id: u64,
    pub name: String,
    pub channel: Channel,
}

impl Peer {
    pub fn repairs(&self) -> RepairsClient<Channel> {
        RepairsClient::new(self.channel.clone()).max_decoding_message_size(REPLY_BYTES_MAX)
    }
}

impl Repairer {
    pub(super) async fn current_config(&self) -> Arc<ClusterConfig> {
        let (run, role, name) = (self.run.clone(), self.kind.role(), self.name.clone());
        let read = tokio::task::spawn_blocking(move || run.current_config(role, &name)).await;
        read.unwrap_or_else(|_| Arc::clone(&self.run.config))
    }

    /// With new connections, since an old one to a machine that has vanished would not fail.
    pub(super) fn peers(&self, config: &ClusterConfig) -> Vec<Peer> {
        let others = member::members(self.kind, config).into_iter().filter(|(id, _)| *id != self.me);
        others
            .filter_map(|(id, (name, address))| {
                Some(Peer { id: id as u64, name, channel: self.dial(&address)? })
            })
            .collect()
    }

    pub(super) fn dial(&self, address: &HostPort) -> Option<Channel> {
        let endpoint = address.endpoint().ok()?.connect_timeout(TIMEOUT);
        Some(
            self.dialer
                .connect_lazy(&endpoint.http2_keep_alive_interval(TIMEOUT).keep_alive_timeout(TIMEOUT)),
        )
    }

    /// Says who this node is, for a new round.
    pub(super) fn request(&self, config: &ClusterConfig) -> Request {
        let position = self.position(BRANCHES_NOTED);
        Request {
            cluster: config.cluster.clone(),
            database: self.kind.name().into(),
            group: Some(self.group.members().group)
                .filter(|id| *id != 0)
                .or(position.as_ref().map(|it| it.group))
                .unwrap_or(0),
            position,
            member: self.me as u64,
            name: self.name.clone(),
            round: rand::random(),
            max_version: member::max_version(config),
            ..Default::default()
        }
    }
}
