//! What a member knows about its own copy, shared by its replica, its WAL and its peer links.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use agora_lineage::{Entry, Era, Install, Lineage, Position, Tracker};
use agora_machine::Timestamp;
use agora_proto::repair::{self, EntryId};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;

use crate::machine::AnyMachine;
use crate::wal::Batch;

/// The WAL's metadata key for the last entry that is known to be committed.
pub(crate) const COMMIT: &str = "commit";
/// The file `position` and a request for a repair carry this many of the latest branches.
pub const BRANCHES_NOTED: usize = 32;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Trail(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    is_write: fn(&[u8]) -> bool,
    inner: Mutex<Inner>,
    /// Every message checks it, so it is outside the lock.
    has_left: AtomicBool,
}

#[derive(Debug, Default)]
struct Inner {
    tracker: Tracker,
    /// The fields of the position that the tracker does not keep.
    noted: repair::Position,
    /// The member has stopped, so its log can't grow any more.
    is_final: bool,
}

impl Default for Trail {
    fn default() -> Trail {
        Trail::new(|_| false, None)
    }
}

impl Trail {
    /// `stored` is the directory's last position. Only its owner and its commit are taken over: the lineage comes from the
    /// state and the WAL, which are synced.
    pub(crate) fn new(is_write: fn(&[u8]) -> bool, stored: Option<repair::Position>) -> Trail {
        let repair::Position { shop, group, member, generation, committed, .. } = stored.unwrap_or_default();
        let noted = repair::Position { shop, group, member, generation, committed, ..Default::default() };
        let inner = Mutex::new(Inner { noted, ..Inner::default() });
        Trail(Arc::new(Shared { is_write, inner, has_left: AtomicBool::new(false) }))
    }

    /// A log entry, as the lineage sees it.
    pub fn entry<'a>(
        &self,
        index: u64,
        era: Era,
        time: Timestamp,
        commands: impl Iterator<Item = &'a Bytes>,
    ) -> Entry {
        Entry::new(index, era, time.0, commands.map(|command| &command[..]), self.0.is_write)
    }

    /// The protocol tells the tracker of every change to its log, before that is stored or sent.
    pub fn track<T>(&self, change: impl FnOnce(&mut Tracker) -> T) -> T {
        change(&mut self.0.inner.lock().tracker)
    }

    pub fn position(&self) -> Position {
        let inner = self.0.inner.lock();
        inner.tracker.position(inner.noted.generation)
    }

    /// The position without the tail of the log.
    pub fn state(&self) -> Position {
        let inner = self.0.inner.lock();
        inner.tracker.state(inner.noted.generation)
    }

    /// The position with its owner, and with up to this many branches.
    pub fn report(&self, branches: usize) -> repair::Position {
        let inner = self.0.inner.lock();
        let position = inner.tracker.position(inner.noted.generation);
        let position = Position { log: position.log.excerpt(0, branches), ..position };
        let repair::Position { log, applied, rank, is_complete, .. } = (&position).into();
        repair::Position { log, applied, rank, is_complete, ..inner.noted.clone() }
    }

    /// The same for the file `position`, which lags behind the log until the member has stopped.
    pub(crate) fn for_file(&self) -> repair::Position {
        // A build without branches may still open an unrecorded directory, and would add to its log before it rewrites the file.
        let is_complete = self.0.inner.lock().is_final && self.position().is_recorded();
        repair::Position { is_complete, ..self.report(BRANCHES_NOTED) }
    }

    pub(crate) fn finish(&self) {
        self.0.inner.lock().is_final = true;
    }

    /// Notes the state after it was loaded, installed or changed by entries.
    pub(crate) fn follow(&self, machine: &dyn AnyMachine, applied: Option<&Entry>) {
        let Inner { tracker, noted, .. } = &mut *self.0.inner.lock();
        let branches = machine.branches();
        tracker.set_applied(branches.lineage().clone());
        let applied =
            applied.map(|it| EntryId { index: it.index, era: it.era.number, leader: it.era.leader });
        noted.committed = later(noted.committed, applied);
        noted.shop =
            machine.shop().and_then(|shop| shop.record.as_ref()).map_or(noted.shop, |record| record.id);
        let cluster = machine.system().map(|system| system.cluster);
        noted.generation = noted.generation.max(cluster.as_ref().map_or(0, |it| it.id_floor));
        let offset_ms = cluster.map_or(0, |it| it.clock_offset_ms);
        noted.written_ms = branches.written().map_or(0, |time| time.0.saturating_add_signed(offset_ms));
    }

    /// The last entry that this member has seen committed, also before a crash. A member that forgot it would take the
    /// entry for uncommitted, and let a quorum with an old copy overwrite it.
    pub fn committed(&self) -> Option<EntryId> {
        self.0.inner.lock().noted.committed
    }

    /// Adds that entry to a write of the WAL. The file `position` has it sooner, but is not synced.
    pub fn store_commit(&self, batch: &mut Batch) {
        self.committed().inspect(|entry| batch.set(COMMIT, entry.encode_to_vec()));
    }

    /// Takes over what [`Trail::store_commit`] has stored.
    pub fn recall_commit(&self, meta: impl FnOnce(&str) -> Option<Vec<u8>>) {
        let stored = meta(COMMIT).and_then(|bytes| EntryId::decode(&*bytes).ok());
        let noted = &mut self.0.inner.lock().noted;
        noted.committed = later(noted.committed, stored);
    }

    /// Notes whose directory this is, once the node is a ready member.
    pub(crate) fn claim(&self, group: u64, member: u64) {
        let noted = &mut self.0.inner.lock().noted;
        noted.group = group;
        noted.member = Some(member);
    }

    /// Whether a snapshot with this lineage may replace the state.
    pub(crate) fn admit_snapshot(&self, snapshot: &Lineage, index: u64) -> Result<(), &'static str> {
        match self.track(|tracker| tracker.check_snapshot(snapshot, index)) {
            Install::Overwrite => Ok(()),
            Install::Refuse => Err("the snapshot does not continue this node's state"),
            Install::Leave => {
                let why = "the snapshot is not known to have this node's writes";
                self.leave(why);
                Err(why)
            }
        }
    }

    /// From now on the member exchanges nothing with its peers, so it neither votes nor counts in a quorum.
    pub fn leave(&self, why: &str) {
        if !self.0.has_left.swap(true, Ordering::Relaxed) {
            tracing::warn!(why, "this node leaves its group");
        }
    }

    pub fn has_left(&self) -> bool {
        self.0.has_left.load(Ordering::Relaxed)
    }

    /// Whether no message may pass between this member and that one.
    pub(crate) fn shuns(&self, member: usize) -> bool {
        self.has_left() || self.track(|tracker| tracker.is_rival(member))
    }
}

fn later(one: Option<EntryId>, other: Option<EntryId>) -> Option<EntryId> {
    one.into_iter().chain(other).max_by_key(|entry| entry.index)
}
