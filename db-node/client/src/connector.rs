//! The settings of gRPC channels to nodes.

use std::sync::Arc;
use std::time::Duration;

use agora_net::{Channel, Dialer, HANDSHAKE_TIMEOUT, HostPort};
use agora_proto::shop::Wanted;
use tonic::transport::Endpoint;

use crate::node::Node;
use crate::shop_view::ShopView;

/// The limit of a node's status and of its like. Their lists can grow fiftyfold as they are decoded.
pub const STATUS_BYTES_MAX: usize = 256 << 10;

/// The HTTP/2 keep-alive interval and timeout, which detect a dead host.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// Far above the bytes in flight, so that flow control does not throttle the pipeline.
const WINDOW_BYTES: u32 = 4 << 20;
/// A node makes one system call per frame, so a batch of replies should fit into one.
const FRAME_BYTES: u32 = 256 << 10;

/// How connections to a group's nodes are opened.
#[derive(Clone)]
pub(crate) struct Connector {
    pub dialer: Dialer,
    pub timeout: Duration,
    pub wanted: Wanted,
    /// Set if the client calls only the shop's group.
    pub view: Option<ShopView>,
}

impl Connector {
    /// The node's channel for status calls.
    pub(crate) fn channel(&self, node: &Node) -> Result<Channel, Arc<tonic::transport::Error>> {
        let connect = || self.endpoint(&node.address).map(|endpoint| self.dialer.connect_lazy(&endpoint));
        node.channel.get_or_init(|| connect().map_err(Arc::new)).clone()
    }

    pub(crate) fn endpoint(&self, address: &HostPort) -> Result<Endpoint, tonic::transport::Error> {
        Ok(address
            .endpoint()?
            .connect_timeout(self.timeout.max(HANDSHAKE_TIMEOUT))
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true))
    }
}
