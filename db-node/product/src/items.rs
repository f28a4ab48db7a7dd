//! Sellers' commands on items.

use agora_proto::common::{Code, ItemId, Refusal};
use agora_proto::limits::UNITS_MAX;
use agora_proto::v1::product::{self as proto, response::Body};

use crate::bounds::{CATEGORIES_MAX, ITEMS_MAX, SWEEP_MOST};
use crate::rows::books::Movement;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey, Listing};
use crate::state::ProductDb;
use crate::validate;

pub fn not_found(key: ItemKey) -> Refusal {
    Refusal::new(Code::ItemNotFound, format!("there is no item {}", ItemId::from(key)))
}

impl ProductDb {
    /// Lists an item, or adds to the stock of its duplicate.
    pub(crate) fn register_item(
        &mut self,
        command: &proto::RegisterItem,
        details: Option<Details>,
    ) -> Result<Body, Refusal> {
        let item = new_item(command)?;
        if let Some(key) =
            self.duplicates.find(&self.items, &self.details, command.category, &item, details.as_ref())
        {
            let quantity = self.list_units(key, "quantity", command.quantity)?;
            return Ok(registered(key, quantity, true));
        }
        let last_number = self.categories.get(&command.category).copied();
        if self.items.len() >= ITEMS_MAX {
            return Err(validate::full("items"));
        }
        if last_number.is_none() && self.categories.len() >= CATEGORIES_MAX {
            return Err(validate::full("categories"));
        }
        self.details.check_room(None, details.as_ref())?;
        let number = last_number.unwrap_or(0).max(self.system.cluster().id_floor) + 1;
        let key = ItemKey { category: command.category, number };
        self.categories.insert(command.category, number);
        let mut created = 0;
        self.update_books(|books| {
            books.items += 1;
            created = books.items;
        });
        self.duplicates.insert(key, &item, details.as_ref());
        let item = Item { created, listing: self.listing_of(item.seller), ..item };
        self.search.insert(key, &item, details.as_ref());
        self.details.set(key, details);
        self.by_seller.insert(item.seller, key);
        self.items.insert(key, item);
        self.move_units(key, Movement::List, command.quantity);
        Ok(registered(key, command.quantity, false))
    }

    /// Adds units to an offered item, and returns the new quantity.
    fn list_units(&mut self, key: ItemKey, field: &str, units: u64) -> Result<u64, Refusal> {
        let item = self.offered(key).ok_or_else(|| not_found(key))?;
        validate::units(field, (item.quantity + item.reserved).saturating_add(units))?;
        let quantity = item.quantity + units;
        self.move_units(key, Movement::List, units);
        Ok(quantity)
    }

    /// The item, if this seller offers it.
    pub(crate) fn own(&self, seller: u64, key: ItemKey) -> Result<&Item, Refusal> {
        let item = self.offered(key).ok_or_else(|| not_found(key))?;
        if item.seller == seller {
            Ok(item)
        } else {
            let detail = format!("item {} is another seller's", ItemId::from(key));
            Err(Refusal::new(Code::NotOwner, detail))
        }
    }

    pub(crate) fn change_price(
        &mut self,
        seller: u64,
        key: ItemKey,
        price_cents: u64,
    ) -> Result<Body, Refusal> {
        let item = self.own(seller, key)?;
        validate::price(price_cents)?;
        if item.price_cents == price_cents {
            return Ok(Body::Item(item.to_proto(key)));
        }
        let changed = self.items.update(&key, |item| {
            let details = self.details.get(key);
            self.duplicates.remove(key, item, details);
            self.search.prices.remove(item);
            item.price_cents = price_cents;
            self.duplicates.insert(key, item, details);
            self.search.prices.insert(item);
            Body::Item(item.to_proto(key))
        });
        changed.ok_or_else(|| not_found(key))
    }

    pub(crate) fn edit_item(&mut self, key: ItemKey, edit: &proto::EditItem) -> Result<Body, Refusal> {
        let item = self.replace_item(key, edit, self.details.get(key).cloned())?;
        Ok(Body::Item(item.to_proto(key)))
    }

    /// Keeps the item's id, votes and age. Reservations and purchases keep the old name and price.
    pub(crate) fn replace_item(
        &mut self,
        key: ItemKey,
        edit: &proto::EditItem,
        details: Option<Details>,
    ) -> Result<Item, Refusal> {
        let (old, old_details) = (self.own(edit.seller_id, key)?.clone(), self.details.get(key));
        let new = edited(old.clone(), edit)?;
        self.details.check_room(old_details, details.as_ref())?;
        self.duplicates.remove(key, &old, old_details);
        self.duplicates.insert(key, &new, details.as_ref());
        self.search.remove(key, &old, old_details);
        self.search.insert(key, &new, details.as_ref());
        self.details.set(key, details);
        // A delta holds no text, so the whole row is written.
        self.items.insert(key, new.clone());
        Ok(new)
    }

