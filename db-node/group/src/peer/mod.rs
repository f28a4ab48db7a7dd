//! The transport between members, under both protocols. It never looks into a payload. See `docs/transport.md`.
//!
//! Imports point down this table.
//!
//! | module | job |
//! |---|---|
//! | `accept` | serves the streams that peers open |
//! | `links` | all links of a node, and the failure detector |
//! | `link` | keeps one peer connected: handshake, keepalive, reconnects |
//! | `stream`, `watchdog` | the dialer's end of a lane; stall detection |
//! | `connection` | send queues, and the requests in flight |
//! | `dial`, `handshake` | opens a stream; decides who is admitted |
//! | `framing` | fragments and their acknowledgements |
//! | `timing`, `clock` | timers from measured round trips; the peers' clocks |

mod accept;
pub(crate) mod clock;
mod connection;
mod dial;
pub(crate) mod framing;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod handshake;
mod link;
mod links;
mod log_throttle;
mod node_id;
mod stream;
mod timing;
mod watchdog;

pub(crate) use accept::Handler;
pub use accept::PeerService;
pub(crate) use connection::LinkError;
pub(crate) use dial::{Dial, Lane, Tcp};
#[cfg(test)]
pub(crate) use dial::{Packets, Replies};
pub(crate) use handshake::{Handshake, Hooks};
pub(crate) use links::Links;
pub(crate) use log_throttle::LogThrottle;
pub use node_id::NodeId;
pub use timing::Timing;
pub(crate) use timing::{Pacing, Timers};

/// How a member talks to its peers.
#[derive(Clone, Debug, Default)]
pub struct PeerOptions {
    /// Overrides of the timers.
    pub timing: Timing,
    /// TLS for outgoing connections.
    pub dialer: agora_net::Dialer,
}
