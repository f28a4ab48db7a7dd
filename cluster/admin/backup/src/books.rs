//! The marketplace's books, read from a consistent cut: `audit` checks them and `export` writes them as tables.
//!
//! Accounts and items are held in RAM. Purchases, reservations and charges go to temporary history stores.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use agora_customer::CustomerDb;
use agora_frontends::ledger_dump;
use agora_group::catch_history_failure;
use agora_machine::{HistoryTable, Order, TableId};
use agora_product::ProductDb;
use agora_proto::common::{ItemId, Role};
use agora_proto::customer::{Purchase, PurchaseState};
use agora_proto::product::Reservation;
use anyhow::Context;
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
    pub(crate) completed: OnceLock<Vec<String>>,
}

/// A payment that was approved and not voided.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Charge {
    pub(crate) amount_cents: u64,
    pub(crate) authorization_id: String,
}

/// Rows by the text form of their purchase id.
pub(crate) trait Rows<T>: Debug + Send + Sync {
    fn get(&self, id: &str) -> Option<T>;
    fn scan(&self) -> Box<dyn Iterator<Item = (String, T)> + '_>;
}

// The tables are only read.
impl std::panic::UnwindSafe for Books {}
impl std::panic::RefUnwindSafe for Books {}

impl Default for Books {
    fn default() -> Self {
        Books::of(CustomerDb::default(), ProductDb::default(), Charges::new(TableId(1), &Default::default()))
    }
}

impl Books {
    /// Reads the books of a cut, with temporary files of about its size. Blocks.
    ///
    /// # Errors
    /// A store is unreadable, or breaks its own invariants.
    pub fn read(archive: &mut Archive) -> anyhow::Result<Books> {
        let (customer, product) = (archive.load(Section::Customer)?, archive.load(Section::Product)?);
        Ok(Books::of(customer, product, read_charges(archive)?))
    }

    fn of(customer: CustomerDb, product: ProductDb, charges: Charges) -> Books {
        Books {
            accounts: customer
                .scan_accounts()
                .map(|it| ((it.role(), it.user_id), it.items_purchased))
                .collect(),
            purchases: Arc::new(customer),
            owners: product.scan_items().map(|item| (item.id.unwrap_or_default(), item.seller_id)).collect(),
            sold_by_seller: product.scan_units_sold().collect(),
            units_sold: product.totals().units_sold,
            reservations: Arc::new(product),
            charges: Arc::new(charges),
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

type Charges = HistoryTable<String, Charge>;

impl Rows<Charge> for Charges {
    fn get(&self, id: &str) -> Option<Charge> {
        Charges::get(self, &id.to_owned())
    }

    fn scan(&self) -> Box<dyn Iterator<Item = (String, Charge)> + '_> {
        Box::new(self.range(.., Order::Ascending))
    }
}

/// Sorts the ledger's charges by id, in temporary files.
pub(crate) fn read_charges(archive: &mut Archive) -> anyhow::Result<Charges> {
    let mut charges = Charges::new(TableId(1), &archive.new_history());
    for entry in ledger_dump::read(archive.section(Section::Ledger)?) {
        let entry = entry.context("can't load the ledger")?;
        if let (ledger_dump::State::Approved, Some(authorization_id)) = (entry.state, entry.authorization_id)
        {
            let charge = Charge { amount_cents: entry.amount_cents, authorization_id };
            catch_history_failure(|| charges.load(&entry.transaction_id, Some(&charge)))?;
        }
    }
    Ok(charges)
}
