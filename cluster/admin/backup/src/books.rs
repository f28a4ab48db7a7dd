//! The marketplace's books, read from a consistent cut: `audit` checks them and `export` writes them as tables.
//!
//! Accounts and items are held in RAM. Purchases, reservations, charges and refunds go to temporary history stores.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use agora_customer::CustomerDb;
use agora_group::catch_history_failure;
use agora_ledger::requests::refund_id;
use agora_ledger::{Entry, Posting, RefundEntry, State, snapshot};
use agora_machine::{History, HistoryTable, Order, TableId};
use agora_product::ProductDb;
use agora_proto::common::{ItemId, Role};
use agora_proto::v1::customer::{Purchase, PurchaseState, Refund};
use agora_proto::v1::product::{Reservation, ReturnLine};
use anyhow::Context;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::archive::{Archive, Section};

/// The data on which the three stores must agree.
#[derive(Clone, Debug)]
pub struct Books {
    /// Each account's count of units bought.
    pub(crate) accounts: BTreeMap<(Role, u64), u64>,
    pub(crate) purchases: Arc<dyn Rows<Purchase>>,
    /// Each item's seller.
    pub(crate) owners: BTreeMap<ItemId, u64>,
    pub(crate) reservations: Arc<dyn Rows<Reservation>>,
    pub(crate) sold_by_seller: BTreeMap<u64, u64>,
    pub(crate) units_sold: u64,
    pub(crate) charges: Arc<dyn Rows<Charge>>,
    /// A refund's three records, by refund id: in the customer database, the product database and the ledger.
    pub(crate) refunds: Arc<dyn Rows<Refund>>,
    pub(crate) returns: Arc<dyn Rows<ReturnLine>>,
    pub(crate) repayments: Arc<dyn Rows<Repayment>>,
    /// The refund ids that the ledger has declined.
    pub(crate) declined: Arc<dyn Rows<()>>,
    pub(crate) completed: OnceLock<Vec<String>>,
}

/// A payment that was approved and not voided.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Charge {
    pub(crate) amount_cents: u64,
    pub(crate) authorization_id: String,
}

/// A refund that the ledger has paid.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Repayment {
    pub(crate) transaction_id: String,
    pub(crate) amount_cents: u64,
}

/// Rows by the text form of their purchase id or refund id.
pub(crate) trait Rows<T>: Debug + Send + Sync {
    fn get(&self, id: &str) -> Option<T>;
    fn scan(&self) -> Box<dyn Iterator<Item = (String, T)> + '_>;
}

// The tables are only read.
impl std::panic::UnwindSafe for Books {}
impl std::panic::RefUnwindSafe for Books {}

impl Default for Books {
    fn default() -> Self {
        Books::of(CustomerDb::default(), ProductDb::default(), Payments::new(&History::default()))
    }
}

impl Books {
    /// Reads the books of a cut, with temporary files of about its size. Blocks.
    ///
    /// # Errors
    /// A store is unreadable, or breaks its own invariants.
    pub fn read(archive: &mut Archive) -> anyhow::Result<Books> {
        let (customer, product) = (archive.load(Section::Customer)?, archive.load(Section::Product)?);
        Ok(Books::of(customer, product, Payments::read(archive)?))
    }

    fn of(customer: CustomerDb, product: ProductDb, payments: Payments) -> Books {
        let (customer, product) = (Arc::new(customer), Arc::new(product));
        Books {
            accounts: customer
                .scan_accounts()
                .map(|it| ((it.role(), it.user_id), it.items_purchased))
                .collect(),
            purchases: customer.clone(),
            refunds: customer,
            owners: product.scan_items().map(|item| (item.id.unwrap_or_default(), item.seller_id)).collect(),
            sold_by_seller: product.scan_units_sold().collect(),
            units_sold: product.totals().units_sold,
            reservations: product.clone(),
            returns: product,
            charges: Arc::new(payments.charges),
            repayments: Arc::new(payments.repayments),
            declined: Arc::new(payments.declined),
            completed: OnceLock::new(),
        }
    }

    /// The ids of the completed purchases. The first call loads them all.
    pub fn completed(&self) -> impl Iterator<Item = &str> {
        let completed = || self.purchases.scan().filter(|(_, it)| it.state() == PurchaseState::Completed);
        self.completed.get_or_init(|| completed().map(|(id, _)| id).collect()).iter().map(String::as_str)
    }
}

/// The text form that clients and the ledger use.
pub(crate) fn purchase_id(bytes: &[u8]) -> String {
    Uuid::from_slice(bytes).unwrap_or_default().to_string()
}

