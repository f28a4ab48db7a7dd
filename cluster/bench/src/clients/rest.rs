//! Buyers and sellers that call the frontends through the client library.

use agora_clients::model::{Condition, NewAccount, NewItem, Page, Search};
use agora_clients::{
    BuyerClient, Cents, Client as Api, ClientOptions, Error, ItemId, Role, SellerClient, Start,
};
use agora_proto::limits::UNITS_MAX;
use agora_runtime::{ClusterConfig, Endpoint, Tls};
use agora_workload::shoppers::card;
use agora_workload::{sign_up, stock};
use anyhow::{Result, ensure};
use async_trait::async_trait;
use rand::random_range;

use super::workload::{Keys, Op, Workload, concurrently, item_name, price_cents};
use crate::runner::driver::{Client, Failure};

/// Low, because each account costs the frontends a password hash.
const SETUP_CONCURRENCY: usize = 8;
const SHOP_ITEMS: usize = 32;
const SHOP_CATEGORY: u32 = 78;
const LISTING_CATEGORY: u32 = 79;
const VISITORS_PASSWORD: &str = "a visitor of the load";
const KEYWORDS: [&str; 4] = ["lamp", "desk", "tea", "book"];

pub struct Buyer {
    pub api: BuyerClient,
    /// The item that it reads and buys.
    pub item: ItemId,
    seller_id: u64,
    op: Op,
    keys: Keys,
    /// The position in a cycle of cart updates or checkout calls.
    step: u64,
}

pub struct Seller {
    api: SellerClient,
    /// The item that it listed last.
    item: ItemId,
    name_bytes: usize,
    keys: Keys,
}

/// Logs in again and again. Its password is right, since wrong ones are soon refused without a hash.
pub struct Visitor {
    api: BuyerClient,
    username: String,
}

pub async fn visitors(config: &ClusterConfig, count: usize) -> Result<Vec<Visitor>> {
    let visitors = connect(config, &config.buyer, count)?.into_iter().map(|api: BuyerClient| async move {
        let username = uuid::Uuid::new_v4().simple().to_string();
        let (password, display_name) = (VISITORS_PASSWORD.into(), "load".into());
        api.create_account(&NewAccount { username: username.clone(), password, display_name }).await?;
        Ok(Visitor { api, username })
    });
    concurrently(SETUP_CONCURRENCY, visitors).await
}

/// Stocks a shop, and logs in buyers with five units in their carts.
pub async fn buyers(config: &ClusterConfig, workload: &Workload) -> Result<Vec<Buyer>> {
    let Workload { op, keys, clients, has_hot_item, .. } = *workload;
    let seller: SellerClient = connect(config, &config.seller, 1)?.remove(0);
    let item = |n: usize| NewItem {
        name: format!("Load {n}"),
        category: SHOP_CATEGORY,
        keywords: [n, n + 1].map(keyword).into(),
        condition: Condition::New,
        price: Cents(100 + n as u64),
        quantity: UNITS_MAX,
    };
    let (seller_id, mut items) = stock(&seller, "load", (0..SHOP_ITEMS).map(item).collect()).await?;
    if has_hot_item {
        items.truncate(1);
    }
    let apis: Vec<BuyerClient> = connect(config, &config.buyer, clients)?;
    let buyers = apis.into_iter().zip(items.into_iter().cycle()).map(|(api, item)| async move {
        sign_up(&api, "load").await?;
        api.add_to_cart(item, 5).await?;
        Ok(Buyer { api, item, seller_id, op, keys, step: 0 })
    });
    concurrently(SETUP_CONCURRENCY, buyers).await
}

pub async fn sellers(config: &ClusterConfig, workload: &Workload) -> Result<Vec<Seller>> {
    let Workload { name_bytes, keys, .. } = *workload;
    let sellers = connect(config, &config.seller, workload.clients)?.into_iter().map(|api| async move {
        sign_up(&api, "load").await?;
        Ok(Seller { item: list(&api, name_bytes).await?, api, name_bytes, keys })
    });
    concurrently(SETUP_CONCURRENCY, sellers).await
}

