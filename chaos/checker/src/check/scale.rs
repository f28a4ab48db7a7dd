//! Tests that the real checkers take linear time on long histories of one object.

use std::collections::BTreeMap;
use std::time::Duration;

use agora_clients::model::{RegisteredItem, SavedCart, UnitsOnSale};
use agora_clients::{Cents, ItemId};
use nix::time::ClockId;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::testing::{item, purchase, seen};
use super::{Check, carts, units};
use crate::history::{Action, Answer, CartSeen, Event, Offer, Outcome, Units};

/// One in this many writes gets no response.
const LOST_ONE_IN: u32 = 50_000;
/// The best round counts, because a host's speed varies.
const ROUNDS: usize = 5;
/// The long history is this many times the short one, which is also what quadratic time adds to each operation's cost.
const GROWTH: usize = 10;
/// How much more an operation may cost in the long history.
const SLOWDOWN_MAX: usize = 3;

/// A simulated linearizable object.
trait Object {
    /// Applies a random operation.
    fn call(&mut self, rng: &mut StdRng, client: u32) -> (Action, Answer, Outcome);
    /// The setup events.
    fn begin(&self) -> Vec<Event>;
    fn key(&self) -> String;
    fn clients(&self) -> u32;
}

/// Generates a history of `length` calls by concurrent clients.
fn history_of(object: &mut impl Object, length: usize, seed: u64) -> Vec<Event> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut calls = Vec::new();
    for client in 0..object.clients() {
        let mut now = 100;
        for _ in 0..length / object.clients() as usize {
            let start = now + rng.random_range(1..20);
            let end = start + rng.random_range(1..40);
            calls.push((rng.random_range(start..=end), start, end, client));
            now = end;
        }
    }
    calls.sort_unstable();
    let mut history = object.begin();
    for (_, start_ns, end_ns, client) in calls {
        let (action, answer, outcome) = object.call(&mut rng, client);
        let lost = outcome == Outcome::Ok && action.is_change() && rng.random_ratio(1, LOST_ONE_IN);
        let (answer, outcome, end_ns) = if lost {
            (Answer::None { error: "lost".into() }, Outcome::Info, None)
        } else {
            (answer, outcome, Some(end_ns))
        };
        let (session, key) = (Some(client), object.key());
        history.push(Event { client, session, action, key, answer, outcome, start_ns, end_ns });
    }
    history
}

fn event(client: u32, action: Action, key: String, answer: Answer) -> Event {
    let (session, outcome) = (Some(client), Outcome::Ok);
    Event { client, session, action, key, answer, outcome, start_ns: 0, end_ns: Some(1) }
}

/// An item's stock.
struct Stock(u64);

impl Object for Stock {
    fn call(&mut self, rng: &mut StdRng, _: u32) -> (Action, Answer, Outcome) {
        let delta = rng.random_range(-7..=9);
        let quantity = rng.random_range(1..=2);
        let refused = Answer::Refused { code: "insufficient_stock".into() };
        match self.0.checked_add_signed(delta) {
            _ if rng.random_bool(0.5) => {
                (Action::GetItem, Answer::Item(seen(item(1), "lamp", 100, self.0)), Outcome::Ok)
            }
            _ if rng.random_bool(0.5) => {
                let cart = Action::MakePurchase(vec![Units { item_id: item(1), quantity }]);
                match self.0.checked_sub(quantity.into()) {
                    Some(left) => {
                        self.0 = left;
                        let bought = purchase("p", &[(item(1), 100, quantity)]);
                        (cart, Answer::Purchase(bought), Outcome::Ok)
                    }
                    None => (cart, refused, Outcome::Fail),
                }
            }
            Some(quantity) => {
                self.0 = quantity;
                let returned = UnitsOnSale { item_id: item(1), quantity };
                (Action::AddUnits(delta), Answer::Units(returned), Outcome::Ok)
            }
            None => (Action::AddUnits(delta), refused, Outcome::Fail),
        }
    }

