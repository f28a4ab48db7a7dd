//! The final state, read once the cluster is quiescent.

use std::collections::BTreeMap;
use std::fmt;

use agora_clients::model::{LineStatus, OrderPage, Rating};
use serde::Serialize;

use crate::history::{ItemSeen, LineId, LineSeen, PurchaseSeen};

/// The checked parts of the final state.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Readings {
    /// The product database's stock totals.
    pub totals: Totals,
    /// The financial service's payment totals.
    pub ledger: Ledger,
    /// Items and ratings by seller id. Omitted from reports, because they grow with the run.
    #[serde(skip)]
    pub sellers: BTreeMap<u64, SellerReading>,
    /// Purchases by buyer id. Also omitted from reports.
    #[serde(skip)]
    pub purchases: BTreeMap<u64, Vec<PurchaseSeen>>,
    /// The replica comparison for each database.
    pub replicas: Vec<ReplicaReading>,
    /// The parts that could not be read.
    pub unread: Vec<Unread>,
}

/// The final state of orders, for which [`Readings`] has no fields.
#[derive(Clone, Debug, Default)]
pub struct OrderReadings {
    /// The financial service's refunds during the run. It belongs to [`Part::Books`].
    pub refunded: Sum,
    pub(crate) lines: BTreeMap<LineId, LineSeen>,
    /// The lines whose money is not back yet.
    pub(crate) pending: Vec<LineId>,
    /// Each buyer's count of units bought.
    pub(crate) items_purchased: BTreeMap<u64, u64>,
}

impl OrderReadings {
    /// Records a page of a buyer's orders.
    pub fn add(&mut self, buyer_id: u64, page: &OrderPage) {
        self.items_purchased.insert(buyer_id, page.items_purchased);
        for order in &page.orders {
            for line in &order.lines {
                let id = LineId::new(&order.purchase_id, line.line.item_id);
                self.pending.extend(line.state.refund_pending.then(|| id.clone()));
                self.lines.insert(id, LineSeen::new(&line.state, order.ship_to.as_ref()));
            }
        }
    }

    pub(crate) fn status(&self, line: &LineId) -> Option<LineStatus> {
        self.lines.get(line).map(|seen| seen.status)
    }
}

/// A part of the final state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// Stock and payment totals.
    Books,
    /// Sellers' items and buyers' purchases.
    Accounts,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Part::Books => "the books",
            Part::Accounts => "sellers' items and buyers' purchases",
        })
    }
}

/// A failure to read part of the final state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Unread {
    /// The part.
    pub part: Part,
    /// The error message.
    pub why: String,
}

impl Readings {
    /// Whether this part could be read.
    #[must_use]
    pub fn has(&self, part: Part) -> bool {
        self.unread.iter().all(|unread| unread.part != part)
    }

    /// Records that a part could not be read.
    pub fn miss(&mut self, part: Part, why: String) {
        self.unread.push(Unread { part, why });
    }

    /// Subtracts the totals from before the run. If any has decreased, other clients were active, and
    /// [`Part::Books`] is marked unread.
    #[must_use]
    pub fn since(mut self, before: &Books) -> Self {
        let now = Books { totals: self.totals, ledger: self.ledger };
        match now.since(before) {
            Some(Books { totals, ledger }) => (self.totals, self.ledger) = (totals, ledger),
            None if self.has(Part::Books) => {
                self.miss(
                    Part::Books,
                    "other clients used the marketplace during the run, so its totals can't be checked"
                        .into(),
                );
            }
            None => {}
        }
        self
    }
}

/// Stock totals over all items ever registered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[allow(missing_docs, reason = "as in the product database's protocol")]
pub struct Totals {
    pub items: u64,
    pub units_on_sale: u64,
    pub units_reserved: u64,
    pub units_sold: u64,
    pub units_listed: u64,
    pub reservations_held: u64,
}

impl Totals {
    fn since(&self, before: &Totals) -> Option<Totals> {
        Some(Totals {
            items: self.items.checked_sub(before.items)?,
            units_on_sale: self.units_on_sale.checked_sub(before.units_on_sale)?,
            units_reserved: self.units_reserved.checked_sub(before.units_reserved)?,
            units_sold: self.units_sold.checked_sub(before.units_sold)?,
            units_listed: self.units_listed.checked_sub(before.units_listed)?,
            reservations_held: self.reservations_held.checked_sub(before.reservations_held)?,
        })
    }
}

/// Payment totals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
#[allow(missing_docs, reason = "as in the financial service's API")]
pub struct Ledger {
    pub approved: Sum,
    pub voided: Sum,
}

impl Ledger {
    fn since(&self, before: &Ledger) -> Option<Ledger> {
        Some(Ledger {
            approved: self.approved.since(before.approved)?,
            voided: self.voided.since(before.voided)?,
        })
    }
}

/// Stock and payment totals at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Books {
    /// From the product database.
    pub totals: Totals,
    /// From the financial service.
    pub ledger: Ledger,
}

impl Books {
    /// Returns the increase since `before`, or `None` if any total has decreased.
    pub fn since(&self, before: &Books) -> Option<Books> {
        let totals = self.totals.since(&before.totals)?;
        Some(Books { totals, ledger: self.ledger.since(&before.ledger)? })
    }
}

/// A total of payments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct Sum {
    /// The number of payments.
    pub count: u64,
    /// Their total amount.
    pub cents: u128,
}

impl Sum {
    /// Returns the increase since `before`, or `None` if it has decreased.
    #[must_use]
    pub fn since(self, before: Sum) -> Option<Sum> {
        Some(Sum {
            count: self.count.checked_sub(before.count)?,
            cents: self.cents.checked_sub(before.cents)?,
        })
    }
}

/// A seller's final state.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SellerReading {
    /// All items.
    pub items: Vec<ItemSeen>,
    /// The rating.
    pub rating: Rating,
}

/// The final comparison of a database's replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReplicaReading {
    /// The database's name.
    pub database: String,
    /// The number of replicas.
    pub nodes: usize,
    /// Whether they agree.
    pub state: ReplicaState,
}

/// The result of comparing replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum ReplicaState {
    /// All responding replicas have the same checksum at the same position.
    Equal {
        /// The number of replicas that responded.
        told: usize,
        /// The applied log position.
        applied: u64,
    },
    /// Two replicas differ at the same position.
    Differ {
        /// Each replica's checksum and position.
        detail: String,
    },
    /// The replicas did not converge on one position in time.
    Restless {
        /// Each replica's checksum and position.
        detail: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_subtracts_and_rejects_a_decrease() {
        let books = |units_listed, cents| {
            let totals = Totals { units_listed, units_on_sale: units_listed, ..Totals::default() };
            Books { totals, ledger: Ledger { approved: Sum { count: 1, cents }, voided: Sum::default() } }
        };
        let since = books(7, 300).since(&books(5, 100)).unwrap();
        assert_eq!((since.totals.units_listed, since.ledger.approved.cents), (2, 200));
        assert_eq!(books(4, 300).since(&books(5, 100)), None);
        assert_eq!(books(7, 99).since(&books(5, 100)), None);
    }

    #[test]
    fn other_clients_invalidate_only_the_totals() {
        let before = Books { totals: Totals { items: 1, ..Totals::default() }, ..Books::default() };
        let readings = Readings::default().since(&before);
        assert!(!readings.has(Part::Books) && readings.has(Part::Accounts));
        assert!(Readings::default().since(&Books::default()).unread.is_empty());
    }
}
