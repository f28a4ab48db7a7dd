//! Carts: an active one per buyer session, and a saved one per buyer.
//!
//! Saves use optimistic concurrency control. Each change increments the saved cart's version, and a save that
//! expects another version, by default the one its session last saw, fails with a conflict.

use agora_machine::{QUOTES, Timestamp};
use agora_proto::common::{self, Code, Refusal};
use agora_proto::limits::{CART_LINE_UNITS, CART_LINES};
use agora_proto::v1::customer::{
    AddToCart, CartSaved, ClearCart, Done, GetCart, RemoveFromCart, SaveCart, response::Body,
};

use crate::keys::TokenHash;
use crate::state::CustomerDb;
use crate::validate;

impl CustomerDb {
    pub(crate) fn add_to_cart(&mut self, now: Timestamp, command: &AddToCart) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        let item = validate::item(command.item)?;
        let added = validate::quantity(command.quantity)?;
        let buyer_id = self.sessions.buyer(&token, now)?;
        let available = command.available.ok_or_else(|| {
            Refusal::new(Code::ItemNotFound, format!("no item {} is on sale", common::ItemId::from(item)))
        })?;
        let lines = self.carts.active.get(&token).map(|cart| &cart.lines);
        let there = lines.map_or(0, |lines| lines.quantity(item));
        if there == 0 && lines.is_some_and(|lines| lines.0.len() >= CART_LINES) {
            let detail = format!("a cart has at most {CART_LINES} different items");
            return Err(Refusal::new(Code::CartFull, detail));
        }
        let quantity = there.saturating_add(added);
        if u64::from(quantity) > available {
            let detail = format!("{quantity} in the cart would be more than the {available} in stock");
            return Err(Refusal::new(Code::InsufficientStock, detail));
        }
        if quantity > CART_LINE_UNITS {
            let detail =
                format!("with the {there} there it would be more than {CART_LINE_UNITS} of one item");
            return Err(Refusal { field: "quantity".into(), ..Refusal::new(Code::CartFull, detail) });
        }
        self.carts.set_active(&token, item, quantity);
        self.sessions.used(&token, now);
        Ok(Body::Cart(self.carts.to_wire(&token, buyer_id)))
    }

    pub(crate) fn remove_from_cart(
        &mut self,
        now: Timestamp,
        command: &RemoveFromCart,
    ) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        let item = validate::item(command.item)?;
        let removed = command.quantity.map(validate::quantity).transpose()?;
        let buyer_id = self.sessions.buyer(&token, now)?;
        let there = self.carts.active.get(&token).map_or(0, |cart| cart.lines.quantity(item));
        let rest = there.checked_sub(removed.unwrap_or(there)).filter(|_| there > 0).ok_or_else(|| {
            Refusal::new(
                Code::NotInCart,
                format!("the cart has {there} of that item, fewer than are to be removed"),
            )
        })?;
        self.carts.set_active(&token, item, rest);
        self.sessions.used(&token, now);
        Ok(Body::Cart(self.carts.to_wire(&token, buyer_id)))
    }

    pub(crate) fn save_cart(&mut self, now: Timestamp, command: &SaveCart) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        let buyer_id = self.sessions.buyer(&token, now)?;
        let cart = self.carts.active.get(&token).cloned().unwrap_or_default();
        let expected = command.expected_version.unwrap_or(cart.seen_version);
        let current = self.carts.saved_version(buyer_id);
        if expected != current {
            let detail = format!(
                "another session changed the saved cart: it has version {current} now, not {expected}, which is to be said to overwrite it"
            );
            return Err(Refusal::new(Code::SavedCartConflict, detail));
        }
        let saved_version = self.carts.save(&token, buyer_id, cart.lines);
        self.note_copy(token);
        self.sessions.used(&token, now);
        Ok(Body::CartSaved(CartSaved { saved_version }))
    }

    /// The session's cart equals the saved cart now.
    pub(crate) fn note_copy(&mut self, token: TokenHash) {
        if self.system.cluster().version >= QUOTES && self.carts.has_lines(&token) {
            self.carts.copies.insert(token, ());
        }
    }

    pub(crate) fn clear_cart(&mut self, now: Timestamp, command: &ClearCart) -> Result<Body, Refusal> {
        let token = validate::token_hash(&command.token_hash)?;
        let buyer_id = self.sessions.buyer(&token, now)?;
        self.carts.clear(&token, buyer_id);
        self.sessions.used(&token, now);
        Ok(Body::Done(Done {}))
    }

    pub(crate) fn get_cart(&self, query: &GetCart) -> Result<Body, Refusal> {
        let token = validate::token_hash(&query.token_hash)?;
        let buyer_id = self.sessions.buyer(&token, self.clock.now())?;
        Ok(Body::Cart(self.carts.to_wire(&token, buyer_id)))
    }

    pub(crate) fn get_saved_cart(&self, query: &GetCart) -> Result<Body, Refusal> {
        let buyer_id = self.sessions.buyer(&validate::token_hash(&query.token_hash)?, self.clock.now())?;
        Ok(Body::Cart(self.carts.saved_to_wire(buyer_id)))
    }
}
