//! The inverted index for text search. A large one takes most of a restart to build, so the node serves meanwhile.

use std::sync::{Mutex, MutexGuard, PoisonError, Weak};

use agora_machine::DenseMap;

use super::background::Building;
use super::lists::{Change, Lists};
use crate::details::DetailsTable;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};

/// The index of fewer items is built at once. That takes less time than a client needs to find another node.
const BACKGROUND_FROM_ITEMS: usize = 30_000;

/// No command depends on it, so it is outside the state's checksum.
#[derive(Debug)]
pub struct TextIndex(Mutex<State>);

/// It has neither in a clone that was taken during the build.
#[derive(Debug)]
struct State {
    lists: Option<Lists>,
    building: Option<Building>,
}

impl Default for TextIndex {
    fn default() -> Self {
        TextIndex::of(Some(Lists::default()))
    }
}

impl Clone for TextIndex {
    fn clone(&self) -> Self {
        TextIndex::of(self.state().lists.clone())
    }
}

impl TextIndex {
    fn of(lists: Option<Lists>) -> Self {
        TextIndex(Mutex::new(State { lists, building: None }))
    }

    pub fn build(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Self {
        // These copies share their rows with the originals.
        let (rows, their_details) = (items.clone(), details.clone());
        let in_background = || TextIndex::in_background(move || Lists::build(&rows, &their_details));
        let started = (items.len() > BACKGROUND_FROM_ITEMS).then(in_background).flatten();
        started.unwrap_or_else(|| TextIndex::of(Some(Lists::build(items, details))))
    }

    fn in_background(build: impl FnOnce() -> Lists + Send + 'static) -> Option<Self> {
        Some(TextIndex(Mutex::new(State { lists: None, building: Some(Building::start(build)?) })))
    }

    /// Whether [`TextIndex::lists`] would wait.
    pub(crate) fn is_building(&self) -> bool {
        self.state().lists.is_none()
    }

    /// Never joins the thread, whose panic must not surface between a batch and its position.
    pub(crate) fn indexer(&self) -> Weak<()> {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.building.as_ref().map(|building| building.running.clone()).unwrap_or_default()
    }

    pub fn lists(&self, items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> Lists {
        let State { lists, building } = &mut *self.state();
        let build = || building.take().map_or_else(|| Lists::build(items, details), Building::finish);
        lists.get_or_insert_with(build).clone()
    }

    pub fn change(&mut self, change: Change, item: &Item, details: Option<&Details>) {
        let State { lists, building } = &mut *self.state();
        if let Some(building) = building.take_if(|building| !building.defer(change, item, details)) {
            *lists = Some(building.finish());
        }
        if let Some(lists) = lists {
            lists.change(change, item, details);
        }
    }

    /// Takes the lists from the thread, once that has finished.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(building) = state.building.take_if(|building| building.is_finished()) {
            state.lists = Some(building.finish());
        }
        state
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
        let all = lists.0.iter().flat_map(|words| words.range("".into()..=char::MAX.to_string().into()));
        Vec::from_iter(all.map(|(word, list)| (word.to_string(), list.newest(u64::MAX, usize::MAX))))
    }

    fn is_current(db: &ProductDb) -> bool {
        flat(&db.search.text.lists(&db.items, &db.details)) == flat(&Lists::build(&db.items, &db.details))
    }

    /// A shop whose index is not built before the returned sender is dropped.
    fn restarted() -> (ProductDb, Sender<()>) {
        let (mut db, (hold, released)) = (ProductDb::default(), channel());
        register(&mut db, 0..50);
        let (items, details) = (db.items.clone(), db.details.clone());
        db.search.text = TextIndex::in_background(move || {
            released.recv().unwrap_err();
            Lists::build(&items, &details)
        })
        .unwrap();
        (db, hold)
    }

    #[test]
    fn a_build_from_several_blocks_equals_the_inserts() {
        let mut db = ProductDb::default();
        register(&mut db, 0..20_001);
        assert!(flat(&db.search.text.lists(&db.items, &db.details)).len() > 40_000);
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
    fn a_summary_shows_the_build_until_it_ends_without_any_command() {
        let (db, hold) = restarted();
        let summary = db.system().unwrap();
        assert_eq!(summary.indexer.strong_count(), 1);
        drop(hold);
        assert!(is_current(&db));
        assert_eq!([summary, db.system().unwrap()].map(|summary| summary.indexer.strong_count()), [0, 0]);
    }

    #[test]
    fn a_full_backlog_loses_no_change() {
        let (mut db, hold) = restarted();
        let (key, item) = db.items.iter().next().map(|(key, item)| (key, item.clone())).unwrap();
        for _ in 0..BACKLOG_MAX / 2 {
            db.search.text.change(Change::Remove, &item, db.details.get(key));
            db.search.text.change(Change::Insert, &item, db.details.get(key));
        }
        assert!(!db.search.text.state().building.as_ref().unwrap().defer(Change::Remove, &item, None));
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
        assert!(db.clone().is_premature(&queries[3]));
        drop(hold);
        assert!(is_current(&db));
        assert_eq!(premature(), [false; 4]);
        assert!(!db.clone().is_premature(&queries[3]));
    }
}
