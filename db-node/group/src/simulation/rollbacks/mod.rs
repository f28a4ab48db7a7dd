//! Rollbacks under both protocols: disks are copied and put back, with or without the clock and the memory, while members
//! crash, lose unsynced writes, purge their logs and restart.
//!
//! A [`story`] says what happens, and the [`judge`] knows which copy really has which write. [`raft`] runs real members
//! with their links, replicas and markers. [`broadcast`] runs the pure protocol and the pure lineage, which is far faster.
//!
//! ```sh
//! AGORA_SEEDS=100000 cargo test -p agora-group --lib rollbacks::tests::the_broadcast -- --include-ignored --nocapture
//! ```

mod broadcast;
mod judge;
mod raft;
mod story;
mod tests;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use agora_lineage::Position;
use bytes::Bytes;

/// Each write adds to a counter of its own, whose name is `w` and this number.
type Writes = BTreeSet<u64>;

fn write_command(write: u64) -> Bytes {
    super::machine::add(&format!("w{write:06}w"), 1)
}

/// The writes that are named anywhere in these bytes.
fn writes_in(bytes: &[u8]) -> impl Iterator<Item = u64> + '_ {
    let names = bytes.windows(8).filter(|name| name[0] == b'w' && name[7] == b'w');
    names.filter_map(|name| std::str::from_utf8(&name[1..7]).ok()?.parse().ok())
}

/// A mistake that a check must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// No command counts as a write.
    WritesAreChores,
    /// Members link whatever their logs hold, as if an index and an era could tell entries apart.
    NoComparison,
    /// The lineage takes every stored entry for committed.
    TailIsApplied,
}

#[derive(Clone, Debug)]
struct Setup {
    members: usize,
    bug: Option<Bug>,
    /// The group adds each write for which a member has answered.
    acknowledged: Rc<RefCell<Writes>>,
}

/// What a member that runs says about itself.
#[derive(Clone, Debug)]
struct Report {
    position: Position,
    has_left: bool,
    serves: bool,
}

/// A simulated group.
trait Group: Sized {
    /// What survives a power cut.
    type Disk: Clone + 'static;

    /// Starts all members.
    async fn new(setup: Setup) -> Self;
    /// Does nothing if the member runs.
    async fn start(&mut self, at: usize);
    /// The member may lose unsynced writes.
    fn kill(&mut self, at: usize);
    fn disk(&self, at: usize) -> Self::Disk;
    /// Kills the member, and gives it this disk, or else an empty one.
    fn set_disk(&mut self, at: usize, disk: Option<Self::Disk>);
    fn set_clock_ahead(&mut self, at: usize, ms: i64);
    fn purge(&mut self, at: usize);
    fn isolate(&mut self, at: usize);
    fn heal(&mut self);
    /// Does not wait for the response.
    fn submit(&mut self, at: usize, command: Bytes);
    async fn pass(&mut self, time: Duration);
    /// The writes that are really in its state, and those that are in its log.
    fn applied(&self, at: usize) -> Writes;
    fn logged(&self, at: usize) -> Writes;
    /// `None` if the member is down.
    fn report(&self, at: usize) -> Option<Report>;
}