    fn begin(&self) -> Vec<Event> {
        let offer = Offer { name: "lamp".into(), category: 1, price: Cents(100), quantity: self.0 };
        let returned = RegisteredItem { item_id: item(1), quantity: self.0, merged: false };
        vec![event(0, Action::AddItem(offer), "seller:1".into(), Answer::Registered(returned))]
    }

    fn key(&self) -> String {
        item(1).to_string()
    }

    fn clients(&self) -> u32 {
        8
    }
}

/// A buyer with one session per client.
#[derive(Default)]
struct Buyer {
    carts: BTreeMap<u32, BTreeMap<ItemId, u32>>,
    saved_version: u64,
}

impl Object for Buyer {
    fn call(&mut self, rng: &mut StdRng, client: u32) -> (Action, Answer, Outcome) {
        let saved_version = self.saved_version;
        let cart = self.carts.entry(client).or_default();
        let item_id = item(rng.random_range(1..=3));
        let present = cart.get(&item_id).copied().unwrap_or(0);
        let units = Units { item_id, quantity: 1 };
        let action = match rng.random_range(0..10) {
            0..4 => Action::DisplayCart,
            4..9 if present < 5 => Action::AddToCart(units),
            4..9 => Action::RemoveFromCart(units),
            _ => {
                self.saved_version += 1;
                let saved = SavedCart { saved_version: self.saved_version };
                return (Action::SaveCart(Some(saved_version)), Answer::Saved(saved), Outcome::Ok);
            }
        };
        match &action {
            Action::AddToCart(_) => *cart.entry(item_id).or_default() += 1,
            Action::RemoveFromCart(_) => *cart.entry(item_id).or_default() -= 1,
            _ => {}
        }
        (
            action,
            Answer::Cart(CartSeen { lines: cart.clone(), saved_version, total_cents: None }),
            Outcome::Ok,
        )
    }

    fn begin(&self) -> Vec<Event> {
        let login = |client| event(client, Action::LoginBuyer, self.key(), Answer::User { user_id: 1 });
        (0..self.clients()).map(login).collect()
    }

    fn key(&self) -> String {
        "cart:1".into()
    }

    /// As many as share an account in a real run. Each one doubles the configurations.
    fn clients(&self) -> u32 {
        4
    }
}

/// This thread's CPU time, which excludes scheduling delays.
fn cpu_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap().into()
}

/// The CPU time to check a valid history.
fn time_of<T: Object>(object: impl Fn() -> T, check: fn(&[Event]) -> Check, length: usize) -> Duration {
    let history = history_of(&mut object(), length, 7);
    let begun = cpu_time();
    let found = check(&history);
    let took = cpu_time().saturating_sub(begun);
    assert!(found.held() && found.examined as usize > length / 2, "{found:#?}");
    println!("{}: {length} operations in {took:?}", found.name);
    took
}

/// Compares two CPU times on the same host, so its speed does not matter.
fn assert_linear_time<T: Object>(object: impl Fn() -> T, check: fn(&[Event]) -> Check, length: usize) {
    let (mut short, mut long) = (Duration::MAX, Duration::MAX);
    for _ in 0..ROUNDS {
        short = short.min(time_of(&object, check, length / GROWTH));
        long = long.min(time_of(&object, check, length));
        if long <= short * (GROWTH * SLOWDOWN_MAX) as u32 {
            return;
        }
    }
    panic!("{} operations take {short:?}, and {length} take {long:?}", length / GROWTH);
}

#[test]
fn stock_check_takes_linear_time() {
    assert_linear_time(|| Stock(1_000), units::check, 100_000);
}

#[test]
fn cart_check_takes_linear_time() {
    assert_linear_time(Buyer::default, carts::check, 100_000);
}

#[test]
#[ignore = "slow"]
fn a_million_operations_take_linear_time() {
    assert_linear_time(|| Stock(1_000), units::check, 1_000_000);
    assert_linear_time(Buyer::default, carts::check, 1_000_000);
}
