//! Stock and reservations. Every change in quantity goes through [`ProductDb::move_units`].

mod reserve;
mod returns;
mod sold;

use crate::rows::books::Movement;
use crate::rows::item::ItemKey;
use crate::state::ProductDb;

impl ProductDb {
    /// Moves units, and updates the books and the search index. The caller must have checked that the source
    /// has enough and that the result is within bounds.
    pub(crate) fn move_units(&mut self, key: ItemKey, movement: Movement, units: u64) {
        let Some(item) = self.items.get(&key) else {
            debug_assert!(false, "units of an item that is not there: {key:?}");
            return;
        };
        let (was_searchable, offered) = (item.is_searchable(), item.is_offered());
        self.items.update(&key, |item| match movement {
            Movement::List => item.quantity += units,
            Movement::Unlist => item.quantity -= units,
            Movement::Hold => {
                item.quantity -= units;
                item.reserved += units;
            }
            Movement::Unhold => {
                item.reserved -= units;
                item.quantity += if offered { units } else { 0 };
            }
            Movement::Sell => item.reserved -= units,
        });
        self.update_books(|books| books.post(movement, offered, units));
        let Some(item) = self.items.get(&key) else { return };
        self.search.update(key, was_searchable, item);
        if !offered && item.reserved == 0 {
            self.removed.insert(key);
        }
    }
}
