//! Checks that carts are linearizable. A buyer's session carts, saved cart and its version form one object,
//! because a login copies the saved cart. Detects lost and duplicated updates, stale reads and missed save
//! conflicts.
//!
//! After a purchase of unknown outcome and unknown content, that buyer's operations are skipped and counted
//! in the check's note.

use std::collections::{BTreeMap, BTreeSet};

use agora_clients::ItemId;

use super::Check;
use super::linear::{Model, Operation};
use super::registers::{Parts, check_parts, operation};
use crate::history::{Action, Answer, CartSeen, Event, Outcome, Units};

type Lines = BTreeMap<ItemId, u32>;

struct Carts;

/// All carts of a buyer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Buyer {
    saved: Lines,
    version: u64,
    /// By session.
    active: BTreeMap<u32, Active>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Active {
    lines: Lines,
    /// The version of the saved cart that the session saw last.
    seen: u64,
}

#[derive(Clone, Debug)]
struct Op {
    session: u32,
    kind: OpKind,
}

#[derive(Clone, Debug)]
enum OpKind {
    Opened,
    Closed,
    /// Synthetic: the session has no further operations.
    Forgotten,
    Added(Units, Option<CartSeen>),
    Removed(Units, Option<CartSeen>),
    Shown(CartSeen),
    /// The expected version (by default the one the session last saw), and the returned version.
    Saved(Option<u64>, Option<u64>),
    Conflicted(Option<u64>),
    NotInCart(Units),
    /// A purchase was refused with `cart_empty`.
    Empty,
    Cleared,
    Bought(Lines),
}

impl Model for Carts {
    type State = Buyer;
    type Op = Op;

    fn initial(&self) -> Buyer {
        Buyer::default()
    }

    fn step(&self, state: &Buyer, op: &Op) -> Option<Buyer> {
        let mut buyer = state.clone();
        let valid = match &op.kind {
            OpKind::Opened => {
                let copy = Active { lines: buyer.saved.clone(), seen: buyer.version };
                buyer.active.insert(op.session, copy);
                true
            }
            OpKind::Closed | OpKind::Forgotten => {
                buyer.active.remove(&op.session);
                true
            }
            OpKind::Added(units, returned) => {
                buyer.change(op.session, |lines| *lines.entry(units.item_id).or_default() += units.quantity);
                buyer.shows(op.session, returned.as_ref())
            }
            OpKind::Removed(units, returned) => {
                let present = state.quantity(op.session, units.item_id);
                if present >= units.quantity {
                    buyer.change(op.session, |lines| set(lines, units.item_id, present - units.quantity));
                }
                (returned.is_none() || present >= units.quantity)
                    && buyer.shows(op.session, returned.as_ref())
            }
            OpKind::Saved(expected, returned) => {
                let saved = buyer.save(op.session, *expected);
                returned.is_none_or(|returned| saved && returned == buyer.version)
            }
            OpKind::Cleared => {
                buyer.clear(op.session);
                true
            }
            OpKind::Bought(lines) => {
                buyer.take_out(op.session, lines);
                true
            }
            OpKind::Shown(_) | OpKind::Conflicted(_) | OpKind::NotInCart(_) | OpKind::Empty => {
                self.reads(state, op)
            }
        };
        valid.then_some(buyer)
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op.kind, OpKind::Shown(_) | OpKind::Conflicted(_) | OpKind::NotInCart(_) | OpKind::Empty)
    }

    fn reads(&self, state: &Buyer, op: &Op) -> bool {
        let active = state.active.get(&op.session);
        match &op.kind {
            OpKind::Shown(cart) => state.shows(op.session, Some(cart)),
            OpKind::Conflicted(expected) => {
                active.is_some_and(|active| expected.unwrap_or(active.seen) != state.version)
            }
            OpKind::NotInCart(units) => state.quantity(op.session, units.item_id) < units.quantity,
            OpKind::Empty => active.is_some_and(|active| active.lines.is_empty()),
            _ => false,
        }
    }

    fn describe(&self, state: &Buyer) -> String {
        let active = state.active.iter().map(|(session, active)| {
            format!("session {session}: {}, saw version {}", text(&active.lines), active.seen)
        });
        let saved = format!("saved: {} at version {}", text(&state.saved), state.version);
        format!("({})", active.chain([saved]).collect::<Vec<_>>().join("; "))
    }
}

