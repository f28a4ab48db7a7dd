//! Converts between the plain types of `agora-identity` and the messages of `shop.proto`, where 0 means unknown.

use std::num::NonZeroU64;

use agora_proto::shop;
use agora_proto::shop::change::Kind;

use crate::{
    Change, ClusterId, Description, Entry, Generation, Group, Identity, Record, Report, ShopId, Standing,
    State, Store,
};

#[cfg(test)]
mod tests;

/// A plain type that has a protobuf form.
pub trait Wire: Sized {
    /// That form.
    type Message;
    /// Loses nothing.
    fn to_wire(&self) -> Self::Message;
    /// `None` if the message is malformed, as with an unknown store.
    fn from_wire(message: &Self::Message) -> Option<Self>;
}

fn cluster_id(number: u64) -> Option<ClusterId> {
    NonZeroU64::new(number).map(ClusterId)
}

fn number(id: Option<ClusterId>) -> u64 {
    id.map_or(0, |id| id.0.get())
}

/// The outer `None` is a malformed record, the inner one an absent one.
fn record(message: &Option<shop::Record>) -> Option<Option<Record>> {
    message.as_ref().map_or(Some(None), |record| Record::from_wire(record).map(Some))
}

impl Wire for Store {
    type Message = i32;

    fn to_wire(&self) -> i32 {
        shop::Store::ALL[*self as usize].into()
    }

    fn from_wire(number: &i32) -> Option<Store> {
        Store::ALL.into_iter().find(|store| store.to_wire() == *number)
    }
}

impl Wire for Identity {
    type Message = shop::Identity;

    fn to_wire(&self) -> shop::Identity {
        let shop = self.shop.map_or(0, |id| id.0.get());
        shop::Identity { shop, generation: self.generation.0, group: number(self.cluster_id) }
    }

    fn from_wire(message: &shop::Identity) -> Option<Identity> {
        let shop = NonZeroU64::new(message.shop).map(ShopId);
        Some(Identity {
            shop,
            generation: Generation(message.generation),
            cluster_id: cluster_id(message.group),
        })
    }
}

/// [`Identity::satisfies`] for a description and a header.
pub fn satisfies(own: shop::Identity, wanted: shop::Identity) -> bool {
    Identity::from_wire(&own)
        .zip(Identity::from_wire(&wanted))
        .is_some_and(|(own, wanted)| own.satisfies(wanted))
}

impl Wire for Record {
    type Message = shop::Record;

    fn to_wire(&self) -> shop::Record {
        let [customer, product, financial] = self.entries.clone().map(|entry| {
            let Entry { cluster_id, generation, progress, addresses, names } = entry?;
            Some(shop::Holder {
                group: number(cluster_id),
                generation: generation.0,
                progress,
                addresses,
                names,
            })
        });
        shop::Record { id: self.shop.0.get(), customer, product, financial }
    }

    fn from_wire(message: &shop::Record) -> Option<Record> {
        let entries = shop::Store::ALL.map(|store| {
            let shop::Holder { group, generation, progress, addresses, names, .. } =
                message.holder(store)?.clone();
            Some(Entry {
                cluster_id: cluster_id(group),
                generation: Generation(generation),
                progress,
                addresses,
                names,
            })
        });
        Some(Record { shop: ShopId(NonZeroU64::new(message.id)?), entries })
    }
}

impl Wire for State {
    type Message = shop::State;

    fn to_wire(&self) -> shop::State {
        let &State { ref record, is_new, is_outdated, has_new_writes } = self;
        shop::State { record: record.as_ref().map(Wire::to_wire), is_new, is_outdated, has_new_writes }
    }

    fn from_wire(message: &shop::State) -> Option<State> {
        let &shop::State { is_new, is_outdated, has_new_writes, .. } = message;
        Some(State { record: record(&message.record)?, is_new, is_outdated, has_new_writes })
    }
}

impl Wire for Change {
    type Message = shop::Change;

