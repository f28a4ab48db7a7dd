//! Checks the three stores against each other. The cut is consistent, so the checks are exact, also for purchases in flight:
//!
//! | purchase | reservation | charge |
//! |---|---|---|
//! | started | none, held or released | possible |
//! | started | committed | required |
//! | completed | committed, or dropped since | required |
//! | aborted or unknown | released or none | only while a void is owed |

mod refunds;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use agora_group::catch_history_failure;
use agora_proto::Cents;
use agora_proto::common::Role;
use agora_proto::v1::customer::{Purchase, PurchaseState};
use agora_proto::v1::product::{Reservation, ReservationState};
use serde::Serialize;

use crate::books::Books;

/// A lost store would make each purchase a mismatch.
const LISTED_MAX: usize = 10_000;

/// The result of an audit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Audit {
    /// Whether there is no mismatch.
    pub balanced: bool,
    /// Buyers and sellers.
    pub accounts: usize,
    /// Items that were not removed.
    pub items: usize,
    /// Completed purchases.
    pub purchases: usize,
    /// Purchases and refunds that still have to be finished or undone.
    pub in_flight: usize,
    /// Payments that were approved and not voided.
    pub charges: usize,
    /// Lines that were cancelled or refunded.
    pub refunds: usize,
    /// Units taken from stock, and not returned.
    pub units_sold: u64,
    /// The disagreements: up to 10,000 of each check, and then the number of the rest.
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
pub enum MismatchKind {
    /// Units taken from stock against units bought.
    Stock,
    /// Purchases against their reservations and their buyers' counters.
    Purchase,
    /// The ledger against purchases.
    Charge,
    /// Items and purchases against accounts.
    Owner,
    /// The audit could not read its temporary files, and so is incomplete.
    Unreadable,
    /// Cancelled and refunded lines against returned units and the ledger.
    Refund,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", format!("{:?}", self.kind).to_lowercase(), self.detail)
    }
}

/// The mismatches that one check has found.
#[derive(Default)]
struct Findings {
    listed: Vec<String>,
    unlisted: u64,
}

impl Findings {
    fn add(&mut self, detail: String) {
        if self.listed.len() < LISTED_MAX { self.listed.push(detail) } else { self.unlisted += 1 }
    }

    fn into_mismatches(self, kind: MismatchKind) -> impl Iterator<Item = Mismatch> {
        let rest = (self.unlisted > 0).then(|| format!("and {} more", self.unlisted));
        self.listed.into_iter().chain(rest).map(move |detail| Mismatch { kind, detail })
    }
}

impl FromIterator<String> for Findings {
    fn from_iter<I: IntoIterator<Item = String>>(details: I) -> Self {
        let mut findings = Findings::default();
        details.into_iter().for_each(|detail| findings.add(detail));
        findings
    }
}

/// What one pass over the purchases adds up. Its memory depends on the accounts alone.
#[derive(Default)]
struct Tally {
    completed: usize,
    refunds: usize,
    in_flight: usize,
    /// Units by seller, including those of purchases that are past their commit point.
    sold: BTreeMap<u64, u64>,
    /// Units by buyer.
    bought: BTreeMap<u64, u64>,
    charges: Findings,
    owners: Findings,
}

impl Books {
    /// Checks stock, purchases, charges, refunds and owners. Blocks.
    #[must_use]
    pub fn audit(&self) -> Audit {
        catch_history_failure(|| self.check_all()).unwrap_or_else(|error| {
            let unreadable = Mismatch { kind: MismatchKind::Unreadable, detail: error.to_string() };
            Audit { mismatches: vec![unreadable], ..Audit::default() }
        })
    }

    fn check_all(&self) -> Audit {
        let mut tally = Tally { owners: self.check_items(), ..Tally::default() };
        self.purchases.scan().for_each(|(id, purchase)| self.check_purchase(&id, &purchase, &mut tally));
        let charges = self.check_charges(&mut tally.charges);
        let refunds = self.check_refunds(&mut tally);
        let found = [
            (MismatchKind::Stock, self.check_stock(&tally.sold)),
            (MismatchKind::Purchase, self.check_reservations()),
            (MismatchKind::Purchase, self.check_buyers(&tally.bought)),
            (MismatchKind::Charge, tally.charges),
            (MismatchKind::Refund, refunds),
            (MismatchKind::Owner, tally.owners),
        ];
        let mismatches: Vec<_> =
            found.into_iter().flat_map(|(kind, found)| found.into_mismatches(kind)).collect();
        Audit {
            balanced: mismatches.is_empty(),
            accounts: self.accounts.len(),
            items: self.owners.len(),
            purchases: tally.completed,
            in_flight: tally.in_flight,
            charges,
            refunds: tally.refunds,
            units_sold: self.units_sold,
            mismatches,
        }
    }

