//! The record that each store commits: the shop's id, and the group of each store.
//!
//! Records of one shop merge like counters: for each store the later entry wins, in any order and any number of times.
//! So a stale or repeated proposal does no harm, and the members need no leader to keep the record.
//!
//! [`State::apply`] is a part of the replicated state machine. Changing what it does needs a new cluster version.

use crate::group::{ClusterId, Generation, Group, Identity, ShopId, Store};

/// The most names or addresses in a list: all members of a group, and as many former ones.
pub const NAMES_MAX: usize = 24;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub shop: ShopId,
    /// In the order of [`Store::ALL`]. The ledger has none until it has joined.
    pub entries: [Option<Entry>; 3],
}

/// Which group holds a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub cluster_id: Option<ClusterId>,
    pub generation: Generation,
    /// A counter that the group raises after writes. A copy of the group with a lower one is old.
    pub progress: u64,
    pub addresses: Vec<String>,
    /// The members, followed by the latest former ones.
    pub names: Vec<String>,
}

impl Entry {
    pub(crate) fn new(group: &Group, former: Option<&Entry>) -> Entry {
        let gone = former.into_iter().flat_map(|it| &it.names).filter(|name| !group.members.contains(name));
        Entry {
            cluster_id: group.cluster_id,
            generation: group.generation,
            progress: 0,
            addresses: group.addresses.clone(),
            names: group.members.iter().chain(gone).take(NAMES_MAX).cloned().collect(),
        }
    }

    /// In a Raft group that is older than cluster ids, only the members that joined later know one.
    pub(crate) fn is_of(&self, group: &Group) -> bool {
        let lacks_id = !group.is_new && (group.cluster_id.is_none() || self.cluster_id.is_none());
        self.generation == group.generation && (self.cluster_id == group.cluster_id || lacks_id)
    }
}

impl Record {
    /// The record that a restore gives to all three stores. Each group then enters itself, with its higher generation.
    pub fn restored(shop: ShopId) -> Record {
        let vacant = Entry { generation: Generation(1), progress: 1, ..Entry::default() };
        Record { shop, entries: Store::ALL.map(|_| Some(vacant.clone())) }
    }

    pub fn entry(&self, store: Store) -> Option<&Entry> {
        self.entries[store as usize].as_ref()
    }

    pub(crate) fn set(&mut self, store: Store, entry: Entry) {
        self.entries[store as usize] = Some(entry);
    }

    pub(crate) fn names(&self, group: &Group) -> bool {
        self.entry(group.store).is_some_and(|entry| entry.is_of(group))
    }

    /// What is left of the record if a node of `store` without a quorum passes it on. That node does not speak for its
    /// own group, but what the other stores have committed stays true.
    pub(crate) fn without(&self, store: Store) -> Record {
        let mut rest = self.clone();
        rest.entries[store as usize] = None;
        rest
    }

    /// Adds what `other` knows, unless it is of another shop.
    pub(crate) fn merge(&mut self, other: &Record) {
        let age =
            |entry: &Option<Entry>| entry.as_ref().map(|it| (it.generation, it.cluster_id, it.progress));
        for (known, news) in self.entries.iter_mut().zip(&other.entries) {
            if other.shop == self.shop && age(known) < age(news) {
                known.clone_from(news);
            }
        }
    }

    /// `None` unless the record names this group.
    pub(crate) fn progress(
        &self,
        store: Store,
        id: Option<ClusterId>,
        generation: Generation,
    ) -> Option<u64> {
        self.entry(store)
            .filter(|it| (it.cluster_id, it.generation) == (id, generation))
            .map(|it| it.progress)
    }
}

/// A log entry. The store and the cluster id are those of the group that applies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Learn what the record says.
    Merge(Store, Option<ClusterId>, Record),
    /// The same, where the group's own progress is one higher because it is being raised.
    Advance(Store, Option<ClusterId>, Record),
    /// Serve nobody until [`Change::Recover`].
    Suspend,
    /// Take the record, and the generation that it gives to the store.
    Recover(Store, Record),
    /// Replace or drop the record in a backup's state.
    Restore(Option<Record>),
}

/// What a group has committed about its shop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    pub record: Option<Record>,
    /// See [`Group::is_new`].
    pub is_new: bool,
    /// It lacks writes that the shop's store has taken.
    pub is_outdated: bool,
    /// It has taken writes since it last raised its progress.
    pub has_new_writes: bool,
}

impl State {
    pub fn apply(&mut self, generation: &mut Generation, change: &Change) {
        match change {
            Change::Merge(store, id, news) | Change::Advance(store, id, news) => {
                let progress = |record: &Record| record.progress(*store, *id, *generation);
                let before = self.record.as_ref().and_then(progress);
                let record = self.record.get_or_insert_with(|| news.clone());
                record.merge(news);
                // Writes from before the record named the group count as new.
                self.has_new_writes |= before.is_none();
                match (progress(record).unwrap_or(0) > before.unwrap_or(0), change) {
                    (true, Change::Advance(..)) => self.has_new_writes = false,
                    // Other stores learn of progress only after the group's log has committed it. This log has not.
                    (true, _) => self.is_outdated = true,
                    (false, _) => {}
                }
            }
            Change::Suspend => self.is_outdated = true,
            Change::Recover(store, record) => {
                if let Some(entry) = record.entry(*store).filter(|it| it.generation > *generation) {
                    *generation = entry.generation;
                    *self = State { record: Some(record.clone()), has_new_writes: true, ..State::default() };
                }
            }
            Change::Restore(record) => *self = State { record: record.clone(), ..State::default() },
        }
    }
}

/// Whom a node serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Nobody: it has had no quorum since it started, or has not tried the other stores yet.
    Starting,
    /// Only callers that ask for no shop: its group is new, and no record names it.
    Waiting,
    Serving,
    /// Nobody: its group is not the shop's.
    Foreign,
}

/// What a node tells its callers about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub group: Group,
    pub standing: Standing,
    /// The cause and the remedy, for people.
    pub why: String,
    /// The shop as it knows it. A foreign node gives the record that speaks against it.
    pub record: Option<Record>,
}

impl Description {
    pub fn identity(&self) -> Identity {
        let Group { generation, cluster_id, .. } = self.group;
        Identity { shop: self.record.as_ref().map(|record| record.shop), generation, cluster_id }
    }
}