impl Buyer {
    fn change(&mut self, session: u32, change: impl FnOnce(&mut Lines)) {
        if let Some(active) = self.active.get_mut(&session) {
            change(&mut active.lines);
        }
    }

    fn quantity(&self, session: u32, item: ItemId) -> u32 {
        self.active.get(&session).and_then(|active| active.lines.get(&item)).copied().unwrap_or(0)
    }

    fn shows(&self, session: u32, returned: Option<&CartSeen>) -> bool {
        returned.is_none_or(|returned| {
            let active = self.active.get(&session);
            active.is_some_and(|active| active.lines == returned.lines)
                && self.version == returned.saved_version
        })
    }

    fn save(&mut self, session: u32, expected: Option<u64>) -> bool {
        let Some(active) = self.active.get_mut(&session) else { return false };
        if expected.unwrap_or(active.seen) != self.version {
            return false;
        }
        self.version += 1;
        active.seen = self.version;
        self.saved.clone_from(&active.lines);
        true
    }

    fn clear(&mut self, session: u32) {
        if !self.saved.is_empty() {
            self.saved.clear();
            self.version += 1;
        }
        if let Some(active) = self.active.get_mut(&session) {
            *active = Active { lines: Lines::new(), seen: self.version };
        }
    }

    /// Removes purchased units from the session's cart and from the saved cart.
    fn take_out(&mut self, session: u32, bought: &Lines) {
        self.change(session, |lines| subtract(lines, bought));
        let before = (self.version, self.saved.clone());
        subtract(&mut self.saved, bought);
        if self.saved != before.1 {
            self.version += 1;
            if let Some(active) = self.active.get_mut(&session)
                && active.seen == before.0
            {
                active.seen = self.version;
            }
        }
    }
}

fn set(lines: &mut Lines, item: ItemId, quantity: u32) {
    lines.insert(item, quantity);
    lines.retain(|_, quantity| *quantity > 0);
}

fn subtract(lines: &mut Lines, bought: &Lines) {
    for (item, quantity) in bought {
        if let Some(present) = lines.get(item).copied() {
            set(lines, *item, present.saturating_sub(*quantity));
        }
    }
}

fn text(lines: &Lines) -> String {
    if lines.is_empty() {
        return "nothing".to_owned();
    }
    lines.iter().map(|(item, quantity)| format!("{quantity} of {item}")).collect::<Vec<_>>().join(", ")
}

pub(super) fn check(history: &[Event]) -> Check {
    let mut check = Check::new(
        "carts",
        "carts are linearizable: each update applies once; a login restores the saved cart",
    );
    let mut parts: Parts<String, Op> = Parts::new();
    for (index, event) in history.iter().enumerate().filter(|(_, event)| event.key.starts_with("cart:")) {
        if let (Some(session), Some(kind)) = (event.session, kind(event)) {
            parts.entry(event.key.clone()).or_default().push(operation(index, event, Op { session, kind }));
        }
    }
    let mut unclear_from: BTreeMap<&str, u64> = BTreeMap::new();
    for event in history.iter().filter(|event| is_unclear(event)) {
        let from = unclear_from.entry(&event.key).or_insert(event.start_ns);
        *from = event.start_ns.min(*from);
    }
    let mut skipped = 0;
    for (key, operations) in &mut parts {
        if let Some(&from) = unclear_from.get(key.as_str()) {
            skipped += operations.iter().filter(|operation| operation.start_ns > from).count();
            operations.retain(|operation| operation.start_ns < from);
        }
        forget(operations);
    }
    check.note = (skipped > 0).then(|| {
        format!(
            "{skipped} operations followed a purchase of unknown outcome and content, and were not checked"
        )
    });
    check_parts(&mut check, &Carts, history, &parts);
    check
}

