//! Client configuration.

use std::collections::BTreeMap;
use std::time::Duration;

/// Limits and timeouts of a [`Database`](crate::Database). The defaults suit a frontend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Maximum calls in flight. Further calls fail with `Overloaded`, or wait if they are
    /// [patient](crate::Database::patient).
    pub calls_max: usize,
    /// Time before a call is also sent to another node. Doubles with each further node that times out.
    ///
    /// A call to a silent node is hedged sooner: the node is probed after a twentieth of this, and has a
    /// tenth plus two round trips to respond.
    pub attempt_timeout: Duration,
    /// Time before a connection attempt is hedged with a second one; at least 2 s.
    pub connect_timeout: Duration,
    /// Timeout of a status call. One with a checksum gets thirty times as long.
    pub status_timeout: Duration,
    /// Pins all calls to the node with this index, for load generators and tests.
    pub only_node: Option<usize>,
    /// By node name, the move count of the address given to the client; 0 if absent. Only later moves are
    /// followed.
    pub moves: BTreeMap<String, u32>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            calls_max: 10_000,
            attempt_timeout: Duration::from_secs(1),
            connect_timeout: Duration::from_secs(1),
            status_timeout: Duration::from_secs(2),
            only_node: None,
            moves: BTreeMap::new(),
        }
    }
}
