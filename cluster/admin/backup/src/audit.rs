//! Checks the three stores against each other. The cut is consistent, so the checks are exact, also for purchases in flight:
//!
//! | purchase | reservation | charge |
//! |---|---|---|
//! | started | none, held or released | possible |
//! | started | committed | required |
//! | completed | committed, or dropped since | required |
//! | aborted or unknown | released or none | only while a void is owed |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use agora_proto::Cents;
use agora_proto::common::Role;
use agora_proto::customer::{Purchase, PurchaseState};
use agora_proto::product::{Reservation, ReservationState};
use serde::Serialize;

use crate::books::Books;

/// The result of an audit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Audit {
    /// Whether there is no mismatch.
    pub balanced: bool,
    /// Buyers and sellers.
    pub accounts: usize,
    /// Items that were not removed.
    pub items: usize,
    /// Completed purchases.
    pub purchases: usize,
    /// Purchases that still have to be finished or undone.
    pub in_flight: usize,
    /// Payments that were approved and not voided.
    pub charges: usize,
    /// Units taken from stock.
    pub units_sold: u64,
    /// Every disagreement.
    pub mismatches: Vec<Mismatch>,
}

/// One disagreement between the stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mismatch {
    /// Which check failed.
    pub kind: MismatchKind,
    /// The ids and the values that disagree.
    pub detail: String,
}

/// The checks of an audit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MismatchKind {
    /// Units taken from stock against units bought.
    Stock,
    /// Purchases against their reservations and their buyers' counters.
    Purchase,
    /// The ledger against purchases.
    Charge,
    /// Items and purchases against accounts.
    Owner,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", format!("{:?}", self.kind).to_lowercase(), self.detail)
    }
}

impl Books {
    /// Checks stock, purchases, charges and owners.
    #[must_use]
    pub fn audit(&self) -> Audit {
        let found = [
            (MismatchKind::Stock, self.check_stock()),
            (MismatchKind::Purchase, self.check_reservations()),
            (MismatchKind::Purchase, self.check_buyers()),
            (MismatchKind::Charge, self.check_charges()),
            (MismatchKind::Owner, self.check_owners()),
        ];
        let mismatches: Vec<_> = found
            .into_iter()
            .flat_map(|(kind, details)| details.into_iter().map(move |detail| Mismatch { kind, detail }))
            .collect();
        Audit {
            balanced: mismatches.is_empty(),
            accounts: self.accounts.len(),
            items: self.owners.len(),
            purchases: self.completed().count(),
            in_flight: self.purchases.values().filter(|purchase| is_in_flight(purchase)).count(),
            charges: self.charges.len(),
            units_sold: self.units_sold,
            mismatches,
        }
    }

    fn in_state(&self, state: PurchaseState) -> impl Iterator<Item = (&String, &Purchase)> {
        self.purchases.iter().filter(move |(_, purchase)| purchase.state() == state)
    }

    /// The reservations of purchases that are past their commit point but not recorded as completed yet.
    fn completing(&self) -> impl Iterator<Item = (&String, &Reservation)> {
        let reserved =
            self.in_state(PurchaseState::Started).filter_map(|(id, _)| self.reservations.get_key_value(id));
        reserved.filter(|(_, reservation)| reservation.state() == ReservationState::Committed)
    }

    fn check_stock(&self) -> Vec<String> {
        let completed = self.in_state(PurchaseState::Completed).flat_map(|(_, purchase)| &purchase.lines);
        let completing = self.completing().flat_map(|(_, reservation)| &reservation.lines);
        let completing = completing.map(|line| (line.seller_id, line.quantity));
        let bought = sums(completed.map(|line| (line.seller_id, line.quantity)).chain(completing));
        let mut found: Vec<_> = differences(&bought, &self.sold_by_seller)
            .map(|(seller, bought, sold)| {
                format!("seller {seller}: {bought} units bought, {sold} taken from stock")
            })
            .collect();
        let bought: u64 = bought.values().sum();
        if bought != self.units_sold {
            found.push(format!("in total: {bought} units bought, {} taken from stock", self.units_sold));
        }
        found
    }

    fn check_reservations(&self) -> Vec<String> {
        let check = |(id, reservation): (&String, &Reservation)| {
            let purchase = self.purchases.get(id);
            let problem = match (purchase.map(Purchase::state), reservation.state()) {
                (Some(PurchaseState::Started), _) => return None,
                (Some(PurchaseState::Completed), ReservationState::Committed) => {
                    let bought = purchase?.lines.iter().map(|it| (it.item, it.quantity, it.price_cents));
                    let sold = reservation.lines.iter().map(|it| (it.item, it.quantity, it.price_cents));
                    bought.ne(sold).then_some("its items or prices differ from its reservation")?
                }
                (Some(PurchaseState::Completed), _) => "its reservation was not committed",
                (_, ReservationState::Committed) => "its stock was sold",
                (_, ReservationState::Held) => "it holds stock",
                _ => return None,
            };
            Some(format!("purchase {id} is {}, but {problem}", describe(purchase)))
        };
        self.reservations.iter().filter_map(check).collect()
    }

