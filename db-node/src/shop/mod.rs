//! Keeps a node from serving unless its group holds one of the shop's stores. See `docs/identity.md`.
//!
//! Invariants:
//! - a node judges its group only by a linearizable read that follows what it has heard, so lag raises no alarm;
//! - a node serves nobody before it has tried the other stores once, and no later call waits for them;
//! - a node passes on only what its group has committed;
//! - a group raises its progress only after it has heard its partner, so an old copy can't catch up unnoticed.
//!
//! | module | job |
//! |---|---|
//! | `service` | the gRPC service, with the operator's recovery |
//! | `keeper` | the background task: ask, judge, record |
//! | `guard` | the check of each call |
//! | `own`, `others` | this group's note; calls to other nodes |
//! | `advice` | a verdict in words |
//! | `rules`, `hearsay` | the pure decisions, and the notes that they rest on |

mod advice;
mod guard;
mod hearsay;
mod keeper;
mod others;
mod own;
mod rules;
mod service;
#[cfg(test)]
mod tests;

pub(crate) use guard::Guard;
pub(crate) use keeper::Keeper;
pub(crate) use rules::restored_record;
