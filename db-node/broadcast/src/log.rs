//! The in-memory log. It mirrors the log on disk, including writes in flight.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::entry::{Base, Entry, entry_bytes};
use crate::history::History;
use crate::ids::{Epoch, Slot};
use crate::rules::{Rule, RuleSet};
use crate::sequenced::Sequenced;
use crate::voters::MemberList;

/// The error for an entry that is not a valid successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DoesNotFollow;

/// The state at the end of a log, used to validate the next entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Tip {
    pub(crate) slot: Slot,
    pub(crate) epoch: Epoch,
    pub(crate) time_ms: u64,
    pub(crate) sequenced: Sequenced,
    id_limit: u16,
    rules: RuleSet,
    /// The voter list in force after this slot.
    pub(crate) members: Arc<MemberList>,
}

impl Tip {
    pub(crate) fn new(members: u16, rules: RuleSet, base: &Base) -> Self {
        let sequenced = Sequenced::new(members, rules, &base.sequenced);
        Tip {
            id_limit: members,
            rules,
            slot: base.slot,
            epoch: base.epoch,
            time_ms: base.time_ms,
            sequenced,
            members: Arc::clone(&base.members),
        }
    }

    /// Advances past `entry`.
    ///
    /// # Errors
    /// The entry is empty, breaks the order of slots, epochs, times or a sender's requests, has mismatched
    /// bodies, or has an invalid membership change. The tip must then be discarded.
    pub(crate) fn follow(&mut self, entry: &Entry) -> Result<(), DoesNotFollow> {
        let sequence = &entry.sequence;
        let is_next = sequence.slot == self.slot.next();
        let is_later = sequence.time_ms >= self.time_ms || !self.rules.enforces(Rule::TimeNeverGoesBack);
        let is_monotonic = sequence.epoch >= self.epoch && is_later;
        let listed = sequence.requests.iter().eq(entry.bodies.iter().map(|body| &body.id));
        let ordered = sequence.requests.iter().all(|id| self.sequenced.take(*id));
        let has_content = !sequence.requests.is_empty() || sequence.change.is_some();
        if !(is_next && is_monotonic && listed && ordered && has_content) {
            return Err(DoesNotFollow);
        }
        if let Some(change) = sequence.change {
            let next = self.members.after(change, sequence.slot, self.id_limit, self.rules);
            self.members = Arc::new(next.ok_or(DoesNotFollow)?);
        }
        (self.slot, self.epoch, self.time_ms) = (sequence.slot, sequence.epoch, sequence.time_ms);
        Ok(())
    }

    pub(crate) fn to_base(&self) -> Base {
        let sequenced = self.sequenced.to_map();
        let members = Arc::clone(&self.members);
        Base { slot: self.slot, epoch: self.epoch, time_ms: self.time_ms, sequenced, members }
    }
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Log {
    members: u16,
    rules: RuleSet,
    base: Base,
    entries: VecDeque<Entry>,
    history: History,
    tip: Tip,
    /// The voter list after each membership change in the log. Usually empty.
    lists: VecDeque<Arc<MemberList>>,
    bytes: usize,
}

impl Log {
    /// An empty log above a base.
    pub(crate) fn new(members: u16, rules: RuleSet, base: Base) -> Self {
        let history = History::empty(base.epoch, base.slot);
        let tip = Tip::new(members, rules, &base);
        let (entries, lists) = (VecDeque::new(), VecDeque::new());
        Log { members, rules, base, entries, history, tip, lists, bytes: 0 }
    }

    pub(crate) fn base(&self) -> &Base {
        &self.base
    }

    pub(crate) fn last(&self) -> Slot {
        self.tip.slot
    }

