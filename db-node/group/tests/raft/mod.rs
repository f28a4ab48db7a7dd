//! The openraft group over real connections and disks, its members in one process.
//!
//! One program for all of it: most of the time to build it goes into openraft, which is compiled for the tests' state machine.

mod faults;
mod group;
mod lost_disk;
mod members;
mod promises;
mod slow_link;
mod versions;
