//! A history builder for tests. Operations are sequential unless given explicit times.

use std::collections::BTreeMap;

use agora_clients::model::{
    Feedback, LineStatus, PurchaseLine, Rating, RegisteredItem, SavedCart, UnitsOnSale, Vote,
};
use agora_clients::{Cents, ItemId};

use crate::history::{
    Action, Answer, CartSeen, Event, ItemSeen, LineChange, LineId, LineSeen, Offer, Outcome, PurchaseSeen,
    Units, address_for, address_text, feed,
};
use crate::people::{People, Person};
use crate::readings::SellerReading;

/// The default duration of an operation.
const STEP_NS: u64 = 1_000;

/// The events that the line of [`History::with_order`] can have.
pub(super) const PAID: &str = "a sale.paid p1/1-1 2 1.00";
pub(super) const SHIPPED: &str = "b sale.shipped p1/1-1 2 1.00";
pub(super) const CANCELLED: &str = "c sale.cancelled p1/1-1 2 1.00";
pub(super) const REFUNDED: &str = "d sale.refunded p1/1-1 2 1.00";

#[derive(Default)]
pub(super) struct History {
    events: Vec<Event>,
    /// The session of each client.
    sessions: BTreeMap<u32, u32>,
    sessions_opened: u32,
    /// The saved-cart version in subsequent responses.
    pub saved_version: u64,
}

/// An operation that still needs its outcome.
pub(super) struct Open<'a> {
    history: &'a mut History,
    event: Event,
}

/// How a call may end.
#[derive(Clone, Copy)]
pub(super) enum End {
    Ok,
    Refused(&'static str),
    /// A read without a response.
    Unanswered,
    /// Unknown outcome.
    Info,
}

impl Open<'_> {
    pub fn end(self, end: End) {
        match end {
            End::Ok => self.ok(),
            End::Refused(code) => self.fail_with(code),
            End::Unanswered => self.unanswered(),
            End::Info => self.info(),
        }
    }

    pub fn during(mut self, start_ns: u64, end_ns: u64) -> Self {
        // After all operations with default times.
        let base = 1_000_000_000;
        (self.event.start_ns, self.event.end_ns) = (base + start_ns, Some(base + end_ns));
        self
    }

    pub fn returning(mut self, units: u64) -> Self {
        if let Answer::Registered(item) = &mut self.event.answer {
            item.quantity = units;
        }
        self
    }

    /// Sets the response to an item with this price and stock.
    pub(crate) fn showing(mut self, cents: u64, quantity: u64) -> Self {
        let item_id = self.event.item().unwrap_or_default();
        self.event.answer = Answer::Item(seen(item_id, "lamp", cents, quantity));
        self
    }

    pub(crate) fn returning_thumbs(mut self, thumbs_up: u64, thumbs_down: u64) -> Self {
        self.event.answer = Answer::Feedback(Feedback { thumbs_up, thumbs_down });
        self
    }

    pub fn ok(self) {
        self.history.events.push(self.event);
    }

    pub fn fail(self) {
        self.fail_with("refused");
    }

    pub(crate) fn fail_with(mut self, code: &str) {
        self.event.outcome = Outcome::Fail;
        self.event.answer = Answer::Refused { code: code.into() };
        self.history.events.push(self.event);
    }

    fn unanswered(mut self) {
        self.event.outcome = Outcome::Fail;
        self.event.answer = Answer::None { error: "no answer".into() };
        self.history.events.push(self.event);
    }

    pub fn info(mut self) {
        self.event.outcome = Outcome::Info;
        self.event.answer = Answer::None { error: "no answer".into() };
        self.event.end_ns = None;
        self.history.events.push(self.event);
    }
}

impl History {
    pub fn events(self) -> Vec<Event> {
        self.events
    }

