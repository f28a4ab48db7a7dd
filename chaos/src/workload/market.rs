//! The registry through which sellers announce items to buyers, and buyers their purchases to sellers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use agora_clients::model::{Page, Search};
use agora_clients::{BuyerClient, ItemId};
use agora_workload::shoppers::Catalog;
use parking_lot::{Mutex, RwLock};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Bound on announced items. Later ones are still found by search.
const KNOWN_MAX: usize = 10_000;

/// The categories of announced items.
pub(super) const CATEGORIES: std::ops::RangeInclusive<u32> = 1..=3;
/// For items that are registered only to be removed. Buyers never search it.
pub(super) const SCRATCH_CATEGORY: u32 = 900;
pub(super) const KEYWORDS: [&str; 4] = ["lamp", "chair", "book", "cup"];

#[derive(Debug, Default)]
pub(super) struct Market {
    items: RwLock<Vec<Known>>,
    sellers: RwLock<BTreeSet<u64>>,
    /// Each seller's latest sale, until it is taken. Earlier ones stay paid.
    sales: Mutex<BTreeMap<u64, Sold>>,
    next: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Known {
    pub id: ItemId,
    pub seller_id: u64,
    pub supply: Supply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Supply {
    /// Never sells out.
    Plenty,
    /// Sells out.
    Scarce,
}

/// A line of an acknowledged purchase.
#[derive(Debug)]
pub(super) struct Sold {
    pub purchase_id: String,
    pub item: ItemId,
    /// A client in the session that bought it.
    pub buyer: BuyerClient,
    /// That session's number.
    pub session: Option<u32>,
}

impl Market {
    pub fn announce(&self, item: Known) {
        let mut items = self.items.write();
        if items.len() < KNOWN_MAX {
            items.push(item);
        }
    }

    /// Registers a seller of this run.
    pub fn join(&self, seller_id: u64) {
        self.sellers.write().insert(seller_id);
    }

    /// Whether the seller belongs to this run. An existing cluster may have other sellers' items.
    pub fn knows(&self, seller_id: u64) -> bool {
        self.sellers.read().contains(&seller_id)
    }

    pub fn any(&self, rng: &mut impl Rng) -> Option<Known> {
        self.items.read().choose(rng).copied()
    }

    /// A random item that never sells out.
    pub(crate) fn any_plenty(&self, rng: &mut impl Rng) -> Option<Known> {
        let items = self.items.read();
        let plenty: Vec<&Known> = items.iter().filter(|item| item.supply == Supply::Plenty).collect();
        plenty.choose(rng).map(|item| **item)
    }

    pub(crate) fn announce_sale(&self, seller_id: u64, sold: Sold) {
        self.sales.lock().insert(seller_id, sold);
    }

    pub(crate) fn take_sale(&self, seller_id: u64) -> Option<Sold> {
        self.sales.lock().remove(&seller_id)
    }

    /// A number that is unique in the run.
    pub fn number(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }
}

impl Catalog for Market {
    fn item(&self, rng: &mut StdRng) -> Option<ItemId> {
        self.any(rng).map(|item| item.id)
    }

    fn seller(&self, rng: &mut StdRng) -> Option<u64> {
        self.any(rng).map(|item| item.seller_id)
    }

    fn search(&self, rng: &mut StdRng) -> Search {
        let category = rng.random_bool(0.5).then(|| rng.random_range(CATEGORIES));
        let keywords = KEYWORDS.choose_multiple(rng, 2).map(|word| (*word).to_owned()).collect();
        Search { category, keywords, page: Page::default() }
    }

    fn pleases(&self, rng: &mut StdRng) -> bool {
        rng.random_bool(0.7)
    }
}
