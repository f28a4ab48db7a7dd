//! A buyer who makes one purchase at a time, on request.

use agora_clients::{BuyerClient, Error};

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