    fn open(&mut self, client: u32, action: Action, key: String, answer: Answer) -> Open<'_> {
        let start_ns = self.events.len() as u64 * 2 * STEP_NS;
        let end_ns = Some(start_ns + STEP_NS);
        let session = self.sessions.get(&client).copied();
        let event = Event { client, session, action, key, answer, outcome: Outcome::Ok, start_ns, end_ns };
        Open { history: self, event }
    }

    pub fn add_item(&mut self, client: u32, id: ItemId, name: &str, cents: u64, quantity: u64) -> Open<'_> {
        let offer = Offer { name: name.into(), category: id.category, price: Cents(cents), quantity };
        let registered = RegisteredItem { item_id: id, quantity, merged: false };
        self.open(client, Action::AddItem(offer), format!("seller:{client}"), Answer::Registered(registered))
    }

    pub(crate) fn add_equal_item(
        &mut self,
        client: u32,
        id: ItemId,
        name: &str,
        cents: u64,
        quantity: u64,
    ) -> Open<'_> {
        let mut open = self.add_item(client, id, name, cents, quantity);
        if let Answer::Registered(item) = &mut open.event.answer {
            item.merged = true;
        }
        open
    }

    pub(crate) fn add_units_returning(
        &mut self,
        client: u32,
        id: ItemId,
        delta: i64,
        quantity: u64,
    ) -> Open<'_> {
        let mut open = self.add_units(client, id, delta);
        open.event.answer = Answer::Units(UnitsOnSale { item_id: id, quantity });
        open
    }

    pub(crate) fn see_units(&mut self, client: u32, id: ItemId, quantity: u64) -> Open<'_> {
        self.open(client, Action::GetItem, id.to_string(), Answer::Item(seen(id, "lamp", 100, quantity)))
    }

    pub(crate) fn see_thumbs(
        &mut self,
        client: u32,
        id: ItemId,
        thumbs_up: u64,
        thumbs_down: u64,
    ) -> Open<'_> {
        let item = ItemSeen { thumbs_up, thumbs_down, ..seen(id, "lamp", 100, 1) };
        self.open(client, Action::GetItem, id.to_string(), Answer::Item(item))
    }

    pub fn set_price(&mut self, client: u32, id: ItemId, cents: u64) -> Open<'_> {
        self.open(client, Action::SetPrice(Cents(cents)), id.to_string(), Answer::Nothing)
    }

    pub(crate) fn add_units(&mut self, client: u32, id: ItemId, delta: i64) -> Open<'_> {
        self.open(client, Action::AddUnits(delta), id.to_string(), Answer::Nothing)
    }

    pub fn remove_item(&mut self, client: u32, id: ItemId) -> Open<'_> {
        self.open(client, Action::RemoveItem, id.to_string(), Answer::Nothing)
    }

    pub fn list_items(&mut self, client: u32, ids: &[ItemId]) -> Open<'_> {
        let items = ids.iter().map(|id| seen(*id, "lamp", 100, 1)).collect();
        self.open(client, Action::ListItems, format!("seller:{client}"), Answer::Items(items))
    }

    /// Reads a seller's units sold.
    pub(crate) fn see_sold(&mut self, client: u32, seller_id: u64, items_sold: u64) -> Open<'_> {
        let rating =
            Rating { seller_id, display_name: String::new(), thumbs_up: 0, thumbs_down: 0, items_sold };
        self.open(client, Action::GetSellerRating, format!("seller:{seller_id}"), Answer::Rating(rating))
    }

    pub fn get_item(&mut self, client: u32, id: ItemId, cents: u64) -> Open<'_> {
        self.open(client, Action::GetItem, id.to_string(), Answer::Item(seen(id, "lamp", cents, 1)))
    }

    pub fn vote(&mut self, client: u32, id: ItemId, vote: Vote) -> Open<'_> {
        self.open(client, Action::GiveFeedback(vote), id.to_string(), Answer::Nothing)
    }

    pub fn buy(&mut self, client: u32, cart: &[(ItemId, u32)], purchase: &PurchaseSeen) -> Open<'_> {
        let cart =
            cart.iter().map(|(item_id, quantity)| Units { item_id: *item_id, quantity: *quantity }).collect();
        self.cart(client, Action::MakePurchase(cart), Answer::Purchase(purchase.clone()))
    }

    /// Ten lamps at 1.00, of which client 1 has bought two in purchase `p1`.
    pub(crate) fn with_order() -> Self {
        let mut history = History::default();
        history.add_item(0, item(1), "lamp", 100, 10).ok();
        history.buy(1, &[(item(1), 2)], &purchase("p1", &[(item(1), 100, 2)])).ok();
        history
    }

    /// Changes the line of [`History::with_order`].
    pub fn change_line(&mut self, change: &LineChange) -> Open<'_> {
        let client = u32::from(*change == LineChange::Cancel);
        self.open(client, change.action(), LineId::new("p1", item(1)).key(), Answer::Nothing)
    }

    pub(crate) fn see_line(&mut self, seen: &LineSeen) -> Open<'_> {
        self.open(1, Action::GetKeyword, LineId::new("p1", item(1)).key(), seen.answer())
    }

    /// Reads the feed of the seller of every [`purchase`].
    pub(crate) fn read_feed(&mut self, client: u32, page: &[&str]) -> Open<'_> {
        self.read_feed_of(100, client, page)
    }

    pub(crate) fn read_feed_of(&mut self, seller_id: u64, client: u32, page: &[&str]) -> Open<'_> {
        let page = page.iter().map(|text| (*text).to_owned()).collect();
        self.open(client, Action::GetKeyword, feed::key(seller_id), Answer::Keywords(page))
    }

    pub fn list_purchases(&mut self, client: u32, ids: &[&str]) -> Open<'_> {
        let ids = ids.iter().map(|id| (*id).to_owned()).collect();
        self.open(client, Action::ListPurchases, format!("buyer:{client}"), Answer::Purchases(ids))
    }

    pub fn login(&mut self, client: u32) -> Open<'_> {
        self.login_as(client, client)
    }

    /// Logs in to another client's account.
    pub(crate) fn login_as(&mut self, client: u32, account: u32) -> Open<'_> {
        self.sessions_opened += 1;
        self.sessions.insert(client, self.sessions_opened);
        let answer = Answer::User { user_id: account.into() };
        self.open(client, Action::LoginBuyer, format!("cart:{account}"), answer)
    }

    pub fn logout(&mut self, client: u32) -> Open<'_> {
        self.cart(client, Action::LogoutBuyer, Answer::Nothing)
    }

    pub fn logout_seller(&mut self, client: u32) -> Open<'_> {
        self.open(client, Action::LogoutSeller, format!("seller:{client}"), Answer::Nothing)
    }

    pub fn add_to_cart(&mut self, client: u32, id: ItemId, quantity: u32, after: &[(u64, u32)]) -> Open<'_> {
        let answer = self.shown(after);
        self.cart(client, Action::AddToCart(Units { item_id: id, quantity }), answer)
    }

    pub fn remove_from_cart(
        &mut self,
        client: u32,
        id: ItemId,
        quantity: u32,
        after: &[(u64, u32)],
    ) -> Open<'_> {
        let answer = self.shown(after);
        self.cart(client, Action::RemoveFromCart(Units { item_id: id, quantity }), answer)
    }

    pub fn display_cart(&mut self, client: u32, lines: &[(u64, u32)]) -> Open<'_> {
        let answer = self.shown(lines);
        self.cart(client, Action::DisplayCart, answer)
    }

    pub fn save_cart(&mut self, client: u32, returned: u64) -> Open<'_> {
        self.save_cart_of(client, client, returned)
    }

    pub(crate) fn save_cart_of(&mut self, client: u32, account: u32, returned: u64) -> Open<'_> {
        let answer = Answer::Saved(SavedCart { saved_version: returned });
        self.open(client, Action::SaveCart(None), format!("cart:{account}"), answer)
    }

    fn shown(&self, lines: &[(u64, u32)]) -> Answer {
        let lines = lines.iter().map(|(number, quantity)| (item(*number), *quantity)).collect();
        Answer::Cart(CartSeen { lines, saved_version: self.saved_version, total_cents: None })
    }

    pub fn clear_cart(&mut self, client: u32) -> Open<'_> {
        self.cart(client, Action::ClearCart, Answer::Nothing)
    }

    fn cart(&mut self, client: u32, action: Action, answer: Answer) -> Open<'_> {
        self.open(client, action, format!("cart:{client}"), answer)
    }
}

