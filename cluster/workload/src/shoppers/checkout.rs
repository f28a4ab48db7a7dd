//! A buyer and a seller who make one call at a time, on request.

use std::collections::BTreeMap;

use agora_clients::model::{Condition, NewItem};
use agora_clients::{BuyerClient, Cents, ClientOptions, Error, ItemId, SellerClient};

use super::call::{Catalog, card};
use super::shop::{Shop, sign_up};

/// A buyer who is logged in.
#[derive(Debug)]
pub struct Checkout {
    client: BuyerClient,
    shop: Shop,
}

impl Checkout {
    /// Signs up.
    pub async fn new(shop: &Shop) -> Result<Checkout, Error> {
        let client = BuyerClient::new(shop.buyer_servers.clone(), Default::default())?;
        sign_up(&client, "A buyer").await?;
        Ok(Checkout { client, shop: shop.clone() })
    }

    /// Adds one unit of any item.
    pub async fn fill_cart(&self) -> Result<(), Error> {
        let item = self.shop.item(&mut rand::SeedableRng::from_os_rng());
        let item = item.ok_or_else(|| Error::Configuration("the shop has no items".into()))?;
        self.client.add_to_cart(item, 1).await.map(drop)
    }

    /// Whether the bank took the card.
    pub async fn pay(&self) -> Result<bool, Error> {
        match self.client.purchase(&card()).await {
            Err(error) if error.code() == Some("payment_declined") => Ok(false),
            bought => bought.map(|_| true),
        }
    }
}

/// A seller with one item, who changes its price at a chosen frontend.
#[derive(Debug)]
pub struct Repricer {
    token: String,
    item: ItemId,
    shop: Shop,
}

impl Repricer {
    /// Signs up, and lists an item that is out of stock, so that no buyer sees it.
    pub async fn new(shop: &Shop) -> Result<Repricer, Error> {
        let client = SellerClient::new(shop.seller_servers.clone(), Default::default())?;
        sign_up(&client, "A seller").await?;
        let (name, keywords) = ("Hourglass".into(), Vec::new());
        let item = NewItem {
            name,
            category: 1,
            keywords,
            condition: Condition::New,
            price: Cents(100),
            quantity: 1,
        };
        let item = client.register_item(&item).await?.item_id;
        client.update_units(item, -1).await?;
        Ok(Repricer { token: client.token().unwrap_or_default(), item, shop: shop.clone() })
    }

    /// Asks the seller frontend with this index once, which the client library would not do. Returns whether it succeeded.
    pub async fn change_price(&self, frontend: usize) -> reqwest::Result<bool> {
        let server = self.shop.seller_servers.get(frontend).map_or("", |url| url.trim_end_matches('/'));
        let http =
            reqwest::Client::builder().no_proxy().timeout(ClientOptions::default().deadline).build()?;
        let change = BTreeMap::from([("price", rand::random_range(2..1000).to_string())]);
        let request = http.patch(format!("{server}/v1/items/{}", self.item)).bearer_auth(&self.token);
        Ok(request.json(&change).send().await?.status().is_success())
    }
}