    fn to_wire(&self) -> shop::Change {
        let (kind, store, id, record) = match self {
            Change::Merge(store, id, record) => (Kind::Merge, Some(store), *id, Some(record)),
            Change::Advance(store, id, record) => (Kind::Advance, Some(store), *id, Some(record)),
            Change::Suspend => (Kind::Suspend, None, None, None),
            Change::Recover(store, record) => (Kind::Recover, Some(store), None, Some(record)),
            Change::Restore(record) => (Kind::Restore, None, None, record.as_ref()),
        };
        let (store, record) = (store.map_or(0, Wire::to_wire), record.map(Wire::to_wire));
        shop::Change { kind: kind.into(), store, group: number(id), record }
    }

    fn from_wire(message: &shop::Change) -> Option<Change> {
        let (store, id) = (Store::from_wire(&message.store), cluster_id(message.group));
        Some(match (message.kind(), record(&message.record)?) {
            (Kind::Merge, record) => Change::Merge(store?, id, record?),
            (Kind::Advance, record) => Change::Advance(store?, id, record?),
            (Kind::Suspend, _) => Change::Suspend,
            (Kind::Recover, record) => Change::Recover(store?, record?),
            (Kind::Restore, record) => Change::Restore(record),
        })
    }
}

impl Wire for Report {
    type Message = shop::Note;

    fn to_wire(&self) -> shop::Note {
        let Report { node, group, has_quorum, record, is_outdated, has_new_writes, .. } = self.clone();
        shop::Note {
            store: group.store.to_wire(),
            group: number(group.cluster_id),
            generation: group.generation.0,
            node,
            members: group.members,
            addresses: group.addresses,
            state: Some(State { record, is_new: group.is_new, is_outdated, has_new_writes }.to_wire()),
            is_current: has_quorum,
            cluster_version: self.cluster_version,
            is_empty: self.is_empty,
            refers_to: self.refers_to.iter().map(Wire::to_wire).collect(),
        }
    }

    fn from_wire(message: &shop::Note) -> Option<Report> {
        let shop::Note { store, group, generation, node, members, addresses, state, .. } = message.clone();
        let State { record, is_new, is_outdated, has_new_writes } =
            State::from_wire(&state.unwrap_or_default())?;
        let (store, cluster_id, generation) =
            (Store::from_wire(&store)?, cluster_id(group), Generation(generation));
        Some(Report {
            node,
            group: Group { store, cluster_id, generation, members, addresses, is_new },
            has_quorum: message.is_current,
            record,
            is_outdated,
            has_new_writes,
            cluster_version: message.cluster_version,
            is_empty: message.is_empty,
            refers_to: Store::ALL
                .into_iter()
                .filter(|it| message.refers_to.contains(&it.to_wire()))
                .collect(),
        })
    }
}

impl Wire for Standing {
    type Message = shop::Standing;

    fn to_wire(&self) -> shop::Standing {
        match self {
            Standing::Starting => shop::Standing::Starting,
            Standing::Waiting => shop::Standing::Waiting,
            Standing::Serving => shop::Standing::Serving,
            Standing::Foreign => shop::Standing::Foreign,
        }
    }

    fn from_wire(message: &shop::Standing) -> Option<Standing> {
        let all = [Standing::Starting, Standing::Waiting, Standing::Serving, Standing::Foreign];
        all.into_iter().find(|standing| standing.to_wire() == *message)
    }
}

impl Wire for Description {
    type Message = shop::Description;

    fn to_wire(&self) -> shop::Description {
        let Description { group, standing, why, record } = self.clone();
        shop::Description {
            store: group.store.to_wire(),
            standing: standing.to_wire().into(),
            why,
            group: number(group.cluster_id),
            generation: group.generation.0,
            addresses: group.addresses,
            record: record.as_ref().map(Wire::to_wire),
            members: group.members,
            is_new: group.is_new,
            ..Default::default()
        }
    }

    fn from_wire(message: &shop::Description) -> Option<Description> {
        let shop::Description { store, why, group, generation, addresses, members, is_new, .. } =
            message.clone();
        let (store, cluster_id, generation) =
            (Store::from_wire(&store)?, cluster_id(group), Generation(generation));
        Some(Description {
            group: Group { store, cluster_id, generation, members, addresses, is_new },
            standing: Standing::from_wire(&message.standing())?,
            why,
            record: record(&message.record)?,
        })
    }
}
