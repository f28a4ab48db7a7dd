//! Links to peers: dialing, handshake, keepalive. It does not know openraft.

pub(crate) mod clock;
pub(crate) mod complaints;
pub(crate) mod dial;
pub(crate) mod link;
