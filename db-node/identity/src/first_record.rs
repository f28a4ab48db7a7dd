//! How a shop gets its record, and what holds until then. A new shop passes through here in its first second, and an
//! upgraded one until its groups reach [`RECORD_VERSION`](crate::RECORD_VERSION).
//!
//! Without a record, the stores' data is all that they have committed: purchases refer to items and payments, and items
//! to sellers.

use std::num::NonZeroU64;

use sha2::{Digest, Sha256};

use crate::gossip::{Gossip, Report};
use crate::group::{ShopId, Store};
use crate::record::{Entry, Record};

/// The groups that have the best claim to each store, as one node sees them.
pub(crate) struct Candidates<'a> {
    pub own: &'a Report,
    pub gossip: &'a Gossip,
}

impl Candidates<'_> {
    pub fn of(&self, store: Store) -> Option<&Report> {
        let quorums = self.gossip.quorums().filter(|it| it.group.store == store && !self.gossip.is_stray(it));
        let best =
            quorums.max_by_key(|it| (it.group.generation, it.is_upgraded(), !self.gossip.is_minority(it)));
        if store == self.own.group.store { Some(self.own) } else { best }
    }

    /// Whether its partner's data shows that the store has had another group than this one.
    pub(crate) fn is_emptied(&self, report: &Report) -> bool {
        let (store, is_new) = (report.group.store, report.group.is_new);
        let Some(partner) = self.of(store.partner()) else { return false };
        let is_missed = partner.refers_to.contains(&store) && (is_new || report.is_empty);
        match store {
            Store::Ledger => is_missed,
            _ => partner.is_upgraded() && (is_missed || is_new && !partner.is_empty),
        }
    }

    /// The customer database creates the record and admits the ledger, so that one log settles any race. While its
    /// cluster version is held back it can't. A new group then does so, because it could not serve otherwise.
    fn is_own_turn(&self) -> bool {
        let is_held_back = |customer: &Report| customer.is_upgraded() && !customer.can_record();
        let Report { group, .. } = self.own;
        self.own.can_record()
            && (group.store == Store::Customer
                || group.is_new && self.of(Store::Customer).is_some_and(is_held_back))
    }

    /// The record that this node's group should create now, if any.
    pub fn create(&self) -> Option<Record> {
        self.first_record().filter(|_| self.is_own_turn() && !self.is_emptied(self.own))
    }

    /// The record of two databases that have none.
    pub(crate) fn first_record(&self) -> Option<Record> {
        let entry = |store| {
            let report = self.of(store).filter(|it| it.record.is_none())?;
            (store == self.own.group.store || !self.is_emptied(report))
                .then(|| Entry::new(&report.group, None))
        };
        let (customer, product) = (entry(Store::Customer)?, entry(Store::Product)?);
        Some(Record { shop: shop_id([&customer, &product])?, entries: [Some(customer), Some(product), None] })
    }

    /// Enters the first ledger that answers, unless that lacks payments.
    pub(crate) fn admit_ledger(&self, record: &mut Record) {
        let may_admit = match self.own.group.store {
            Store::Customer => record.names(&self.own.group) && !self.own.is_outdated,
            store => store == Store::Ledger,
        };
        let is_fit = |it: &&Report| it.record.is_none() && !it.is_outdated && !self.is_emptied(it);
        if record.entry(Store::Ledger).is_none()
            && may_admit
            && self.is_own_turn()
            && let Some(ledger) = self.of(Store::Ledger).filter(is_fit)
        {
            record.set(Store::Ledger, Entry::new(&ledger.group, None));
        }
    }
}

/// A hash of the cluster ids, so that two nodes that create the record at once agree, whatever their builds.
fn shop_id(databases: [&Entry; 2]) -> Option<ShopId> {
    let mut hash = Sha256::new();
    for id in databases.map(|entry| entry.cluster_id.map_or(0, |id| id.0.get()).to_be_bytes()) {
        hash.update((id.len() as u64).to_be_bytes());
        hash.update(id);
    }
    let id = u64::from_be_bytes(*hash.finalize().first_chunk()?);
    Some(ShopId(NonZeroU64::new(id).unwrap_or(NonZeroU64::MIN)))
}
