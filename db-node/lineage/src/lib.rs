//! Records where a log came from, and decides which copy of it may be given up. It knows no socket, disk or clock.
//!
//! Members A, B and C have entries 1 to 5. C stops, and B's disk is copied. A and B commit two orders. Then A stops,
//! B's copy is put back, and B and C go on:
//!
//! | index | A | B and C |
//! |---|---|---|
//! | 1 to 5 | branch `7f` | branch `7f` |
//! | 6 | branch `7f`: order 1 | branch `c2`: a marker |
//! | 7 | branch `7f`: order 2 | branch `c2`: order 3 |
//! | 8 | | branch `c2`: a sweep |
//!
//! By its indexes, A is merely behind. But its last write is entry 7 *of branch `7f`*, and B's record says that `7f`
//! ended at entry 5. B's last write is entry 7 of `c2`, which A has never seen. So the two have diverged, and both stay.
//!
//! A *marker* is an entry with random bytes, and begins a branch. A member commits one after it starts and after each new
//! connection to a peer, before it acknowledges another write. No rollback gets around that: it restarts the process, or
//! at least breaks its connections. A new term or epoch begins a branch too.
//!
//! # Invariants
//!
//! 1. A lineage follows from the committed entries alone, so it is equal on all replicas at one index.
//! 2. Its branches are consecutive: each begins right after the one before. [`Lineage::push`] asserts that.
//! 3. A branch's id is a hash of its first entry and of all back to the log's first marker. Two logs with the same branch
//!    are equal from that marker up to its start.
//! 4. Entries that were in flight at a rollback can still extend the old branch before the marker ends it. So each branch
//!    keeps the digests of its last [`DIGESTS_MAX`] entries, and those are compared one by one.
//! 5. What is forgotten, unreadable or from before the first marker is [`Holds::Unknown`], and never counts as held.
//! 6. Data is deleted only on [`Step::GiveUp`], and [`next_step`] asserts that the other copy then has all its writes.
//! 7. A replica's state never moves back or to another branch. [`Tracker::set_applied`] asserts that.
//!
//! | module | job |
//! |---|---|
//! | `tracker` | follows the log of a running member |
//! | `step` | what to do with a copy |
//! | `compare` | which copy has the writes of which |
//! | `lineage` | the record itself |
//! | [`wire`] | the protobuf form, for peers and files |

mod compare;
mod lineage;
mod step;
#[cfg(test)]
mod tests;
mod tracker;
pub mod wire;

pub use compare::{Comparison, Finding, Logs, Position, Relation, compare};
pub use lineage::{BRANCHES_MAX, Branch, DIGESTS_MAX, Entry, Era, Holds, Lineage, Point, is_marker, marker};
pub use step::{Install, Meeting, Peer, Step, latest, meet, next_step};
pub use tracker::Tracker;