    pub(crate) fn tip(&self) -> &Tip {
        &self.tip
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn len(&self) -> u64 {
        self.tip.slot.0 - self.base.slot.0
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<&Entry> {
        let index = slot.0.checked_sub(self.base.slot.0 + 1)?;
        self.entries.get(usize::try_from(index).ok()?)
    }

    /// Appends an entry. On error the log is unchanged.
    pub(crate) fn append(&mut self, entry: Entry) -> Result<(), DoesNotFollow> {
        let mut tip = self.tip.clone();
        tip.follow(&entry)?;
        if entry.sequence.change.is_some() {
            self.lists.push_back(Arc::clone(&tip.members));
        }
        self.tip = tip;
        self.history.push(entry.sequence.epoch, entry.sequence.slot);
        self.bytes += entry_bytes(&entry);
        self.entries.push_back(entry);
        Ok(())
    }

    /// Removes and returns the entries after `slot`, which must not be below the base.
    pub(crate) fn truncate_after(&mut self, slot: Slot) -> Vec<Entry> {
        debug_assert!(slot >= self.base.slot);
        if slot >= self.last() {
            return Vec::new();
        }
        let len = usize::try_from(slot.0 - self.base.slot.0).unwrap_or(usize::MAX);
        self.tip = self.tip_at(slot);
        self.history.truncate_after(slot);
        self.lists.retain(|list| list.changed <= slot);
        let dropped: Vec<Entry> = self.entries.drain(len..).collect();
        self.bytes -= dropped.iter().map(entry_bytes).sum::<usize>();
        dropped
    }

    /// Purges the entries up to `slot`, and returns the new base.
    pub(crate) fn purge_upto(&mut self, slot: Slot) -> Base {
        debug_assert!(slot >= self.base.slot && slot <= self.last());
        let mut tip = Tip::new(self.members, self.rules, &self.base);
        while tip.slot < slot
            && let Some(entry) = self.entries.pop_front()
        {
            self.bytes -= entry_bytes(&entry);
            let follows = tip.follow(&entry);
            debug_assert_eq!(follows, Ok(()));
        }
        self.lists.retain(|list| list.changed > slot);
        self.base = tip.to_base();
        self.history.purge_upto(self.base.epoch, self.base.slot);
        self.base.clone()
    }

    /// The voter lists from the base on, newest first, each with the slot at which it takes effect.
    pub(crate) fn lists(&self) -> impl Iterator<Item = (Slot, &Arc<MemberList>)> {
        let lists = self.lists.iter().rev().map(|list| (list.changed, list));
        lists.chain([(self.base.slot, &self.base.members)])
    }

    /// The base of a snapshot at a slot of the log.
    pub(crate) fn base_at(&self, slot: Slot) -> Option<Base> {
        (slot >= self.base.slot && slot <= self.last()).then(|| self.tip_at(slot).to_base())
    }

    /// The tip as of `slot`. Takes linear time unless `slot` is the last.
    pub(crate) fn tip_at(&self, slot: Slot) -> Tip {
        if slot >= self.last() {
            return self.tip.clone();
        }
        let mut tip = Tip::new(self.members, self.rules, &self.base);
        for entry in self.entries.iter().take_while(|entry| entry.sequence.slot <= slot) {
            let follows = tip.follow(entry);
            debug_assert_eq!(follows, Ok(()));
        }
        tip
    }

    /// The entries in `from..=upto`, ending with the one that reaches `max_bytes`.
    pub(crate) fn range(&self, from: Slot, upto: Slot, max_bytes: usize) -> Vec<Entry> {
        let Some(first) =
            from.0.checked_sub(self.base.slot.0 + 1).and_then(|index| usize::try_from(index).ok())
        else {
            return Vec::new();
        };
        let mut bytes = 0;
        let mut fits = |entry: &&Entry| {
            let fits = bytes < max_bytes;
            bytes += entry_bytes(entry);
            fits && entry.sequence.slot <= upto
        };
        self.entries.range(first.min(self.entries.len())..).take_while(|entry| fits(entry)).cloned().collect()
    }

    /// The last slot assigned before `epoch`, or the base if that slot is purged.
    pub(crate) fn floor_of(&self, epoch: Epoch) -> Slot {
        let before = self.history.runs().iter().rev().find(|run| run.0 < epoch);
        before.map_or(self.base.slot, |run| run.1)
    }

    /// The slot to purge up to, so that the rest fits both limits.
    pub(crate) fn slot_to_keep_after(&self, keep_bytes: usize, keep_slots: u64) -> Slot {
        let (mut bytes, mut len, mut slot) = (self.bytes, self.len(), self.base.slot);
        for entry in &self.entries {
            if bytes <= keep_bytes && len <= keep_slots {
                break;
            }
            bytes -= entry_bytes(entry);
            len -= 1;
            slot = entry.sequence.slot;
        }
        slot
    }

    /// Whether the entries after `slot` fit in `max_bytes`.
    pub(crate) fn fits_after(&self, slot: Slot, max_bytes: usize) -> bool {
        let above = self.entries.iter().rev().take_while(|entry| entry.sequence.slot > slot);
        above
            .map(entry_bytes)
            .try_fold(0, |bytes, more| Some(bytes + more).filter(|all| *all <= max_bytes))
            .is_some()
    }

    pub(crate) fn bytes_after(&self, slot: Slot) -> usize {
        self.entries.iter().rev().take_while(|entry| entry.sequence.slot > slot).map(entry_bytes).sum()
    }
}
