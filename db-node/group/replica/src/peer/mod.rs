//! The transport between members, under both protocols. It never decodes a payload. See `docs/transport.md`.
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
//! | `notes`, `stamps` | what members say about themselves; detection of an old copy of a directory |
//! | `tap` | tells the recorder of each payload, while somebody traces |
//! | `framing` | fragments and their acknowledgements |
//! | `timing`, `clock` | timers from measured round trips; the peers' clocks |

mod accept;
pub mod clock;
mod connection;
mod dial;
pub mod framing;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod handshake;
mod link;
mod links;
mod log_throttle;
mod node_id;
mod notes;
mod stamps;
mod stream;
mod tap;
mod timing;
mod watchdog;

pub use accept::{Handler, PeerService};
pub use connection::LinkError;
pub use dial::{Dial, Lane, Packets, Replies, Tcp};
pub use handshake::{Handshake, Hooks};
pub use links::{Heard, Links};
pub use log_throttle::LogThrottle;
pub use node_id::NodeId;
pub use notes::{Fitness, Notes};
pub use stamps::Stamps;
pub use tap::{Describe, Payload};
pub use timing::{Pacing, Timers, Timing};

/// How a member talks to its peers.
#[derive(Clone, Debug, Default)]
pub struct PeerOptions {
    /// Overrides of the timers.
    pub timing: Timing,
    /// TLS for outgoing connections.
    pub dialer: agora_net::Dialer,
}
