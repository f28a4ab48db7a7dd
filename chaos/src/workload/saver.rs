//! A buyer that edits, saves and restores its cart. It never buys and is the only writer, so every response
//! is predictable.

use std::sync::Arc;

use agora_checker::history::{Action, Answer, CartSeen, Units};
use agora_clients::BuyerClient;
use rand::Rng;
use rand::seq::IteratorRandom;
use tokio_util::sync::CancellationToken;

use super::driver::{Done, Driver};
use super::market::Market;
use super::{Person, Place, account};

#[derive(Debug)]
pub(super) struct Saver {
    pub person: Person,
    driver: Driver,
    client: BuyerClient,
    market: Arc<Market>,
    /// The cart as last seen, for choosing what to remove.
    cart: CartSeen,
}

impl Saver {
    pub async fn set_up(mut driver: Driver, place: &Place, market: Arc<Market>) -> anyhow::Result<Self> {
        let (person, client) = account::buyer(&mut driver, place).await?;
        Ok(Saver { person, driver, client, market, cart: CartSeen::default() })
    }

    pub async fn run(&mut self, stop: &CancellationToken) {
        while self.driver.think(stop).await {
            if self.driver.session.is_none() {
                account::login_buyer(&mut self.driver, &self.person, &self.client).await;
                continue;
            }
            match self.driver.rng.random_range(0..100) {
                0..40 => self.add().await,
                40..55 => self.remove().await,
                55..75 => self.display().await,
                75..90 => self.save().await,
                90..93 => self.clear().await,
                _ => self.relogin().await,
            }
        }
    }

    /// Reads the session's cart, then the saved cart through a new session.
    pub async fn look_back(&mut self) {
        self.display().await;
        self.relogin().await;
        self.display().await;
    }

    fn key(&self) -> String {
        format!("cart:{}", self.person.user_id)
    }

    async fn add(&mut self) {
        let Some(item) = self.market.any_plenty(&mut self.driver.rng) else { return };
        let units = Units { item_id: item.id, quantity: self.driver.rng.random_range(1..=3) };
        let client = &self.client;
        let call = |key| async move { client.with_key(key).add_to_cart(units.item_id, units.quantity).await };
        let done = self
            .driver
            .write(Action::AddToCart(units), self.key(), call, |cart| Answer::Cart(cart.into()))
            .await;
        self.seen(done).await;
    }

    async fn remove(&mut self) {
        let Some((item_id, quantity)) = self.cart.lines.iter().choose(&mut self.driver.rng) else { return };
        let units = Units { item_id: *item_id, quantity: (*quantity).min(2) };
        let client = &self.client;
        let call = |key| async move {
            client.with_key(key).remove_from_cart(units.item_id, Some(units.quantity)).await
        };
        let done = self
            .driver
            .write(Action::RemoveFromCart(units), self.key(), call, |cart| Answer::Cart(cart.into()))
            .await;
        self.seen(done).await;
    }

    async fn seen(&mut self, done: Done<agora_clients::model::Cart>) {
        match done {
            Done::Ok(cart) => self.cart = (&cart).into(),
            Done::Failed => {}
            // A new session's cart has known contents.
            Done::Unknown => self.relogin().await,
        }
    }

    async fn display(&mut self) {
        let cart = self
            .driver
            .read(Action::DisplayCart, self.key(), self.client.cart(), |cart| Answer::Cart(cart.into()))
            .await;
        if let Some(cart) = cart {
            self.cart = (&cart).into();
        }
    }

    async fn save(&mut self) {
        let client = &self.client;
        let call = |key| async move { client.with_key(key).save_cart(None).await };
        let done =
            self.driver.write(Action::SaveCart(None), self.key(), call, |saved| Answer::Saved(*saved)).await;
        if matches!(done, Done::Unknown) {
            self.relogin().await;
        }
    }

    async fn clear(&mut self) {
        let client = &self.client;
        let call = |key| async move { client.with_key(key).clear_cart().await };
        match self.driver.write(Action::ClearCart, self.key(), call, |()| Answer::Nothing).await {
            Done::Ok(()) => self.cart = CartSeen::default(),
            Done::Failed => {}
            Done::Unknown => self.relogin().await,
        }
    }

    /// Logs out and in again: the new session's cart is a copy of the saved cart.
    async fn relogin(&mut self) {
        let client = &self.client;
        // Log out at another frontend, then test that the previous one rejects the token too.
        let (token, previous) = (client.token(), account::switch_frontend(client));
        let call = |key| async move { client.with_key(key).logout().await };
        let done = self.driver.write(Action::LogoutBuyer, self.key(), call, |()| Answer::Nothing).await;
        if matches!(done, Done::Ok(())) {
            self.client.set_token(token);
            self.client.begin_at(&previous);
            self.display().await;
        }
        if account::login_buyer(&mut self.driver, &self.person, &self.client).await {
            self.display().await;
        }
    }
}