    fn check_buyers(&self) -> Vec<String> {
        let completed = self.in_state(PurchaseState::Completed);
        let bought =
            sums(completed.flat_map(|(_, it)| it.lines.iter().map(|line| (it.buyer_id, line.quantity))));
        let buyers = self.accounts.iter().filter(|((role, _), _)| *role == Role::Buyer);
        let counted = buyers.map(|((_, id), units)| (*id, *units)).collect();
        differences(&bought, &counted)
            .map(|(buyer, bought, counted)| {
                format!("buyer {buyer}: {bought} units bought, {counted} on the account")
            })
            .collect()
    }

    fn check_charges(&self) -> Vec<String> {
        let completed = self
            .in_state(PurchaseState::Completed)
            .map(|(id, it)| (id, it.total_cents, &it.authorization_id));
        let completing = self.completing().map(|(id, it)| (id, it.total_cents, &it.authorization_id));
        let unpaid = completed.chain(completing).filter_map(|(id, cents, authorization)| {
            let problem = match self.charges.get(id) {
                None => "has no charge".to_owned(),
                Some(charge) if charge.amount_cents != cents => {
                    format!("was charged {}", Cents(charge.amount_cents))
                }
                Some(charge) if charge.authorization_id != *authorization => {
                    format!("has authorization {authorization}, the ledger {}", charge.authorization_id)
                }
                Some(_) => return None,
            };
            Some(format!("purchase {id} of {} {problem}", Cents(cents)))
        });
        let stray = self.charges.iter().filter_map(|(id, charge)| {
            let purchase = self.purchases.get(id);
            let is_due =
                purchase.is_some_and(|it| it.state() == PurchaseState::Completed || is_in_flight(it));
            // Anyone who calls the financial service chooses the id.
            let (id, amount) = (id.escape_debug(), Cents(charge.amount_cents));
            (!is_due).then(|| format!("purchase {id} is {}, but was charged {amount}", describe(purchase)))
        });
        unpaid.chain(stray).collect()
    }

    fn check_owners(&self) -> Vec<String> {
        let is_missing = |role, id| !self.accounts.contains_key(&(role, id));
        let orphans = self.owners.iter().filter(|(_, seller)| is_missing(Role::Seller, **seller));
        let mut found: Vec<_> =
            orphans.map(|(item, seller)| format!("item {item}: seller {seller} has no account")).collect();
        for (id, purchase) in self.in_state(PurchaseState::Completed) {
            if is_missing(Role::Buyer, purchase.buyer_id) {
                found.push(format!("purchase {id}: buyer {} has no account", purchase.buyer_id));
            }
            for line in &purchase.lines {
                let (item, seller) = (line.item.unwrap_or_default(), line.seller_id);
                if is_missing(Role::Seller, seller) {
                    found.push(format!("purchase {id}: seller {seller} of item {item} has no account"));
                }
                if let Some(owner) = self.owners.get(&item).filter(|owner| **owner != seller) {
                    found.push(format!(
                        "purchase {id}: item {item} was sold by seller {seller}, but belongs to {owner}"
                    ));
                }
            }
        }
        found
    }
}

fn is_in_flight(purchase: &Purchase) -> bool {
    purchase.state() == PurchaseState::Started || purchase.void_owed
}

fn describe(purchase: Option<&Purchase>) -> &'static str {
    match purchase.map(Purchase::state) {
        Some(PurchaseState::Started) => "in flight",
        Some(PurchaseState::Completed) => "completed",
        Some(PurchaseState::Aborted) => "aborted",
        Some(PurchaseState::Unspecified) | None => "not on record",
    }
}

fn sums(units: impl Iterator<Item = (u64, u32)>) -> BTreeMap<u64, u64> {
    let mut sums = BTreeMap::new();
    units.for_each(|(account, units)| *sums.entry(account).or_default() += u64::from(units));
    sums
}

/// The accounts whose counts differ, with both counts. A missing count is 0.
fn differences(
    one: &BTreeMap<u64, u64>,
    other: &BTreeMap<u64, u64>,
) -> impl Iterator<Item = (u64, u64, u64)> {
    let accounts: BTreeSet<u64> = one.keys().chain(other.keys()).copied().collect();
    let counts = |account| (account, *one.get(&account).unwrap_or(&0), *other.get(&account).unwrap_or(&0));
    accounts.into_iter().map(counts).filter(|(_, one, other)| one != other)
}
