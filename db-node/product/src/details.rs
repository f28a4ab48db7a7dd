//! The table of item details. It is apart from the item rows, so that an item without details pays nothing.

use std::sync::Arc;

use agora_machine::{Changes, CorruptRecord, Record, Table, TableId};
use agora_proto::common::Refusal;

use crate::bounds::DETAILS_BYTES_MAX;
use crate::rows::details::Details;
use crate::rows::item::ItemKey;
use crate::validate;

/// Only offered items have a row, and no row is empty.
#[derive(Clone, Debug)]
pub struct DetailsTable {
    rows: Table<ItemKey, Arc<Details>>,
    bytes: u64,
}

impl DetailsTable {
    pub fn new(id: TableId) -> Self {
        DetailsTable { rows: Table::new(id), bytes: 0 }
    }

    pub fn rows(&self) -> &Table<ItemKey, Arc<Details>> {
        &self.rows
    }

    pub fn get(&self, key: ItemKey) -> Option<&Details> {
        self.rows.get(&key).map(Arc::as_ref)
    }

    /// Checks that `new` fits in place of `old`.
    pub fn check_room(&self, old: Option<&Details>, new: Option<&Details>) -> Result<(), Refusal> {
        let bytes = self.bytes - old.map_or(0, Details::bytes) + new.map_or(0, Details::bytes);
        if bytes <= DETAILS_BYTES_MAX { Ok(()) } else { Err(validate::full("item details")) }
    }

    pub fn set(&mut self, key: ItemKey, details: Option<Details>) {
        if self.get(key) == details.as_ref() {
            return;
        }
        self.bytes += details.as_ref().map_or(0, Details::bytes);
        let old = match details {
            Some(details) => self.rows.insert(key, details.into()),
            None => self.rows.remove(&key),
        };
        self.bytes -= old.map_or(0, |old| old.bytes());
    }

    pub fn take_changes(&mut self, changes: &mut Changes) {
        self.rows.take_changes(changes);
    }

    /// [`DetailsTable::index`] must follow the last record.
    pub fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        self.rows.load(record)
    }

    pub fn index(&mut self) {
        self.bytes = self.rows.iter().map(|(_, details)| details.bytes()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_takes_only_what_replaces_as_much() {
        let (mut table, key) = (DetailsTable::new(TableId(1)), ItemKey::MIN);
        let sku = |sku: &str| Some(Details { sku: sku.into(), ..Details::default() });
        table.set(key, sku("long"));
        table.set(key, sku("ab"));
        let counted = table.bytes;
        table.index();
        assert_eq!(table.bytes, counted);
        table.bytes = DETAILS_BYTES_MAX;
        let fits = |old, new: Option<Details>| table.check_room(old, new.as_ref()).is_ok();
        assert!(fits(None, None) && !fits(None, sku("a")));
        assert!(fits(table.get(key), sku("cd")) && !fits(table.get(key), sku("cde")));
    }
}
