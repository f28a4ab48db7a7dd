//! The list of a log's branches.

use std::collections::VecDeque;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Beyond this many branches, the oldest is forgotten.
pub const BRANCHES_MAX: usize = 4096;
/// A branch keeps the digests of this many entries. It is four times the entries that a member has in flight.
pub const DIGESTS_MAX: usize = 64;
/// The id that stands for the entries before the first marker, of which nothing is known.
pub(crate) const UNRECORDED: u64 = 0;
/// No protobuf message starts with 0, so no client can send a marker, and a state machine takes it for a no-op.
const MARKER: &[u8] = b"\0branch";

/// The command that begins a branch.
pub fn marker(random: u128) -> Vec<u8> {
    [MARKER, &random.to_be_bytes()].concat()
}

/// Whether this command begins a branch.
pub fn is_marker(command: &[u8]) -> bool {
    command.starts_with(MARKER)
}

/// A Raft term or a broadcast epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Era {
    /// The term, or the epoch's counter.
    pub number: u64,
    /// The leader or coordinator that began it.
    pub leader: u64,
}

/// What a lineage needs to know of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Raft's index, or the slot.
    pub index: u64,
    /// The era in which the entry was made.
    pub era: Era,
    /// Whether one of its commands is a marker.
    pub has_marker: bool,
    /// Whether one of its commands is a user's write.
    pub has_write: bool,
    hash: u64,
}

impl Entry {
    /// `time_ms` is hashed like the commands, because a state machine takes it as input. It is never compared.
    pub fn new<'a>(
        index: u64,
        era: Era,
        time_ms: u64,
        commands: impl Iterator<Item = &'a [u8]>,
        is_write: impl Fn(&[u8]) -> bool,
    ) -> Entry {
        let hash = mix([index, era.number, era.leader, time_ms]);
        let mut entry = Entry { index, era, has_marker: false, has_write: false, hash };
        for command in commands {
            entry.hash = xxh3_64_with_seed(command, entry.hash);
            entry.has_marker |= is_marker(command);
            entry.has_write = entry.has_write || !is_marker(command) && is_write(command);
        }
        entry
    }
}

/// Ids and digests are stored, so this function must never change.
fn mix<const N: usize>(numbers: [u64; N]) -> u64 {
    xxh3_64_with_seed(numbers.map(u64::to_be_bytes).as_flattened(), 0)
}

/// An entry of one particular history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// Raft's index, or the slot.
    pub index: u64,
    /// The era in which the entry was made.
    pub era: Era,
    pub(crate) branch: u64,
    /// A hash of the entry and of all that came before it.
    pub(crate) digest: u32,
}

impl Point {
    /// False for an entry from before the first marker.
    pub fn is_recorded(self) -> bool {
        self.branch != UNRECORDED
    }
}

/// Consecutive entries of one era, from a marker or the era's start up to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Branch {
    pub(crate) id: u64,
    pub(crate) era: Era,
    /// The index of its first entry.
    pub first: u64,
    pub(crate) last: u64,
    /// The digests of its last entries, ending with that of `last`.
    pub(crate) digests: VecDeque<u32>,
}

impl Branch {
    fn end(&self) -> Point {
        let digest = self.digests.back().copied().unwrap_or(0);
        Point { index: self.last, era: self.era, branch: self.id, digest }
    }

    /// Its first entry, unless it stands for the unrecorded ones.
    pub(crate) fn start(&self) -> Option<Point> {
        let point = Point { index: self.first, era: self.era, branch: self.id, digest: self.id as u32 };
        Some(point).filter(|point| point.is_recorded())
    }

    fn digest_at(&self, index: u64) -> Option<u32> {
        let from_end = usize::try_from(self.last.checked_sub(index)?).ok()?;
        self.digests.iter().nth_back(from_end).copied()
    }
}

/// Whether a log has an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Holds {
    /// It has the entry, and so all before it.
    Yes,
    /// It ends earlier, or has another entry at that index.
    No,
    /// The record does not say.
    #[default]
    Unknown,
}

/// The branches of a log, and its last write. The default is an empty log that is recorded from its first entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// These rarely change, so clones share them.
    pub(crate) closed: Arc<Vec<Branch>>,
    pub(crate) open: Option<Branch>,
    pub(crate) last_write: Option<Point>,
}

impl Lineage {
    /// A log that is recorded only from its next marker on. `has_writes` says whether any came before.
    pub fn unrecorded(has_writes: bool) -> Lineage {
        let open = Branch::default();
        Lineage { closed: Arc::default(), last_write: has_writes.then(|| open.end()), open: Some(open) }
    }

    /// False until the first marker of a log that began [unrecorded](Lineage::unrecorded).
    pub fn is_recorded(&self) -> bool {
        self.head().is_none_or(Point::is_recorded)
    }