/// Maps an event to a cart operation.
fn kind(event: &Event) -> Option<OpKind> {
    let cart = || if let Answer::Cart(cart) = &event.answer { Some(cart.clone()) } else { None };
    if event.outcome == Outcome::Fail {
        return match (&event.action, event.refusal()?) {
            (Action::SaveCart(expected), "saved_cart_conflict") => Some(OpKind::Conflicted(*expected)),
            (Action::RemoveFromCart(units), "not_in_cart") => Some(OpKind::NotInCart(*units)),
            (Action::MakePurchase(_), "cart_empty") => Some(OpKind::Empty),
            _ => None,
        };
    }
    Some(match &event.action {
        Action::LoginBuyer if event.is_ok() => OpKind::Opened,
        Action::LogoutBuyer => OpKind::Closed,
        Action::AddToCart(units) => OpKind::Added(*units, cart()),
        Action::RemoveFromCart(units) => OpKind::Removed(*units, cart()),
        Action::DisplayCart => OpKind::Shown(cart()?),
        Action::SaveCart(expected) => {
            let returned =
                if let Answer::Saved(saved) = &event.answer { Some(saved.saved_version) } else { None };
            OpKind::Saved(*expected, returned)
        }
        Action::ClearCart => OpKind::Cleared,
        Action::MakePurchase(cart) => OpKind::Bought(match &event.answer {
            Answer::Purchase(purchase) => {
                purchase.lines.iter().map(|line| (line.item_id, line.quantity)).collect()
            }
            _ => cart.iter().map(|units| (units.item_id, units.quantity)).collect(),
        }),
        _ => return None,
    })
}

/// A purchase of unknown outcome and unknown content.
fn is_unclear(event: &Event) -> bool {
    event.outcome == Outcome::Info && matches!(&event.action, Action::MakePurchase(cart) if cart.is_empty())
}

