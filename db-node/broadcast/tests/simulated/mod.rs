//! Tests on the simulator in `tests/world`.

mod broken_rules;
mod clock;
mod half_connected;
mod lost_disks;
mod malformed_messages;
mod partial_partitions;
mod resizing;
mod scenarios;
mod shrink;
mod simulate;
mod slow_member;