pub(super) fn item(number: u64) -> ItemId {
    ItemId { category: 1, number }
}

pub(super) fn seen(item_id: ItemId, name: &str, cents: u64, quantity: u64) -> ItemSeen {
    ItemSeen { item_id, name: name.into(), price: Cents(cents), quantity, thumbs_up: 0, thumbs_down: 0 }
}

pub(super) fn seller(seller_id: u64, items: Vec<ItemSeen>) -> SellerReading {
    SellerReading {
        items,
        rating: Rating {
            seller_id,
            display_name: String::new(),
            thumbs_up: 0,
            thumbs_down: 0,
            items_sold: 0,
        },
    }
}

pub(super) fn purchase(id: &str, lines: &[(ItemId, u64, u32)]) -> PurchaseSeen {
    let line = |(item_id, cents, quantity): &(ItemId, u64, u32)| PurchaseLine {
        item_id: *item_id,
        name: "lamp".into(),
        seller_id: 100,
        price: Cents(*cents),
        quantity: *quantity,
    };
    let total = Cents(lines.iter().map(|(_, cents, quantity)| cents * u64::from(*quantity)).sum());
    PurchaseSeen { purchase_id: id.into(), total, lines: lines.iter().map(line).collect() }
}

/// The line of [`History::with_order`], with the address that its buyer gave.
pub(super) fn line_seen(status: LineStatus, tracking: &str) -> LineSeen {
    let address = address_for(1, &[Units { item_id: item(1), quantity: 2 }]).unwrap();
    LineSeen { status, tracking: tracking.into(), address: address_text(Some(&address)) }
}

/// A seller, client 0 with the id 100, and a buyer, client 1 with the id 200.
pub(super) fn people() -> People {
    let person = |client, user_id, username: &str| Person { client, user_id, username: username.into() };
    People { sellers: vec![person(0, 100, "seller")], buyers: vec![person(1, 200, "buyer")] }
}