    fn check_purchase(&self, id: &str, purchase: &Purchase, tally: &mut Tally) {
        tally.in_flight += usize::from(is_in_flight(purchase));
        let add = |sums: &mut BTreeMap<u64, u64>, account, units: u32| {
            *sums.entry(account).or_default() += u64::from(units)
        };
        if purchase.state() == PurchaseState::Completed {
            tally.completed += 1;
            for line in &purchase.lines {
                add(&mut tally.sold, line.seller_id, line.quantity);
                add(&mut tally.bought, purchase.buyer_id, line.quantity);
            }
            self.check_paid(id, purchase.total_cents, &purchase.authorization_id, &mut tally.charges);
            self.check_owners(id, purchase, &mut tally.owners);
        } else if purchase.state() == PurchaseState::Started
            && let Some(sold) =
                self.reservations.get(id).filter(|it| it.state() == ReservationState::Committed)
        {
            sold.lines.iter().for_each(|line| add(&mut tally.sold, line.seller_id, line.quantity));
            self.check_paid(id, sold.total_cents, &sold.authorization_id, &mut tally.charges);
        }
    }

    fn check_stock(&self, bought: &BTreeMap<u64, u64>) -> Findings {
        let mut found: Findings = differences(bought, &self.sold_by_seller)
            .map(|(seller, bought, sold)| {
                format!("seller {seller}: {bought} units bought, {sold} taken from stock")
            })
            .collect();
        let bought: u64 = bought.values().sum();
        if bought != self.units_sold {
            found.add(format!("in total: {bought} units bought, {} taken from stock", self.units_sold));
        }
        found
    }

    fn check_reservations(&self) -> Findings {
        let check = |(id, reservation): (String, Reservation)| {
            let purchase = self.purchases.get(&id);
            let purchase = purchase.as_ref();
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
        self.reservations.scan().filter_map(check).collect()
    }

    fn check_buyers(&self, bought: &BTreeMap<u64, u64>) -> Findings {
        let buyers = self.accounts.iter().filter(|((role, _), _)| *role == Role::Buyer);
        let counted = buyers.map(|((_, id), units)| (*id, *units)).collect();
        differences(bought, &counted)
            .map(|(buyer, bought, counted)| {
                format!("buyer {buyer}: {bought} units bought, {counted} on the account")
            })
            .collect()
    }

    fn check_paid(&self, id: &str, cents: u64, authorization: &str, found: &mut Findings) {
        let problem = match self.charges.get(id) {
            None => "has no charge".to_owned(),
            Some(charge) if charge.amount_cents != cents => {
                format!("was charged {}", Cents(charge.amount_cents))
            }
            Some(charge) if charge.authorization_id != authorization => {
                format!("has authorization {authorization}, the ledger {}", charge.authorization_id)
            }
            Some(_) => return,
        };
        found.add(format!("purchase {id} of {} {problem}", Cents(cents)));
    }

    /// Finds charges without a purchase, and returns the number of all charges.
    fn check_charges(&self, found: &mut Findings) -> usize {
        let mut count = 0;
        for (id, charge) in self.charges.scan() {
            count += 1;
            let purchase = self.purchases.get(&id);
            if !purchase.as_ref().is_some_and(|it| it.state() == PurchaseState::Completed || is_in_flight(it))
            {
                // Anyone who calls the financial service chooses the id.
                let (id, amount) = (id.escape_debug(), Cents(charge.amount_cents));
                found.add(format!(
                    "purchase {id} is {}, but was charged {amount}",
                    describe(purchase.as_ref())
                ));
            }
        }
        count
    }

    fn lacks(&self, role: Role, id: u64) -> bool {
        !self.accounts.contains_key(&(role, id))
    }

    fn check_items(&self) -> Findings {
        let orphans = self.owners.iter().filter(|(_, seller)| self.lacks(Role::Seller, **seller));
        orphans.map(|(item, seller)| format!("item {item}: seller {seller} has no account")).collect()
    }

    fn check_owners(&self, id: &str, purchase: &Purchase, found: &mut Findings) {
        if self.lacks(Role::Buyer, purchase.buyer_id) {
            found.add(format!("purchase {id}: buyer {} has no account", purchase.buyer_id));
        }
        for line in &purchase.lines {
            let (item, seller) = (line.item.unwrap_or_default(), line.seller_id);
            if self.lacks(Role::Seller, seller) {
                found.add(format!("purchase {id}: seller {seller} of item {item} has no account"));
            }
            if let Some(owner) = self.owners.get(&item).filter(|owner| **owner != seller) {
                found.add(format!(
                    "purchase {id}: item {item} was sold by seller {seller}, but belongs to {owner}"
                ));
            }
        }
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

/// The accounts whose counts differ, with both counts. A missing count is 0.
fn differences(
    one: &BTreeMap<u64, u64>,
    other: &BTreeMap<u64, u64>,
) -> impl Iterator<Item = (u64, u64, u64)> {
    let accounts: BTreeSet<u64> = one.keys().chain(other.keys()).copied().collect();
    let counts = |account| (account, *one.get(&account).unwrap_or(&0), *other.get(&account).unwrap_or(&0));
    accounts.into_iter().map(counts).filter(|(_, one, other)| one != other)
}