/// Drops each session from the state after its last operation, to keep states small. A session with a save of
/// unknown outcome stays, because the save may still need its cart.
fn forget(operations: &mut Vec<Operation<Op>>) {
    let mut last: BTreeMap<u32, u64> = BTreeMap::new();
    let mut needed = BTreeSet::new();
    for operation in operations.iter() {
        let end = last.entry(operation.op.session).or_default();
        *end = (*end).max(operation.end_ns.unwrap_or(operation.start_ns));
        if operation.end_ns.is_none() && matches!(operation.op.kind, OpKind::Saved(..)) {
            needed.insert(operation.op.session);
        }
    }
    for (session, end) in last.into_iter().filter(|(session, _)| !needed.contains(session)) {
        let op = Op { session, kind: OpKind::Forgotten };
        operations.push(Operation { op, index: usize::MAX, start_ns: end + 1, end_ns: Some(end + 1) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{History, item, purchase};

    fn violations(build: impl FnOnce(&mut History)) -> Vec<String> {
        let mut history = History::default();
        history.login(1).ok();
        build(&mut history);
        check(&history.events()).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn accepts_a_valid_history() {
        let wrong = violations(|h| {
            h.add_to_cart(1, item(1), 2, &[(1, 2)]).ok();
            h.add_to_cart(1, item(2), 9, &[]).fail();
            h.save_cart(1, 1).ok();
            h.saved_version = 1;
            h.remove_from_cart(1, item(1), 3, &[]).fail_with("not_in_cart");
            h.remove_from_cart(1, item(1), 2, &[]).ok();
            h.display_cart(1, &[]).ok();
            h.logout(1).ok();
            h.login(1).ok();
            h.display_cart(1, &[(1, 2)]).ok();
            h.clear_cart(1).ok();
            h.saved_version = 2;
            h.login(1).ok();
            h.display_cart(1, &[]).ok();
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn detects_a_duplicated_add() {
        let wrong = violations(|h| h.add_to_cart(1, item(1), 2, &[(1, 4)]).ok());
        assert_eq!(
            wrong,
            [
                "cart:1: these calls are not linearizable; the previous state was (session 1: nothing, saw version 0; \
              saved: nothing at version 0)"
            ]
        );
    }

    #[test]
    fn detects_a_lost_change() {
        let wrong = violations(|h| {
            h.add_to_cart(1, item(1), 2, &[(1, 2)]).ok();
            h.display_cart(1, &[]).ok();
        });
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn detects_a_saved_cart_that_is_lost() {
        let wrong = violations(|h| {
            h.add_to_cart(1, item(1), 2, &[(1, 2)]).ok();
            h.save_cart(1, 1).ok();
            h.saved_version = 1;
            h.login(1).ok();
            h.display_cart(1, &[]).ok();
        });
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn concurrent_save_must_conflict() {
        let race = |second: fn(&mut History)| {
            violations(|h| {
                h.add_to_cart(1, item(1), 2, &[(1, 2)]).ok();
                h.login_as(2, 1).ok();
                h.save_cart(1, 1).ok();
                second(h);
            })
        };
        assert_eq!(race(|h| h.save_cart_of(2, 1, 0).fail_with("saved_cart_conflict")), [""; 0]);
        assert_eq!(race(|h| h.save_cart_of(2, 1, 2).ok()).len(), 1);
    }

    #[test]
    fn detects_a_conflict_without_another_save() {
        assert_eq!(violations(|h| h.save_cart(1, 0).fail_with("saved_cart_conflict")).len(), 1);
    }

    #[test]
    fn a_change_in_doubt_takes_effect_once_or_never() {
        let history = |shown: &[(u64, u32)], then: &[(u64, u32)], after_login: &[(u64, u32)]| {
            violations(|h| {
                h.add_to_cart(1, item(1), 2, &[]).info();
                h.display_cart(1, shown).ok();
                h.display_cart(1, then).ok();
                h.login(1).ok();
                h.display_cart(1, after_login).ok();
            })
            .len()
        };
        assert_eq!(history(&[], &[(1, 2)], &[]), 0);
        assert_eq!(history(&[(1, 2)], &[], &[]), 1, "it came and went");
        assert_eq!(history(&[(1, 2)], &[(1, 4)], &[]), 1, "it came twice");
        assert_eq!(history(&[], &[(1, 2)], &[(1, 2)]), 1, "the saved cart was not touched");
    }

    #[test]
    fn a_save_in_doubt_may_come_after_its_session() {
        let wrong = |version| {
            violations(|h| {
                h.add_to_cart(1, item(1), 2, &[(1, 2)]).ok();
                h.save_cart(1, 0).info();
                h.login(1).ok();
                h.display_cart(1, &[]).ok();
                h.login(1).ok();
                h.saved_version = version;
                h.display_cart(1, &[(1, 2)]).ok();
            })
        };
        assert_eq!((wrong(1).len(), wrong(2).len()), (0, 1));
    }

    #[test]
    fn detects_a_cart_left_full_by_a_purchase() {
        let with = |lines: &[(u64, u32)]| {
            violations(|h| {
                h.add_to_cart(1, item(1), 2, &[(1, 2)]).ok();
                h.buy(1, &[(item(1), 2)], &purchase("p1", &[(item(1), 1, 2)])).ok();
                h.display_cart(1, lines).ok();
            })
        };
        assert_eq!((with(&[]).len(), with(&[(1, 2)]).len()), (0, 1));
    }

    #[test]
    fn detects_a_false_cart_empty() {
        let buys = |fill: fn(&mut History)| {
            violations(|h| {
                fill(h);
                h.buy(1, &[(item(1), 2)], &purchase("p1", &[])).fail_with("cart_empty");
            })
            .len()
        };
        assert_eq!(buys(|h| h.add_to_cart(1, item(1), 2, &[(1, 2)]).ok()), 1);
        assert_eq!(buys(|_| {}), 0);
        assert_eq!(buys(|h| h.add_to_cart(1, item(1), 2, &[(1, 2)]).info()), 0);
    }

    #[test]
    fn skipped_operations_are_noted() {
        let note = |cart: &[(ItemId, u32)]| {
            let mut history = History::default();
            history.login(1).ok();
            history.buy(1, cart, &purchase("p1", &[])).info();
            history.add_to_cart(1, item(1), 2, &[(1, 2)]).ok();
            history.display_cart(1, &[(1, 2)]).ok();
            check(&history.events()).note
        };
        assert!(note(&[]).is_some_and(|note| note.starts_with("2 operations ")));
        assert_eq!(note(&[(item(2), 1)]), None);
    }
}
