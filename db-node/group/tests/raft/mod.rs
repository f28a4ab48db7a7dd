//! The Raft group over real connections and disks, its members in one process.

mod faults;
mod group;
mod guarantees;
mod lost_disk;
mod membership;
mod slow_link;