/// The inverse. To the ledger, another spelling of a UUID is another transaction.
fn parse_purchase_id(id: &str) -> Option<[u8; 16]> {
    Uuid::try_parse(id).ok().map(Uuid::into_bytes).filter(|bytes| purchase_id(bytes) == id)
}

impl Rows<Purchase> for CustomerDb {
    fn get(&self, id: &str) -> Option<Purchase> {
        self.find_purchase(parse_purchase_id(id)?)
    }

    fn scan(&self) -> Box<dyn Iterator<Item = (String, Purchase)> + '_> {
        Box::new(self.scan_purchases().map(|it| (purchase_id(&it.purchase_id), it)))
    }
}

impl Rows<Reservation> for ProductDb {
    fn get(&self, id: &str) -> Option<Reservation> {
        self.find_reservation(parse_purchase_id(id)?)
    }

    fn scan(&self) -> Box<dyn Iterator<Item = (String, Reservation)> + '_> {
        Box::new(self.scan_reservations().map(|it| (purchase_id(&it.purchase_id), it)))
    }
}

/// The transaction and the cents of a refund with this id.
pub(crate) fn refund_terms(id: &str, refund: &Refund) -> (String, u64) {
    let cents = refund.line.as_ref().map_or(0, |line| line.price_cents.saturating_mul(line.quantity.into()));
    (id.split('/').next().unwrap_or_default().to_owned(), cents)
}

/// The purchase and the item in one of the shop's refund ids.
fn parse_refund_id(id: &str) -> Option<([u8; 16], ItemId)> {
    let (purchase, item) = id.split_once('/')?;
    let item = item.parse().ok().filter(|item| refund_id(purchase, *item) == id)?;
    Some((parse_purchase_id(purchase)?, item))
}

impl Rows<Refund> for CustomerDb {
    fn get(&self, id: &str) -> Option<Refund> {
        parse_refund_id(id).and_then(|(purchase, item)| self.find_refund(purchase, item))
    }

    fn scan(&self) -> Box<dyn Iterator<Item = (String, Refund)> + '_> {
        Box::new(self.scan_refunds().map(|it| {
            let item = it.line.as_ref().and_then(|line| line.item).unwrap_or_default();
            (refund_id(&purchase_id(&it.purchase_id), item), it)
        }))
    }
}

impl Rows<ReturnLine> for ProductDb {
    fn get(&self, id: &str) -> Option<ReturnLine> {
        parse_refund_id(id).and_then(|(purchase, item)| self.find_return(purchase, item))
    }

    fn scan(&self) -> Box<dyn Iterator<Item = (String, ReturnLine)> + '_> {
        let id = |it: &ReturnLine| refund_id(&purchase_id(&it.purchase_id), it.item.unwrap_or_default());
        Box::new(self.scan_returns().map(move |it| (id(&it), it)))
    }
}

impl<T: Debug + Serialize + DeserializeOwned> Rows<T> for HistoryTable<String, T> {
    fn get(&self, id: &str) -> Option<T> {
        HistoryTable::get(self, &id.to_owned())
    }

    fn scan(&self) -> Box<dyn Iterator<Item = (String, T)> + '_> {
        Box::new(self.range(.., Order::Ascending))
    }
}

/// The money that the ledger has moved.
pub(crate) struct Payments {
    pub(crate) charges: HistoryTable<String, Charge>,
    pub(crate) repayments: HistoryTable<String, Repayment>,
    declined: HistoryTable<String, ()>,
}

impl Payments {
    fn new(history: &History) -> Self {
        Payments {
            charges: HistoryTable::new(TableId(1), history),
            repayments: HistoryTable::new(TableId(2), history),
            declined: HistoryTable::new(TableId(3), history),
        }
    }

    /// Sorts them by id, in temporary files.
    pub(crate) fn read(archive: &mut Archive) -> anyhow::Result<Payments> {
        let mut payments = Payments::new(&archive.new_history());
        for posting in snapshot::postings(archive.section(Section::Ledger)?) {
            let posting = posting.context("can't load the ledger")?;
            catch_history_failure(|| payments.load(posting))?;
        }
        Ok(payments)
    }

    fn load(&mut self, posting: Posting) {
        match posting {
            Posting::Transaction(Entry {
                transaction_id,
                amount_cents,
                state: State::Approved,
                authorization_id: Some(authorization_id),
                ..
            }) => self.charges.load(&transaction_id, Some(&Charge { amount_cents, authorization_id })),
            Posting::Refund(RefundEntry {
                refund_id, transaction_id, amount_cents, refunded: true, ..
            }) => {
                self.repayments.load(&refund_id, Some(&Repayment { transaction_id, amount_cents }));
            }
            Posting::Refund(declined) => self.declined.load(&declined.refund_id, Some(&())),
            _ => {}
        }
    }
}
