//! The shop that scripted buyers visit. It does not sell out, so no buyer is refused because of another.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use agora_clients::model::{Condition, NewAccount, NewItem, Search};
use agora_clients::{Cents, Client, ClientOptions, Error, ItemId, Role, SellerClient, Start};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use uuid::Uuid;

use super::call::Catalog;

const PASSWORD: &str = "a password of some length";
const ITEMS: usize = 50;
const UNITS: u64 = 1_000_000;
/// The databases keep every purchase, so an unattended demo must stop buying.
const DEMO_PURCHASES_MAX: u64 = 100_000;
const WORDS: [&str; 5] = ["lamp", "desk", "tea", "book", "chair"];
/// For each of [`WORDS`]: a typical price in dollars, and the kinds on sale in a demo.
const RANGES: [(u64, [&str; 5]); 5] = [
    (34, ["Brass", "Paper", "Reading", "Ceramic", "Floor"]),
    (180, ["Pine", "Writing", "Oak", "Walnut", "Standing"]),
    (6, ["Mint", "Green", "Assam", "Jasmine", "Oolong"]),
    (12, ["Puzzle", "Poetry", "Recipe", "Travel", "Photo"]),
    (55, ["Folding", "Garden", "Wicker", "Rocking", "Leather"]),
];

/// What the load is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// A short run in which every call must succeed.
    Benchmark,
    /// An endless run that people watch: readable names, a bounded catalog, and clients that give up soon.
    Demo,
}

impl Profile {
    /// How long a call may take, retries included.
    pub fn deadline(self) -> Duration {
        match self {
            Profile::Benchmark => ClientOptions::default().deadline,
            Profile::Demo => Duration::from_secs(5),
        }
    }

    pub(super) fn client_options(self, first: usize) -> ClientOptions {
        ClientOptions { start: Start::At(first), deadline: self.deadline(), ..ClientOptions::default() }
    }

    /// Whether this is a normal response. A demo's bank declines some cards, and a shop may take votes only from buyers.
    pub(super) fn expects(self, error: &Error) -> bool {
        error.code() == Some("purchase_required")
            || self == Profile::Demo && error.code() == Some("payment_declined")
    }

    fn category(self) -> u32 {
        match self {
            Profile::Benchmark => 1_000,
            Profile::Demo => 1,
        }
    }

    fn stock(self) -> Vec<NewItem> {
        let item = |name, keywords: [&str; 2], cents| NewItem {
            name,
            category: self.category(),
            keywords: keywords.map(str::to_lowercase).into(),
            condition: Condition::New,
            price: Cents(cents),
            quantity: UNITS,
        };
        let word = |n: usize| WORDS[n % WORDS.len()];
        let numbered = |n| item(format!("Ware {n}"), [word(n), word(n + 1)], 100 + n as u64);
        let named = |n: usize| {
            let ((dollars, kinds), grade) = (RANGES[n % RANGES.len()], n / RANGES.len());
            let (kind, dollars) = (*kinds.get(grade)?, dollars + dollars * grade as u64 / 3);
            Some(item(format!("{kind} {}", word(n)), [word(n), kind], dollars * 100 - 1))
        };
        match self {
            Profile::Benchmark => (0..ITEMS).map(numbered).collect(),
            Profile::Demo => (0..ITEMS).map_while(named).collect(),
        }
    }
}

/// A name that no other account or item has.
pub fn unique_name() -> String {
    Uuid::new_v4().simple().to_string()
}

/// A client, and the username of its account once it has one.
#[derive(Debug)]
pub(super) struct Account<R: Role> {
    pub client: Client<R>,
    pub username: Option<String>,
}

impl<R: Role> Account<R> {
    /// Each attempt takes a new name, because a failed one may have registered its own.
    pub async fn create(&mut self, display_name: &str) -> Result<u64, Error> {
        let username = unique_name();
        let id = self.client.create_account(&NewAccount::new(&username, PASSWORD, display_name)).await?;
        self.username = Some(username);
        Ok(id)
    }

    pub async fn log_in(&self) -> Result<(), Error> {
        self.client.login(self.username.as_deref().unwrap_or_default(), PASSWORD).await.map(drop)
    }
}

/// Creates an account, logs the client in, and returns the user's id.
pub async fn sign_up<R: Role>(client: &Client<R>, display_name: &str) -> Result<u64, Error> {
    // A clone shares its session with the original.
    let mut account = Account { client: client.clone(), username: None };
    let id = account.create(display_name).await?;
    account.log_in().await.map(|()| id)
}

/// Signs up a seller of this name, and lists its items. Returns the seller's id and theirs.
pub async fn stock(
    client: &SellerClient,
    name: &str,
    items: Vec<NewItem>,
) -> Result<(u64, Vec<ItemId>), Error> {
    let (seller_id, mut ids) = (sign_up(client, name).await?, Vec::new());
    for item in &items {
        ids.push(client.register_item(item).await?.item_id);
    }
    Ok((seller_id, ids))
}

/// A stocked shop, and the frontends that lead to it.
#[derive(Clone, Debug)]
pub struct Shop {
    pub(super) seller_servers: Vec<String>,
    pub(super) buyer_servers: Vec<String>,
    pub(super) profile: Profile,
    items: Vec<ItemId>,
    seller_id: u64,
    purchases: Arc<AtomicU64>,
}

impl Shop {
    /// Creates a seller and lists its items.
    ///
    /// # Errors
    /// The marketplace refuses, or can't be reached.
    pub async fn open(
        seller_servers: Vec<String>,
        buyer_servers: Vec<String>,
        profile: Profile,
    ) -> Result<Self, Error> {
        let client = SellerClient::new(seller_servers.clone(), ClientOptions::default())?;
        let (seller_id, items) = stock(&client, "The shop", profile.stock()).await?;
        Ok(Shop { seller_servers, buyer_servers, profile, items, seller_id, purchases: Arc::default() })
    }

    /// Counts a purchase against the budget of all buyers. False once that is spent.
    pub(super) fn admit_purchase(&self) -> bool {
        self.profile != Profile::Demo || self.purchases.fetch_add(1, Ordering::Relaxed) < DEMO_PURCHASES_MAX
    }
}

impl Catalog for Shop {
    fn item(&self, random: &mut StdRng) -> Option<ItemId> {
        self.items.choose(random).copied()
    }

    fn seller(&self, _: &mut StdRng) -> Option<u64> {
        Some(self.seller_id)
    }

    fn search(&self, random: &mut StdRng) -> Search {
        let keywords = WORDS.choose(random).map(|word| (*word).to_owned()).into_iter().collect();
        Search { keywords, ..Search::category(self.profile.category()) }
    }

    fn pleases(&self, random: &mut StdRng) -> bool {
        random.random()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_demo_has_a_purchase_budget() {
        for (profile, admitted) in [(Profile::Demo, 100_000), (Profile::Benchmark, 100_005)] {
            let (seller_servers, buyer_servers, items, purchases) = Default::default();
            let shop = Shop { seller_servers, buyer_servers, profile, items, seller_id: 1, purchases };
            assert_eq!((0..100_005).filter(|_| shop.clone().admit_purchase()).count(), admitted);
        }
    }
}
