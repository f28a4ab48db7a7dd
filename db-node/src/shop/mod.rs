//! Keeps a node from serving unless its group holds one of the shop's stores. `agora-identity` makes the decisions; this
//! module feeds it and acts on them. See `docs/identity.md`.
//!
//! Invariants:
//! - a node judges its group only by a linearizable read that follows what it has heard, so lag raises no alarm;
//! - a node serves nobody before it has tried the other stores once, and no later call waits for them;
//! - a node passes on only what its group has committed.
//!
//! | module | job |
//! |---|---|
//! | `service` | the gRPC service, with the operator's recovery |
//! | `keeper` | the background task: gossip, judge, commit |
//! | `guard` | the check of each call |
//! | `own`, `others` | this node's report; calls to other nodes |

mod guard;
mod keeper;
mod others;
mod own;
mod service;

pub(crate) use guard::Guard;
pub(crate) use keeper::Keeper;
