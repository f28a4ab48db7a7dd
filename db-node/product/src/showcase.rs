//! The newest items, encoded as a page shows them.
//!
//! Searches show the newest first, so most of what they find in a large market is among the few items that were registered last. Their
//! rows lie all over the table, which is ordered by category; to fetch and encode them took longer than to find them. Here they lie side
//! by side, in 8 MiB at most unless their texts are unusually long, and need only be copied.

use agora_machine::{DenseMap, Record};

use crate::item::{Item, ItemKey};
use crate::shown;

/// Of so many registrations, the last ones, the items are here.
const NEWEST: u64 = 1 << 16;

/// What is left of two cache lines for the bytes of a card.
const SHORT: usize = 126;

/// An encoded `Item`.
#[derive(Clone, Debug)]
#[repr(align(64))]
enum Card {
    Short { len: u8, bytes: [u8; SHORT] },
    Long(Box<[u8]>),
}

const _: () = assert!(size_of::<Option<Card>>() == 128);

impl Card {
    fn of(key: ItemKey, item: &Item) -> Card {
        let (encoded, mut bytes) = (shown::encoded(key, item), [0; SHORT]);
        let Some(start) = bytes.get_mut(..encoded.len()) else { return Card::Long(encoded.into()) };
        start.copy_from_slice(&encoded);
        Card::Short { len: encoded.len() as u8, bytes }
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Card::Short { len, bytes } => &bytes[..usize::from(*len)],
            Card::Long(bytes) => bytes,
        }
    }
}

/// A card for each of the newest items that searches show. It clones in constant time.
#[derive(Clone, Debug)]
pub struct Showcase {
    /// By creation number.
    cards: DenseMap<u64, Card>,
    /// The creation number that was given last.
    last: u64,
    size: u64,
}

impl Default for Showcase {
    fn default() -> Self {
        Showcase { cards: DenseMap::default(), last: 0, size: NEWEST }
    }
}

impl Showcase {
    /// That of these items, when so many have been registered.
    pub fn build(items: &DenseMap<ItemKey, Item>, registered: u64) -> Self {
        Showcase { last: registered, ..Showcase::default() }.filled(items)
    }

    fn filled(mut self, items: &DenseMap<ItemKey, Item>) -> Self {
        let mut newest: Vec<_> =
            items.iter().filter(|(_, item)| self.is_new(item.created) && item.is_shown()).collect();
        newest.sort_unstable_by_key(|(_, item)| item.created);
        self.cards.extend(newest.into_iter().map(|(key, item)| (item.created, Card::of(key, item))));
        self
    }

    /// Takes note of what an item is now. It has to hear of each item that is registered, and of each change.
    pub fn note(&mut self, key: ItemKey, item: &Item) {
        if item.created > self.last {
            debug_assert_eq!(item.created, self.last + 1, "an item was left out");
            self.last = item.created;
            self.cards.remove(&self.last.saturating_sub(self.size));
        }
        if !self.is_new(item.created) {
            return;
        }
        if item.is_shown() {
            self.cards.insert(item.created, Card::of(key, item));
        } else {
            self.cards.remove(&item.created);
        }
    }

    /// The cards of those of these creation numbers that have one.
    pub fn cards(&self, created: &[u64]) -> Vec<Option<&[u8]>> {
        self.cards.get_many(created).into_iter().map(|card| card.map(Card::bytes)).collect()
    }

    /// All cards, in a fixed order.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.cards.iter().map(|(created, card)| Record {
            key: created.to_be_bytes().to_vec().into(),
            value: card.bytes().to_vec().into(),
        })
    }

    fn is_new(&self, created: u64) -> bool {
        created > self.last.saturating_sub(self.size)
    }
}

#[cfg(test)]
mod tests {
    use agora_machine::{StateMachine, Timestamp};
    use agora_proto::common::{Idempotency, ItemId};
    use agora_proto::product::command::Body;
    use agora_proto::product::{
        ChangePrice, Command, Condition, GiveFeedback, Query, RegisterItem, RemoveItem, Search, UpdateUnits,
        Vote, query,
    };
    use proptest::prelude::*;
    use prost::Message;

    use super::*;
    use crate::ProductDb;

    fn command() -> impl Strategy<Value = Body> {
        (0..8, 0..2_u32, 1..6_u64, 0..3_u64).prop_map(|(kind, category, number, amount)| {
            let (seller_id, item) = (1, Some(ItemId { category, number }));
            match kind {
                0 => Body::ChangePrice(ChangePrice { seller_id, item, price_cents: amount + 1 }),
                1 | 2 => Body::UpdateUnits(UpdateUnits { seller_id, item, delta: amount as i64 - 1 }),
                3 => Body::RemoveItem(RemoveItem { seller_id, item }),
                4 => Body::GiveFeedback(GiveFeedback { buyer_id: amount + 1, item, vote: Vote::Up.into() }),
                _ => Body::RegisterItem(RegisterItem {
                    seller_id,
                    // Some are too long to lie in their cards.
                    name: "語".repeat((number as usize * 7).min(32)),
                    category,
                    keywords: (0..=amount).map(|at| format!("keyword{at}")).collect(),
                    condition: Condition::New.into(),
                    price_cents: 1,
                    quantity: amount,
                }),
            }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn pages_are_the_same_whichever_of_their_items_have_cards(
            commands in prop::collection::vec(command(), 0..60),
        ) {
            let empty = |size| Showcase { size, ..Showcase::default() };
            let mut dbs = [0, 3, NEWEST].map(|size| ProductDb { showcase: empty(size), ..ProductDb::default() });
            let searches = [None, Some(0), Some(1)].map(|category| {
                let search = Search { category, keywords: Vec::new(), limit: 5, after: None };
                Query { body: Some(query::Body::Search(search)) }.encode_to_vec()
            });
            for (key, body) in commands.into_iter().enumerate() {
                let idempotency = Some(Idempotency::new("test", &key.to_be_bytes(), &[]));
                let command = Command { idempotency, body: Some(body) }.encode_to_vec();
                let [without, some, all] = dbs.each_mut().map(|db| {
                    db.apply(Timestamp(1), &command);
                    db.query_all(Timestamp(1), &searches.each_ref().map(Vec::as_slice))
                });
                prop_assert_eq!(&some, &without);
                prop_assert_eq!(&all, &without);
                for db @ ProductDb { showcase, items, .. } in &dbs {
                    let built = Showcase { last: db.books().items, ..empty(showcase.size) }.filled(items);
                    prop_assert!(built.records().eq(showcase.records()));
                    prop_assert!(showcase.cards.len() as u64 <= showcase.size);
                }
            }
        }
    }
}
