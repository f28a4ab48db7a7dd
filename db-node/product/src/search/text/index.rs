//! The inverted index for text search. A large one takes most of a restart to build, so the node serves meanwhile.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use agora_machine::DenseMap;

use super::background::Building;
use super::lists::{Change, Lists};
use crate::details::DetailsTable;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};

/// The index of fewer items is built at once. That takes less time than a client needs to find another node.
const BACKGROUND_FROM_ITEMS: usize = 30_000;

/// No command depends on it, so it is outside the state's checksum. A clone rebuilds it on first use.
#[derive(Debug)]
pub struct TextIndex {
    lists: OnceLock<Lists>,
    /// Only while there are no lists.
    building: Mutex<Option<Building>>,
}

impl Default for TextIndex {
    fn default() -> Self {
        TextIndex { lists: Lists::default().into(), building: Mutex::default() }
    }
}

impl Clone for TextIndex {
    fn clone(&self) -> Self {
        TextIndex { lists: OnceLock::new(), building: Mutex::default() }
    }
}

impl TextIndex {
    pub fn build(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Self {
        if items.iter().nth(BACKGROUND_FROM_ITEMS).is_none() {
            return TextIndex { lists: Lists::build(items, details).into(), building: Mutex::default() };
        }
        // These copies share their rows with the originals.
        let (items, details) = (items.clone(), details.clone());
        TextIndex::in_background(move || Lists::build(&items, &details))
    }

    fn in_background(build: impl FnOnce() -> Lists + Send + 'static) -> Self {
        TextIndex { lists: OnceLock::new(), building: Building::start(build).into() }
    }

    /// Whether [`TextIndex::lists`] would wait for the thread.
    pub(crate) fn is_building(&self) -> bool {
        self.lists.get().is_none() && self.building().as_ref().is_some_and(|it| !it.is_finished())
    }

    pub fn lists(&self, items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> &Lists {
        self.lists.get_or_init(|| {
            let building = self.building().take();
            building.map_or_else(|| Lists::build(items, details), Building::finish)
        })
    }

    pub fn insert(&mut self, item: &Item, details: Option<&Details>) {
        self.change(Change::Insert, item, details);
    }

    pub fn remove(&mut self, item: &Item, details: Option<&Details>) {
        self.change(Change::Remove, item, details);
    }

    fn change(&mut self, change: Change, item: &Item, details: Option<&Details>) {
        let building = self.building.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(building) = building.take_if(|building| !building.defer(change, item, details)) {
            self.lists = building.finish().into();
        }
        if let Some(lists) = self.lists.get_mut() {
            lists.change(change, item, details);
        }
    }

    fn building(&self) -> MutexGuard<'_, Option<Building>> {
        self.building.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use agora_machine::{StateMachine, Timestamp};
    use agora_proto::common::{Idempotency, ItemId};
    use agora_proto::v1::product::{
        Command, Condition, Query, RegisterItem, RemoveItem, Search, Sort, SortedSearch, TextSearch, command,
        query, sorted_search,
    };
    use prost::Message;

    use super::super::background::BACKLOG_MAX;
    use super::*;
    use crate::ProductDb;

    fn execute(db: &mut ProductDb, body: command::Body) {
        let idempotency = Some(Idempotency::new("test", format!("{body:?}").as_bytes(), &[]));
        db.apply(Timestamp(1), &Command { idempotency, body: Some(body) }.encode_to_vec());
    }

    fn register(db: &mut ProductDb, numbers: std::ops::Range<u64>) {
        for n in numbers {
            let item = RegisterItem {
                seller_id: 1,
                name: format!("lamp lamp lampshade{} no{n}{}", n % 7, " é".repeat(n as usize % 3)),
                category: n as u32 % 11,
                keywords: vec![format!("k{}", n % 100)],
                condition: Condition::New.into(),
                price_cents: 1,
                quantity: 1,
            };
            execute(db, command::Body::RegisterItem(item));
        }
    }

    fn flat(lists: &Lists) -> Vec<(String, Vec<u64>)> {
        let words = lists.words.iter().flatten().map(|(word, list)| (word.to_string(), list));
        let all = words.chain(lists.lengths.iter().map(|(length, list)| (length.to_string(), list)));
        Vec::from_iter(all.map(|(name, list)| (name, list.newest(u64::MAX, usize::MAX))))
    }

    fn is_current(db: &ProductDb) -> bool {
        flat(db.search.text.lists(&db.items, &db.details)) == flat(&Lists::build(&db.items, &db.details))
    }

    /// A shop whose index is not built before the returned sender is dropped.
    fn restarted() -> (ProductDb, Sender<()>) {
        let (mut db, (hold, released)) = (ProductDb::default(), channel());
        register(&mut db, 0..50);
        let (items, details) = (db.items.clone(), db.details.clone());
        db.search.text = TextIndex::in_background(move || {
            released.recv().unwrap_err();
            Lists::build(&items, &details)
        });
        (db, hold)
    }

    #[test]
    fn a_build_from_several_blocks_equals_the_inserts() {
        let mut db = ProductDb::default();
        register(&mut db, 0..20_001);
        assert!(flat(db.search.text.lists(&db.items, &db.details)).len() > 40_000);
        assert!(is_current(&db));
    }

    #[test]
    fn changes_during_and_after_a_build_reach_the_index() {
        for later in [0, 5] {
            let (mut db, hold) = restarted();
            register(&mut db, 50..70);
            for number in [1, 2, 6] {
                let item = Some(ItemId { category: 0, number });
                execute(&mut db, command::Body::RemoveItem(RemoveItem { seller_id: 1, item }));
            }
            assert!(db.search.text.is_building());
            drop(hold);
            while db.search.text.is_building() {
                std::thread::yield_now();
            }
            register(&mut db, 70..70 + later);
            assert!(is_current(&db));
        }
    }

    #[test]
    fn a_full_backlog_loses_no_change() {
        let (mut db, hold) = restarted();
        let (key, item) = db.items.iter().next().map(|(key, item)| (key, item.clone())).unwrap();
        for _ in 0..BACKLOG_MAX / 2 {
            db.search.text.remove(&item, db.details.get(key));
            db.search.text.insert(&item, db.details.get(key));
        }
        assert!(!db.search.text.building().as_ref().unwrap().defer(Change::Remove, &item, None));
        drop(hold);
        register(&mut db, 50..52);
        assert!(is_current(&db));
    }

    #[test]
    fn only_queries_that_need_the_index_are_premature_while_it_is_built() {
        let sorted = |sort: Sort| {
            let search = Some(sorted_search::Search::Keywords(Search::default()));
            query::Body::SortedSearch(SortedSearch { search, sort: sort.into(), ..Default::default() })
        };
        let queries = [
            query::Body::Search(Search::default()),
            sorted(Sort::Relevance),
            sorted(Sort::PriceAscending),
            query::Body::TextSearch(TextSearch::default()),
        ]
        .map(|body| Query::from(body).encode_to_vec());
        let (db, hold) = restarted();
        let premature = || queries.each_ref().map(|query| db.is_premature(query));
        assert_eq!(premature(), [false, false, true, true]);
        drop(hold);
        assert!(is_current(&db));
        assert_eq!(premature(), [false; 4]);
    }
}
