//! Tests on the simulator in `tests/world`. They share one binary, because it is slow to compile.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod broken_rules;
mod clock;
mod half_connected;
mod lost_disks;
mod partial_partitions;
mod resizing;
mod scenarios;
mod shrink;
mod simulate;
#[allow(dead_code, reason = "the example uses more of it")]
#[path = "../world/mod.rs"]
mod world;
