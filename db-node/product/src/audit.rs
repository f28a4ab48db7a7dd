//! Cross-checks the tables of a loaded state, so that corruption fails the start with the record's key
//! instead of reaching a customer. The rest of the crate relies on these invariants.

use std::collections::HashMap;

use agora_machine::CorruptRecord;
use agora_proto::limits::{CATEGORY_MAX, PRICE_MAX_CENTS, UNITS_MAX};

use crate::rows::item::{Item, ItemKey};
use crate::rows::rating::Vote;
use crate::state::ProductDb;

/// An item's counters, recomputed from reservations and votes.
#[derive(Clone, Copy, Default)]
struct Tally {
    reserved: u64,
    thumbs_up: u64,
    thumbs_down: u64,
}

impl ProductDb {
    /// Checks that some sequence of commands could have produced this state.
    pub(crate) fn audit(&self) -> Result<(), CorruptRecord> {
        let mut tally = HashMap::new();
        let held = self.audit_reservations(&mut tally)?;
        for ((item, _), vote) in self.votes.iter() {
            let tally: &mut Tally = tally.entry(*item).or_default();
            match vote {
                Vote::Up => tally.thumbs_up += 1,
                Vote::Down => tally.thumbs_down += 1,
            }
        }
        let (on_sale, reserved) = self.audit_items(&tally)?;
        self.audit_details()?;
        self.audit_books(held, on_sale, reserved)
    }

    fn audit_details(&self) -> Result<(), CorruptRecord> {
        let rows = self.details.rows();
        let Some((key, _)) = rows.iter().find(|(key, _)| self.offered(**key).is_none()) else {
            return Ok(());
        };
        Err(CorruptRecord { key: rows.record_key(key).to_vec(), why: "its item is not offered".into() })
    }

    /// Adds the held units to `tally`, and returns the number of held reservations.
    fn audit_reservations(&self, tally: &mut HashMap<ItemKey, Tally>) -> Result<u64, CorruptRecord> {
        let held = &self.reservations.held;
        for (id, reservation) in held.iter() {
            let corrupt = |why| Err(CorruptRecord { key: held.record_key(id).to_vec(), why });
            for line in &reservation.lines {
                if !self.items.contains_key(&line.item) {
                    return corrupt(format!("holds units of {:?}, which is not there", line.item));
                }
                tally.entry(line.item).or_default().reserved += u64::from(line.quantity);
            }
        }
        Ok(held.len() as u64)
    }

    /// Returns the total units on sale and reserved.
    fn audit_items(&self, tally: &HashMap<ItemKey, Tally>) -> Result<(u64, u64), CorruptRecord> {
        let registered = self.books().items;
        let (mut on_sale, mut reserved) = (0, 0);
        let (mut category, mut last_number) = (0, 0);
        for (key, item) in self.items.iter() {
            if key.category != category || last_number == 0 {
                category = key.category;
                last_number = self.categories.get(&category).copied().unwrap_or(0);
            }
            if let Some(why) = violation(item, tally.get(&key).copied().unwrap_or_default())
                .or((category > CATEGORY_MAX).then_some("there is no such category"))
                .or((!(1..=last_number).contains(&{ key.number })).then_some("its number was never assigned"))
                .or((!(1..=registered).contains(&item.created)).then_some("it was never registered"))
            {
                return Err(CorruptRecord { key: self.items.record_key(&key).to_vec(), why: why.into() });
            }
            on_sale += item.quantity;
            reserved += item.reserved;
        }
        Ok((on_sale, reserved))
    }

    fn audit_books(&self, held: u64, on_sale: u64, reserved: u64) -> Result<(), CorruptRecord> {
        let books = self.books();
        let listed = on_sale.checked_add(reserved).and_then(|kept| kept.checked_add(books.sold));
        if (books.held, books.on_sale, books.reserved, Some(books.listed))
            == (held, on_sale, reserved, listed)
        {
            return Ok(());
        }
        let why = format!(
            "the books do not balance: {books:?}, but {on_sale} on sale, {reserved} reserved by {held}"
        );
        Err(CorruptRecord { key: self.books.record_key(&()).to_vec(), why })
    }
}

fn violation(item: &Item, tally: Tally) -> Option<&'static str> {
    let units = item.quantity.saturating_add(item.reserved);
    if units > UNITS_MAX || !(1..=PRICE_MAX_CENTS).contains(&item.price_cents) {
        Some("its units or its price are beyond their limits")
    } else if !item.is_offered() && item.quantity > 0 {
        Some("it was removed, but has units on sale")
    } else if item.reserved != tally.reserved {
        Some("its reserved units differ from the reservations")
    } else if item.is_offered() && (item.thumbs_up, item.thumbs_down) != (tally.thumbs_up, tally.thumbs_down)
    {
        // Only for offered items: sweeps delete a removed item's votes incrementally.
        Some("its vote counts differ from the votes")
    } else {
        None
    }
}
