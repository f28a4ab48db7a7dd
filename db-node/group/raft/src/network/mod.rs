//! openraft's outgoing RPCs over the links. It never calls into openraft, and passes on only replies that a peer has sent.

mod client;
mod install;
mod peer;
mod pipeline;
mod schedule;

pub(crate) use peer::{Followers, Network};