    pub(crate) fn withdraw_items(&mut self, seller: u64) -> Result<Body, Refusal> {
        let own: Vec<_> = self.by_seller.after(seller, None).take(SWEEP_MOST + 1).collect();
        for key in own.iter().take(SWEEP_MOST) {
            self.remove_item(seller, *key)?;
        }
        Ok(Body::Withdrawn(proto::Withdrawn { more: own.len() > SWEEP_MOST }))
    }

    pub(crate) fn suspend_seller(&mut self, command: &proto::SuspendSeller) -> Body {
        let proto::SuspendSeller { seller_id: seller, suspended, after } = *command;
        // Only the first batch decides, so the later of two overlapping runs wins for every item.
        match (after, suspended) {
            (None, true) => _ = self.suspended.insert(seller, ()),
            (None, false) => _ = self.suspended.remove(&seller),
            (Some(_), _) => {}
        }
        let listing = self.listing_of(seller);
        let batch: Vec<_> = self.by_seller.after(seller, after.map(ItemKey::from)).take(SWEEP_MOST).collect();
        for key in &batch {
            self.items.update(key, |item| {
                let was_searchable = item.is_searchable();
                item.listing = listing;
                self.search.update(*key, was_searchable, item);
            });
        }
        Body::Suspension(proto::Suspension { next: batch.get(SWEEP_MOST - 1).map(|last| (*last).into()) })
    }

    fn listing_of(&self, seller: u64) -> Listing {
        if self.suspended.contains_key(&seller) { Listing::Suspended } else { Listing::Offered }
    }

    pub(crate) fn update_units(&mut self, seller: u64, key: ItemKey, delta: i64) -> Result<Body, Refusal> {
        let on_sale = self.own(seller, key)?.quantity;
        let units = delta.unsigned_abs();
        if units > UNITS_MAX {
            return Err(Refusal::field("delta", format!("at most {UNITS_MAX} units at once, not {units}")));
        }
        let quantity = if delta >= 0 {
            self.list_units(key, "delta", units)?
        } else if units <= on_sale {
            self.move_units(key, Movement::Unlist, units);
            on_sale - units
        } else {
            let detail = format!("{on_sale} units are on sale, fewer than the {units} to take away");
            return Err(Refusal { field: "delta".into(), ..Refusal::new(Code::InsufficientStock, detail) });
        };
        Ok(Body::UnitsUpdated(proto::UnitsUpdated { id: Some(key.into()), quantity }))
    }

    /// Takes an item off sale. A sweep deletes the row once no units are reserved.
    pub(crate) fn remove_item(&mut self, seller: u64, key: ItemKey) -> Result<Body, Refusal> {
        let item = self.own(seller, key)?;
        let (quantity, reserved) = (item.quantity, item.reserved);
        self.move_units(key, Movement::Unlist, quantity);
        self.by_seller.remove(seller, key);
        self.items.update(&key, |item| {
            self.duplicates.remove(key, item, self.details.get(key));
            self.search.remove(key, item, self.details.get(key));
            item.listing = Listing::Removed;
        });
        self.details.set(key, None);
        if reserved == 0 {
            self.removed.insert(key);
        }
        Ok(Body::Done(proto::Done {}))
    }
}

fn edited(mut item: Item, edit: &proto::EditItem) -> Result<Item, Refusal> {
    if let Some(name) = &edit.name {
        validate::name(name)?;
        item.name = name.as_str().into();
    }
    if let Some(keywords) = &edit.keywords {
        item.keywords = validate::keywords(&keywords.words)?;
    }
    item.condition = edit.condition.map_or(Ok(item.condition), validate::condition)?;
    item.price_cents = edit.price_cents.unwrap_or(item.price_cents);
    validate::price(item.price_cents)?;
    Ok(item)
}

fn new_item(command: &proto::RegisterItem) -> Result<Item, Refusal> {
    validate::name(&command.name)?;
    validate::category(command.category)?;
    let keywords = validate::keywords(&command.keywords)?;
    let condition = validate::condition(command.condition)?;
    validate::price(command.price_cents)?;
    validate::units("quantity", command.quantity)?;
    Ok(Item {
        seller: command.seller_id,
        name: command.name.as_str().into(),
        keywords,
        condition,
        listing: Listing::Offered,
        price_cents: command.price_cents,
        quantity: 0,
        reserved: 0,
        thumbs_up: 0,
        thumbs_down: 0,
        created: 0,
    })
}

fn registered(key: ItemKey, quantity: u64, merged: bool) -> Body {
    Body::ItemRegistered(proto::ItemRegistered { id: Some(key.into()), quantity, merged })
}
