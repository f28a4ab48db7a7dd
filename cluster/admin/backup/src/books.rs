//! The marketplace's books, read from a consistent cut: `audit` checks them and `export` writes them as tables.

use std::collections::BTreeMap;

use agora_customer::CustomerDb;
use agora_frontends::ledger_dump;
use agora_product::ProductDb;
use agora_proto::common::{ItemId, Role};
use agora_proto::customer::{Purchase, PurchaseState};
use agora_proto::product::Reservation;
use anyhow::Context;
use uuid::Uuid;

use crate::archive::{Archive, Section};

/// The data on which the three stores must agree.
#[derive(Clone, Debug, Default)]
pub struct Books {
    /// Each account's count of units bought.
    pub(crate) accounts: BTreeMap<(Role, u64), u64>,
    pub(crate) purchases: BTreeMap<String, Purchase>,
    /// Each item's seller.
    pub(crate) owners: BTreeMap<ItemId, u64>,
    pub(crate) reservations: BTreeMap<String, Reservation>,
    pub(crate) sold_by_seller: BTreeMap<u64, u64>,
    pub(crate) units_sold: u64,
    pub(crate) charges: BTreeMap<String, Charge>,
}

/// A payment that was approved and not voided.
#[derive(Clone, Debug)]
pub(crate) struct Charge {
    pub(crate) amount_cents: u64,
    pub(crate) authorization_id: String,
}

impl Books {
    /// Reads the books of a cut. Blocks.
    ///
    /// # Errors
    /// A store is unreadable, or breaks its own invariants.
    pub fn read(archive: &mut Archive) -> anyhow::Result<Books> {
        let customer: CustomerDb = archive.load(Section::Customer)?;
        let accounts =
            customer.scan_accounts().map(|it| ((it.role(), it.user_id), it.items_purchased)).collect();
        let purchases = customer.scan_purchases().map(|it| (purchase_id(&it.purchase_id), it)).collect();
        drop(customer);
        let product: ProductDb = archive.load(Section::Product)?;
        Ok(Books {
            accounts,
            purchases,
            owners: product.scan_items().map(|item| (item.id.unwrap_or_default(), item.seller_id)).collect(),
            reservations: product.scan_reservations().map(|it| (purchase_id(&it.purchase_id), it)).collect(),
            sold_by_seller: product.scan_units_sold().collect(),
            units_sold: product.totals().units_sold,
            charges: read_charges(archive)?,
        })
    }

    /// The ids of the completed purchases.
    pub fn completed(&self) -> impl Iterator<Item = &str> {
        let completed = self.purchases.iter().filter(|(_, it)| it.state() == PurchaseState::Completed);
        completed.map(|(id, _)| id.as_str())
    }
}

/// The text form that clients and the ledger use.
pub(crate) fn purchase_id(bytes: &[u8]) -> String {
    Uuid::from_slice(bytes).unwrap_or_default().to_string()
}

pub(crate) fn read_charges(archive: &mut Archive) -> anyhow::Result<BTreeMap<String, Charge>> {
    let mut charges = BTreeMap::new();
    for entry in ledger_dump::read(archive.section(Section::Ledger)?) {
        let entry = entry.context("can't load the ledger")?;
        if let (ledger_dump::State::Approved, Some(authorization_id)) = (entry.state, entry.authorization_id)
        {
            charges
                .insert(entry.transaction_id, Charge { amount_cents: entry.amount_cents, authorization_id });
        }
    }
    Ok(charges)
}
