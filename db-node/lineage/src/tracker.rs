//! Follows the log of a running member, so that it can be compared at any moment.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::compare::{Logs, Position, compare};
use crate::lineage::{Branch, Entry, Era, Holds, Lineage};
use crate::step::{Install, Step, next_step};

/// A member's applied lineage, the tail of its log, and its peers' tails.
#[derive(Clone, Debug, Default)]
pub struct Tracker {
    applied: Lineage,
    /// Consecutive entries that are not applied yet. The protocol's own limits bound them.
    tail: VecDeque<Entry>,
    /// `applied`, continued by the tail.
    log: Lineage,
    accepted: Era,
    /// The log of each peer as of its last handshake, by member id.
    peers: BTreeMap<usize, Lineage>,
    /// The peers whose logs contradict this one.
    rivals: BTreeSet<usize>,
}

impl Tracker {
    /// A member whose state has this lineage.
    pub fn new(applied: Lineage) -> Tracker {
        Tracker { log: applied.clone(), applied, ..Tracker::default() }
    }

    /// What the member holds now.
    pub fn position(&self, generation: u64) -> Position {
        let era = self.log.head().map_or(self.accepted, |head| head.era.max(self.accepted));
        Position { log: self.log.clone(), applied: self.applied.head(), era, generation, is_complete: true }
    }

    /// The same without the tail.
    pub fn state(&self, generation: u64) -> Position {
        Position { generation, ..Position::of_state(self.applied.clone()) }
    }

    /// Notes an entry before it is stored or sent. At startup, call it for the stored entries from the last applied one on,
    /// and then [`Tracker::locate`].
    pub fn append(&mut self, entry: Entry) {
        if self.tail.back().is_some_and(|last| last.index + 1 != entry.index) {
            // A snapshot covers the entries between.
            self.tail.clear();
            self.log = self.applied.clone();
        }
        self.tail.push_back(entry);
        self.extend_log(&entry);
    }

    /// Notes that the entries from this index on are dropped.
    pub fn truncate(&mut self, from: u64) {
        self.tail.retain(|entry| entry.index < from);
        self.rebuild_log();
    }

    /// Notes the epoch that a broadcast member has accepted, which may be later than that of its last entry.
    pub fn accept(&mut self, era: Era) {
        self.accepted = era;
    }

    /// Notes the state's lineage, after entries were applied or a snapshot was installed.
    ///
    /// # Panics
    /// The new state lacks an entry of the old one.
    pub fn set_applied(&mut self, applied: Lineage) {
        let before = self.applied.head().filter(|head| head.is_recorded());
        assert!(before.is_none_or(|head| applied.holds(head) != Holds::No), "a replica has left its branch");
        self.applied = applied;
        let Some(head) = self.applied.head() else { return };
        while let Some(entry) = self.tail.front().copied().filter(|entry| entry.index <= head.index) {
            self.tail.pop_front();
            if head.index > 0 && entry.index == head.index && entry.era != head.era {
                // A snapshot has replaced this entry, so the later ones do not continue the state.
                self.tail.clear();
            }
        }
        if self.tail.is_empty() || self.log.holds(head) != Holds::Yes {
            self.rebuild_log();
        }
    }

    /// Notes the entry at which a state stands that was loaded or installed. Before its first marker, the state does not say.
    pub fn locate(&mut self, index: u64, era: Era) {
        let mut applied = self.applied.clone();
        if !applied.is_recorded() {
            applied.push(&Entry::new(index, era, 0, std::iter::empty(), |_| false));
        }
        self.set_applied(applied);
    }

    fn rebuild_log(&mut self) {
        self.log = self.applied.clone();
        for at in 0..self.tail.len() {
            let entry = self.tail[at];
            self.extend_log(&entry);
        }
    }

    /// A peer's tail can wait for long before this log reaches it, so each new entry is checked against it.
    fn extend_log(&mut self, entry: &Entry) {
        let follows = match self.log.head() {
            Some(head) => entry.index == head.index + 1,
            // Raft counts its entries from 0, and the broadcast from 1.
            None => entry.index <= 1,
        };
        if follows {
            self.log.push(entry);
            let contradicts = |log: &Lineage| self.log.head().is_some_and(|head| log.contradicts(head));
            self.rivals
                .extend(self.peers.iter().filter(|(_, log)| contradicts(log)).map(|(member, _)| *member));
        }
    }

    /// Notes the summary in a peer's handshake.
    pub fn hear(&mut self, member: usize, summary: &Position) {
        if self.log.contradicts_log(&summary.log) {
            self.rivals.insert(member);
        } else {
            self.rivals.remove(&member);
        }
        self.peers.insert(member, summary.log.clone());
    }

    /// Whether this member has an entry that the protocol would mistake for a different one of that peer. The two must then
    /// exchange nothing but handshakes.
    pub fn is_rival(&self, member: usize) -> bool {
        self.rivals.contains(&member)
    }

    /// Decides on a peer's snapshot that ends at `index`.
    pub fn check_snapshot(&self, snapshot: &Lineage, index: u64) -> Install {
        // The log may have overtaken a snapshot while that was loaded.
        if self.applied.head().is_some_and(|head| index <= head.index) {
            return Install::Refuse;
        }
        let comparison = compare(&self.state(0), &Position::of_state(snapshot.clone()));
        // A state from before the first marker lies below that marker, if the tail has it.
        let first_marker =
            self.log.branches().find_map(Branch::start).filter(|_| !self.applied.is_recorded());
        if comparison.logs == Logs::Forked || self.log.contradicts_log(snapshot) {
            Install::Refuse
        } else if next_step(comparison) == Step::GiveUp
            || first_marker.is_some_and(|it| snapshot.holds(it) == Holds::Yes)
        {
            Install::Overwrite
        } else {
            Install::Leave
        }
    }
}