/// Spreads `count` clients over the frontends. Those that start at the same one share connections.
fn connect<R: Role>(config: &ClusterConfig, frontends: &[Endpoint], count: usize) -> Result<Vec<Api<R>>> {
    ensure!(!frontends.is_empty(), "the cluster lacks a seller or buyer frontend");
    let urls: Vec<_> = frontends.iter().map(|frontend| config.url(&frontend.address)).collect();
    let ca = config.tls.as_ref().map(|tls| tls.files(Tls::ADMIN).ca);
    let pool = |index| {
        let options = ClientOptions { start: Start::At(index), ..ClientOptions::default() };
        Api::with_ca_cert(urls.clone(), options, ca.as_deref())
    };
    let pools = (0..urls.len().min(count)).map(pool).collect::<Result<Vec<_>, _>>()?;
    Ok(pools.iter().cycle().take(count).map(Api::sibling).collect())
}

async fn list(api: &SellerClient, name_bytes: usize) -> Result<ItemId, Error> {
    let item = NewItem {
        name: item_name(name_bytes),
        category: LISTING_CATEGORY,
        keywords: [0, 1].map(keyword).into(),
        condition: Condition::New,
        price: Cents(price_cents()),
        quantity: 1,
    };
    Ok(api.register_item(&item).await?.item_id)
}

fn keyword(index: usize) -> String {
    KEYWORDS[index % KEYWORDS.len()].to_owned()
}

/// A handle whose next call has a random key, if that is wanted.
fn with_chosen_key<R: Role>(api: &Api<R>, keys: Keys) -> Option<Api<R>> {
    (keys == Keys::Chosen).then(|| api.with_key(uuid::Uuid::new_v4().to_string()))
}

#[async_trait]
impl Client for Buyer {
    async fn call(&mut self) -> Result<(), Failure> {
        let keyed = with_chosen_key(&self.api, self.keys);
        let (api, item) = (keyed.as_ref().unwrap_or(&self.api), self.item);
        match (self.op.draw(), random_range(0..10)) {
            (Op::Search, _) | (Op::Browse, 0..5) => {
                let keywords = vec![keyword(random_range(0..KEYWORDS.len()))];
                api.search(&Search { keywords, ..Search::category(SHOP_CATEGORY) }).await?;
            }
            (Op::Read, _) | (Op::Browse, 5..8) => _ = api.item(item).await?,
            (Op::Browse, 8) => _ = api.seller_rating(self.seller_id).await?,
            (Op::Browse, _) => _ = api.cart().await?,
            (Op::Checkout, _) => {
                match self.step % 3 {
                    0 => _ = api.add_to_cart(item, 1).await?,
                    1 => _ = api.cart().await?,
                    _ => match api.purchase(&card()).await {
                        // The bank has answered, so the call succeeded. The next one pays for the same cart.
                        Err(Error::Refused { code, .. }) if code == "payment_declined" => return Ok(()),
                        paid => _ = paid?,
                    },
                }
                self.step += 1;
            }
            _ => {
                self.step += 1;
                match self.step % 2 {
                    1 => _ = api.add_to_cart(item, 1).await?,
                    _ => _ = api.remove_from_cart(item, Some(1)).await?,
                }
            }
        }
        Ok(())
    }

    fn has_purchased(&self) -> bool {
        self.op == Op::Checkout && self.step.is_multiple_of(3)
    }
}

#[async_trait]
impl Client for Seller {
    async fn call(&mut self) -> Result<(), Failure> {
        let keyed = with_chosen_key(&self.api, self.keys);
        let api = keyed.as_ref().unwrap_or(&self.api);
        match random_range(0..10) {
            0..4 => self.item = list(api, self.name_bytes).await?,
            4..8 => _ = api.change_price(self.item, Cents(price_cents())).await?,
            _ => _ = api.items(&Page::default()).await?,
        }
        Ok(())
    }
}

#[async_trait]
impl Client for Visitor {
    async fn call(&mut self) -> Result<(), Failure> {
        self.api.login(&self.username, VISITORS_PASSWORD).await?;
        Ok(self.api.logout().await?)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::new(match error {
            Error::Refused { code, .. } => code,
            Error::Unavailable(_) => "unavailable".into(),
            Error::OutcomeUnknown(_) => "outcome unknown".into(),
            Error::BadAnswer(_) => "bad answer".into(),
            Error::Configuration(why) => why,
        })
    }
}
