//! A simulation of whole openraft groups: the real members, on simulated networks, disks, clocks and threads.
//!
//! A seed decides in which order tasks run, how long messages and disks take, and who is cut off, paused, killed,
//! loses a disk, is added or removed, and when. Disks stand still for a while, and fail. A member that was killed, or whose
//! disk has failed, loses what it has not synced, or some of it. Clients add to counters and read them at all members
//! meanwhile; with even seeds these are stocks in the real product database (`workload`). What is checked:
//!
//! - histories are linearizable (`history`): nothing acknowledged is lost, nothing refused has happened, no read is stale;
//! - members that have applied the same part of the log have the same state;
//! - no follower lacks what it has acknowledged (`receipts`);
//! - a member whose disk has failed ends, and no other does;
//! - when the faults are over all members serve, and become equal.
//!
//! A failure names its seed. `AGORA_SEED=n` replays it, `AGORA_SEEDS=n` tries so many:
//!
//! ```sh
//! AGORA_SEEDS=2000 cargo test --config profile.dev.package.agora-group.opt-level=1 \
//!     --config profile.dev.package.validit.debug-assertions=true -p agora-group --lib simulation::tests::groups -- --nocapture
//! ```
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail")]

mod catching_up;
mod disks;
pub(crate) mod executor;
mod failures;
mod faults;
mod gray;
mod history;
mod liar;
pub(crate) mod log_writer;
mod lost_disks;
#[path = "../../tests/support/mod.rs"]
pub(crate) mod machine;
mod network;
mod receipts;
mod shortcuts;
mod succession;
mod tests;
mod voting;
mod warnings;
mod workload;
mod world;
