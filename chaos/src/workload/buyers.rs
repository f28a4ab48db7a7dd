//! The buyers who have an account to themselves: shoppers buy, and savers only keep a cart.

use agora_checker::history::{Answer, PurchaseSeen};
use agora_clients::Buyer;
use agora_workload::shoppers::{BuyerCall, Function};
use async_trait::async_trait;
use rand::Rng;
use tokio_util::sync::CancellationToken;

use super::account::{Actor, User};
use super::driver::Done;
use super::market::Sold;

/// Searches, fills its cart, buys, votes and lists its purchases.
#[derive(Debug)]
pub(super) struct Shopper {
    user: User<Buyer>,
    /// Whether a call with an unknown outcome may still change this session's cart.
    is_cart_in_doubt: bool,
}

#[async_trait]
impl Actor for Shopper {
    async fn run(&mut self, stop: &CancellationToken) {
        while self.user.next_turn(stop).await {
            match self.user.driver.rng.random_range(0..100) {
                0..15 => self.call(Function::SearchItems).await,
                15..30 => self.call(Function::GetItem).await,
                30..60 => self.call(Function::AddToCart).await,
                60..80 => self.buy().await,
                80..90 => self.call(Function::ProvideFeedback).await,
                90..95 => self.call(Function::GetSellerRatingByBuyer).await,
                _ => self.call(Function::GetPurchaseHistory).await,
            }
        }
    }
}

impl Shopper {
    pub fn new(user: User<Buyer>) -> Self {
        Shopper { user, is_cart_in_doubt: false }
    }

    /// Draws the arguments of a call, and makes it.
    async fn call(&mut self, function: Function) {
        if let Some(call) = BuyerCall::draw(function, &*self.user.market, &mut self.user.driver.rng) {
            let done = self.user.call(&call).await;
            self.is_cart_in_doubt |= function == Function::AddToCart && done == Done::Unknown;
        }
    }

    /// Buys the cart, and goes on with an empty one.
    async fn buy(&mut self) {
        if self.is_cart_in_doubt {
            // In the history, a purchase without lines is one of an unknown cart.
            self.user.seen.lines.clear();
        } else if self.user.seen.lines.is_empty() {
            return self.call(Function::AddToCart).await;
        }
        let done = self.user.call(&BuyerCall::Purchase).await;
        match &done {
            Done::Ok(Answer::Purchase(purchase)) => self.tell_sellers(purchase),
            Done::Failed => self.call(Function::DisplayCart).await,
            // The purchase may still buy this session's cart.
            Done::Ok(_) | Done::Unknown => self.is_cart_in_doubt = true,
        }
        // After a failure, the cart may hold items that never come back in stock.
        if !done.is_ok() || self.is_cart_in_doubt {
            self.reset_cart().await;
        }
        self.user.seen.lines.clear();
    }

    fn tell_sellers(&self, purchase: &PurchaseSeen) {
        let User { client, driver, market, .. } = &self.user;
        for line in &purchase.lines {
            // Not a clone, whose session would change with this shopper's next login.
            let buyer = client.sibling();
            buyer.set_token(client.token());
            let (purchase_id, session) = (purchase.purchase_id.clone(), driver.session);
            market.announce_sale(line.seller_id, Sold { purchase_id, item: line.item_id, buyer, session });
        }
    }

    /// Empties the cart. If its contents are in doubt, opens a new session, which late effects of earlier
    /// calls can't reach. A failed login is repeated before the next call.
    async fn reset_cart(&mut self) {
        if !self.user.clear_cart().await.is_ok() || self.is_cart_in_doubt {
            self.user.log_in().await;
        }
        self.is_cart_in_doubt = false;
    }
}

/// Edits, saves and restores its cart. It never buys and is the only writer, so every response is predictable.
#[derive(Debug)]
pub(super) struct Saver(pub User<Buyer>);

#[async_trait]
impl Actor for Saver {
    async fn run(&mut self, stop: &CancellationToken) {
        while self.0.next_turn(stop).await {
            let done = match self.0.driver.rng.random_range(0..100) {
                0..40 => self.0.add_to_cart(3).await,
                40..55 => self.0.remove_from_cart(2).await,
                55..75 => self.0.display_cart().await,
                75..90 => self.0.save_cart(None).await,
                90..93 => self.clear().await,
                _ => self.relogin().await,
            };
            if done == Done::Unknown {
                // A new session's cart has known contents.
                self.relogin().await;
            }
        }
    }

    /// Reads the session's cart, then the saved cart through a new session.
    async fn look_back(&mut self) {
        self.0.display_cart().await;
        self.relogin().await;
        self.0.display_cart().await;
    }
}

impl Saver {
    async fn clear(&mut self) -> Done {
        let done = self.0.clear_cart().await;
        if done.is_ok() {
            self.0.seen.lines.clear();
        }
        done
    }

    /// Logs out and in again, and reads the new session's cart, which is a copy of the saved cart.
    async fn relogin(&mut self) -> Done {
        if self.0.log_out_elsewhere().await {
            self.0.display_cart().await;
        }
        if self.0.log_in().await { self.0.display_cart().await } else { Done::Failed }
    }
}
