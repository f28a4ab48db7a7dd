//! The stored tables and their in-memory indexes.

use std::iter::{from_fn, once};

use agora_machine::{
    Changes, CorruptRecord, DEDUP_BYTES_MAX, DedupTable, DenseTable, History, HistoryTable, Record, System,
    Table, TableId,
};
use imbl::OrdSet;

use crate::by_seller::BySeller;
use crate::categories::CategoryNames;
use crate::details::DetailsTable;
use crate::duplicates::Duplicates;
use crate::reservations::Reservations;
use crate::rows::books::Books;
use crate::rows::item::{Item, ItemKey};
use crate::rows::rating::{Rating, Vote};
use crate::rows::reservation::{LineKey, Return};
use crate::search::SearchIndex;

/// Table ids, which are part of the disk format.
pub mod table {
    use agora_machine::TableId;

    pub const BOOKS: TableId = TableId(1);
    pub const CATEGORIES: TableId = TableId(2);
    pub const ITEMS: TableId = TableId(3);
    pub const SELLERS: TableId = TableId(4);
    pub(crate) const VOTES: TableId = TableId(5);
    pub(crate) const RESERVATIONS: TableId = TableId(6);
    pub const ANSWERS: TableId = TableId(7);
    /// Item deltas. They occur only in a store, never in a snapshot.
    pub(crate) const ITEM_DELTAS: TableId = TableId(8);
    pub(crate) const RETURNS: TableId = TableId(9);
    pub const DETAILS: TableId = TableId(10);
    pub(crate) const CATEGORY_NAMES: TableId = TableId(11);
    pub(crate) const RESERVED_DETAILS: TableId = TableId(12);
    pub(crate) const CURRENCY: TableId = TableId(13);
    pub(crate) const SUSPENDED: TableId = TableId(14);
}

/// The product database.
///
/// It clones in constant time, since tables and indexes are copy-on-write.
#[derive(Clone, Debug)]
pub struct ProductDb {
    pub(crate) answers: DedupTable,
    pub(crate) system: System,
    /// One row.
    pub(crate) books: Table<(), Books>,
    /// The last item number assigned in each category.
    pub(crate) categories: Table<u32, u64>,
    pub(crate) items: DenseTable<ItemKey, Item>,
    pub(crate) details: DetailsTable,
    pub(crate) category_names: CategoryNames,
    /// Sellers with a vote or a sale.
    pub(crate) sellers: Table<u64, Rating>,
    /// Sellers whose items are hidden from buyers.
    pub(crate) suspended: Table<u64, ()>,
    /// At most one row, with an ISO 4217 code.
    pub(crate) currency: Table<(), String>,
    /// By item and buyer.
    pub(crate) votes: Table<(ItemKey, u64), Vote>,
    pub(crate) reservations: Reservations,
    /// At most one row for each line ever sold.
    pub(crate) returns: HistoryTable<LineKey, Return>,

    // Indexes of the offered items.
    pub(crate) search: SearchIndex,
    pub(crate) duplicates: Duplicates,
    pub(crate) by_seller: BySeller,
    // Removed items without reserved units, which a sweep may delete.
    pub(crate) removed: OrdSet<ItemKey>,
}

impl Default for ProductDb {
    fn default() -> Self {
        ProductDb::with_answers_bytes_max(DEDUP_BYTES_MAX)
    }
}

impl ProductDb {
    /// An empty database whose deduplication table is limited to `max` bytes.
    pub fn with_answers_bytes_max(max: u64) -> Self {
        ProductDb::new(max, &History::default())
    }

    pub(crate) fn new(max: u64, history: &History) -> Self {
        ProductDb {
            answers: DedupTable::new(table::ANSWERS, max),
            system: System::default(),
            books: Table::new(table::BOOKS),
            categories: Table::new(table::CATEGORIES),
            items: DenseTable::new(table::ITEMS, table::ITEM_DELTAS),
            details: DetailsTable::new(table::DETAILS),
            category_names: CategoryNames::new(table::CATEGORY_NAMES),
            sellers: Table::new(table::SELLERS),
            suspended: Table::new(table::SUSPENDED),
            currency: Table::new(table::CURRENCY),
            votes: Table::new(table::VOTES),
            reservations: Reservations::new(table::RESERVATIONS, table::RESERVED_DETAILS, history),
            returns: HistoryTable::new(table::RETURNS, history),
            search: SearchIndex::default(),
            duplicates: Duplicates::default(),
            by_seller: BySeller::default(),
            removed: OrdSet::new(),
        }
    }

    pub(crate) fn books(&self) -> Books {
        self.books.get(&()).copied().unwrap_or_default()
    }

    pub(crate) fn update_books(&mut self, change: impl FnOnce(&mut Books)) {
        let mut books = self.books();
        change(&mut books);
        self.books.insert((), books);
    }

    /// The item, if it is offered.
    pub(crate) fn offered(&self, key: ItemKey) -> Option<&Item> {
        self.items.get(&key).filter(|item| item.is_offered())
    }

    /// The item, if buyers can see it.
    pub(crate) fn shown(&self, key: ItemKey) -> Option<&Item> {
        self.items.get(&key).filter(|item| item.is_shown())
    }

    pub(crate) fn changes(&mut self) -> Changes {
        let mut changes = Changes::default();
        self.books.take_changes(&mut changes);
        self.categories.take_changes(&mut changes);
        self.items.take_changes(&mut changes);
        self.sellers.take_changes(&mut changes);
        self.votes.take_changes(&mut changes);
        self.reservations.take_changes(&mut changes);
        self.answers.take_changes(&mut changes);
        self.returns.take_changes(&mut changes);
        self.details.take_changes(&mut changes);
        self.category_names.take_changes(&mut changes);
        self.currency.take_changes(&mut changes);
        self.suspended.take_changes(&mut changes);
        self.system.take_changes(&mut changes);
        changes
    }

    /// Loads the tables that precede the deduplication table.
    pub(crate) fn load_records(
        &mut self,
        records: impl Iterator<Item = Record>,
    ) -> Result<(), CorruptRecord> {
        let mut records = records.peekable();
        while let Some(record) = records.next() {
            match record.table()? {
                table::BOOKS => self.books.load(&record),
                table::CATEGORIES => self.categories.load(&record),
                table::ITEMS => {
                    let more = from_fn(|| records.next_if(|next| next.table() == Ok(table::ITEMS)));
                    self.items.load(once(record).chain(more))
                }
                table::SELLERS => self.sellers.load(&record),
                table::VOTES => self.votes.load(&record),
                table::RESERVATIONS => self.reservations.load(&record),
                TableId(unknown) => Err(record.corrupt(format!("there is no table {unknown}"))),
            }?;
        }
        Ok(())
    }
}
