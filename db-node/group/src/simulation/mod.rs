//! Deterministic simulation of Raft groups: real members on simulated networks, disks, clocks and threads.
//!
//! A seed decides the task schedule, latencies and faults: partitions, pauses, crashes that lose unsynced
//! writes, membership changes, and stalled, failed or wiped disks. Meanwhile clients increment and read
//! counters on all members. Even seeds use stock in the real product database (`workload`). Each run checks
//! that:
//!
//! - histories are linearizable (`history`);
//! - members have the same state at the same log index;
//! - no follower loses an entry that it acknowledged (`ack_checker`);
//! - a member exits if and only if its disk has failed;
//! - all members serve and converge once the faults are healed.
//!
//! `rollbacks` tells stories of disks that are put back, for the broadcast too.
//!
//! A failure prints its seed. `AGORA_SEED=n` replays it, and `AGORA_SEEDS=n` sets the number of runs:
//!
//! ```sh
//! AGORA_SEEDS=2000 cargo test --config profile.dev.package.validit.debug-assertions=true \
//!     -p agora-group --lib simulation::tests::groups -- --include-ignored --nocapture
//! ```
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail")]

mod ack_checker;
mod alarms;
mod catch_up;
mod disk_faults;
mod disks;
mod executor;
mod failover;
mod faults;
mod faulty_peer;
mod gray;
mod history;
mod history_disk;
mod logs;
mod lost_disks;
#[path = "../../tests/support/mod.rs"]
mod machine;
mod network;
mod outbox_tests;
mod pipelining;
mod rollbacks;
mod scenario;
mod tests;
mod voting;
mod workload;
mod world;
