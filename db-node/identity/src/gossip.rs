//! The reports that the nodes of different stores exchange, and whose word counts.

use std::time::Duration;

use crate::group::{Group, Store};
use crate::record::Record;

/// The cluster version at which every group starts.
pub const FIRST_VERSION: u32 = 2;
/// The cluster version from which a group can commit the record.
pub const RECORD_VERSION: u32 = 9;

/// A report is forgotten only when one of the same store, and of at least its weight, is this much newer. So neither
/// silence nor a node without a quorum can undo what a quorum has said.
const KEPT_FOR: Duration = Duration::from_secs(15);
const REPORTS_MAX: usize = 64;

/// What a node has applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The sender's name.
    pub node: String,
    pub group: Group,
    /// The report follows a linearizable read, so a quorum stands behind it.
    pub has_quorum: bool,
    pub record: Option<Record>,
    /// As in [`State`](crate::State).
    pub is_outdated: bool,
    pub has_new_writes: bool,
    pub cluster_version: u32,
    /// The store has no account, no item or no payment. Until the record names all three stores, this and
    /// `refers_to` are the only evidence.
    pub is_empty: bool,
    /// The other stores whose data its own refers to.
    pub refers_to: Vec<Store>,
}

impl Report {
    pub(crate) fn can_record(&self) -> bool {
        self.cluster_version >= RECORD_VERSION
    }

    /// Whether the group may have served a shop before that had a record.
    pub(crate) fn is_upgraded(&self) -> bool {
        !self.group.is_new && (self.cluster_version > FIRST_VERSION || !self.is_empty)
    }

    /// Whether this answer to `own` makes it needless to ask further nodes of its store. A fenced group or an old copy
    /// may not know the latest about the asker.
    pub fn confirms(&self, own: &Report) -> bool {
        let Some((ours, theirs)) = own.record.as_ref().zip(self.record.as_ref()) else { return false };
        let mut entries = [ours, theirs].into_iter().filter_map(|record| record.entry(self.group.store));
        let is_fenced = entries.any(|entry| entry.generation > self.group.generation);
        self.has_quorum && ours.shop == theirs.shop && !is_fenced && !self.is_outdated
    }
}

/// What a node has heard from the other stores since it started.
#[derive(Clone, Debug, Default)]
pub struct Gossip {
    /// How many nodes its cluster file lists for each of [`Store::ALL`].
    listed: [usize; 3],
    /// The partner runs, but can't be asked: it refuses this node's certificate.
    pub is_partner_mute: bool,
    /// Oldest first, with the times of their arrival.
    reports: Vec<(Duration, Report)>,
}

impl Gossip {
    pub fn new(listed: [usize; 3]) -> Gossip {
        Gossip { listed, ..Gossip::default() }
    }

    /// `now` counts from any fixed moment.
    pub fn add(&mut self, now: Duration, new: Report) {
        if !new.has_quorum && new.record.is_none() {
            return;
        }
        let sender = |it: &Report| (it.node.clone(), it.group.cluster_id, it.group.generation);
        self.reports.retain(|(then, old)| {
            let is_stale = sender(old) == sender(&new) || now.saturating_sub(*then) >= KEPT_FOR;
            !(is_stale && old.group.store == new.group.store && new.has_quorum >= old.has_quorum)
        });
        if self.reports.len() == REPORTS_MAX {
            let weakest = self.reports.iter().position(|(_, old)| !old.has_quorum);
            self.reports.remove(weakest.unwrap_or(0));
        }
        self.reports.push((now, new));
    }

    pub fn is_empty(&self) -> bool {
        self.reports.is_empty()
    }

    pub(crate) fn listed(&self, store: Store) -> usize {
        self.listed[store as usize]
    }

    /// Oldest first.
    pub(crate) fn reports(&self) -> impl DoubleEndedIterator<Item = &Report> + Clone {
        self.reports.iter().map(|(_, report)| report)
    }

    /// The reports that speak for their groups.
    pub(crate) fn quorums(&self) -> impl DoubleEndedIterator<Item = &Report> + Clone {
        self.reports().filter(|report| report.has_quorum)
    }

    pub(crate) fn is_stray(&self, report: &Report) -> bool {
        report.group.is_stray(self.listed(report.group.store))
    }

    /// Whether a group is too small to contradict another store. Its former members count, since the cluster file may
    /// still list them.
    pub(crate) fn is_minority(&self, report: &Report) -> bool {
        let (group, listed) = (&report.group, self.listed(report.group.store));
        let entry = report.record.as_ref().and_then(|record| record.entry(group.store));
        group.is_minority(listed) && entry.is_none_or(|entry| 2 * entry.names.len() < listed)
    }

    /// The record with all that the other stores have committed about its shop.
    pub(crate) fn update(&self, mut record: Record) -> Record {
        for report in self.reports() {
            match &report.record {
                Some(news) if report.has_quorum => record.merge(news),
                Some(news) => record.merge(&news.without(report.group.store)),
                None => {}
            }
        }
        record
    }
}
