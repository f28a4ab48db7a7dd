//! The latest note of each node of the other stores, and which of them speak for their store.

use std::time::{Duration, Instant};

use agora_machine::FIRST_CLUSTER_VERSION;
use agora_process::internal::Endpoint;
use agora_proto::shop::{Note, Record, Store};

/// A note is dropped only when one of the same store is this much newer. So silence ends no alarm.
const KEPT_FOR: Duration = Duration::from_secs(15);
const NOTES_MAX: usize = 64;

/// What a node has heard since it started.
#[derive(Clone, Debug, Default)]
pub(super) struct Hearsay {
    /// The nodes of the other stores in its cluster file.
    pub listed: Vec<(Store, Endpoint)>,
    /// The partner store runs, but can't be asked: it lacks the service, or refuses this node's certificate.
    pub is_partner_mute: bool,
    /// Oldest first.
    notes: Vec<(Instant, Note)>,
}

pub(super) fn record_of(note: &Note) -> Option<&Record> {
    note.state.as_ref()?.record.as_ref()
}

pub(super) fn is_new(note: &Note) -> bool {
    note.state.as_ref().is_some_and(|state| state.is_new)
}

/// Whether the group may have served a shop that has no identity yet.
pub(super) fn is_inherited(note: &Note) -> bool {
    !is_new(note) && (note.cluster_version > FIRST_CLUSTER_VERSION || !note.is_empty)
}

impl Hearsay {
    pub fn new(listed: Vec<(Store, Endpoint)>) -> Hearsay {
        Hearsay { listed, ..Hearsay::default() }
    }

    pub fn add(&mut self, now: Instant, note: Note) {
        if !note.is_current && record_of(&note).is_none() {
            return;
        }
        let is_same_sender =
            |old: &Note| (&old.node, old.group, old.generation) == (&note.node, note.group, note.generation);
        self.notes.retain(|(at, old)| {
            old.store != note.store || !is_same_sender(old) && now.duration_since(*at) < KEPT_FOR
        });
        self.notes.drain(..self.notes.len().saturating_sub(NOTES_MAX - 1));
        self.notes.push((now, note));
    }

    /// Oldest first.
    pub fn notes(&self) -> impl DoubleEndedIterator<Item = &Note> {
        self.notes.iter().map(|(_, note)| note)
    }

    pub fn lists(&self, store: Store) -> bool {
        self.listed.iter().any(|(listed, _)| *listed == store)
    }

    /// Whether most of its store's nodes in the cluster file are or were members of its group, as a stray's are not.
    pub fn is_majority(&self, note: &Note) -> bool {
        let holder = record_of(note).and_then(|record| record.holder(note.store()));
        let is_member = |node: &Endpoint| {
            note.members.contains(&node.name)
                || note.addresses.contains(&node.address.to_string())
                || holder.is_some_and(|holder| holder.names.contains(&node.name))
        };
        let listed = || self.listed.iter().filter(|(store, _)| *store == note.store());
        !self.lists(note.store())
            || 2 * listed().filter(|(_, node)| is_member(node)).count() > listed().count()
    }

    /// The current note of the group that has the best claim to a store, for as long as no record names one.
    pub fn candidate(&self, store: Store) -> Option<&Note> {
        // The file may already list the members that an upgraded group is about to get.
        let has_claim = |note: &&Note| self.is_majority(note) || is_inherited(note);
        let current = self.notes().filter(|note| note.store() == store && note.is_current);
        current
            .filter(has_claim)
            .max_by_key(|note| (note.generation, is_inherited(note), self.is_majority(note)))
    }
}