    /// The last entry.
    pub fn head(&self) -> Option<Point> {
        self.open.as_ref().map(Branch::end)
    }

    /// The last entry with a write. The first marker stands for the writes before it.
    pub fn last_write(&self) -> Option<Point> {
        self.last_write
    }

    /// The branches that are remembered, oldest first.
    pub fn branches(&self) -> impl DoubleEndedIterator<Item = &Branch> {
        self.closed.iter().chain(&self.open)
    }

    /// Adds the next entry of the log.
    ///
    /// # Panics
    /// The log is recorded, and the entry does not follow its head.
    pub fn push(&mut self, entry: &Entry) {
        let previous = self.head().filter(|head| head.is_recorded());
        if let Some(previous) = previous {
            assert_eq!(entry.index, previous.index + 1, "an entry does not continue its lineage");
        }
        let hash = match previous {
            Some(previous) => mix([previous.branch, previous.digest.into(), entry.hash]),
            None => entry.hash,
        };
        let mut is_last_write = entry.has_write;
        match &mut self.open {
            Some(open) if open.id == UNRECORDED && !entry.has_marker => {
                open.last = entry.index;
                open.era = entry.era;
            }
            Some(open) if open.id == UNRECORDED => {
                // Replicas know this stretch to different degrees, and the record must be the same on all.
                *open = Branch { last: entry.index.saturating_sub(1), ..Branch::default() };
                is_last_write |= self.last_write.is_some();
                self.begin_branch(entry, hash);
            }
            Some(open) if open.era == entry.era && !entry.has_marker => {
                open.last = entry.index;
                if open.digests.len() == DIGESTS_MAX {
                    open.digests.pop_front();
                }
                open.digests.push_back(hash as u32);
            }
            _ => self.begin_branch(entry, hash),
        }
        if is_last_write {
            self.last_write = self.head();
        }
    }

    fn begin_branch(&mut self, entry: &Entry, hash: u64) {
        let Entry { index, era, .. } = *entry;
        let id = hash.max(UNRECORDED + 1);
        let branch = Branch { id, era, first: index, last: index, digests: [id as u32].into() };
        if let Some(ended) = self.open.replace(branch) {
            let closed = Arc::make_mut(&mut self.closed);
            closed.push(ended);
            closed.drain(..(closed.len() + 1).saturating_sub(BRANCHES_MAX));
        }
    }

    fn branch_at(&self, index: u64) -> Option<&Branch> {
        let found = self.closed.get(self.closed.partition_point(|branch| branch.last < index));
        found.or(self.open.as_ref()).filter(|branch| (branch.first..=branch.last).contains(&index))
    }

    pub(crate) fn era_at(&self, index: u64) -> Option<Era> {
        self.branch_at(index).filter(|branch| branch.id != UNRECORDED).map(|branch| branch.era)
    }

    /// Whether this log has that very entry.
    pub fn holds(&self, point: Point) -> Holds {
        if !point.is_recorded() && !self.is_recorded() {
            return Holds::Unknown;
        }
        if self.head().is_none_or(|head| head.index < point.index) {
            return Holds::No;
        }
        match self.branch_at(point.index) {
            None => Holds::Unknown,
            Some(branch) if branch.id != point.branch => Holds::No,
            Some(branch) if branch.id == UNRECORDED => Holds::Unknown,
            Some(branch) if branch.digest_at(point.index).is_some_and(|own| own != point.digest) => Holds::No,
            Some(_) => Holds::Yes,
        }
    }

    /// Whether this log has another entry with that index and era. Both protocols would take the two for the same entry.
    /// Only a rollback can cause it.
    pub(crate) fn contradicts(&self, point: Point) -> bool {
        point.is_recorded() && self.era_at(point.index) == Some(point.era) && self.holds(point) == Holds::No
    }

    /// The same for any entry of the two logs. Two branches that overlap do so up to the end of one of them.
    pub(crate) fn contradicts_log(&self, other: &Lineage) -> bool {
        other.branches().any(|branch| self.contradicts(branch.end()))
            || self.branches().any(|branch| other.contradicts(branch.end()))
    }

    /// The same log, with all forgotten but its last `count` branches from `index` on.
    pub fn excerpt(&self, index: u64, count: usize) -> Lineage {
        let recent = self.branches().rev().take(count).take_while(|branch| branch.last >= index);
        let mut branches = Vec::from_iter(recent.cloned());
        branches.reverse();
        if let Some(oldest) = branches.first_mut() {
            oldest.first = oldest.first.max(index);
            let length = usize::try_from(oldest.last - oldest.first).unwrap_or(usize::MAX).saturating_add(1);
            oldest.digests.drain(..oldest.digests.len().saturating_sub(length));
        }
        let open = branches.pop().or_else(|| self.open.clone());
        Lineage { closed: Arc::new(branches), open, last_write: self.last_write }
    }
}
