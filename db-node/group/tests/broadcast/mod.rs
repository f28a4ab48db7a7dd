//! The broadcast group over real connections and disks, its members in one process.

mod group;
mod guarantees;
mod lost_disk;
mod membership;
mod moved;
mod slow_link;
