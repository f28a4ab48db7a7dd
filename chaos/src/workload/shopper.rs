//! A buyer that searches, fills its cart, buys, votes and lists its purchases.

use std::sync::Arc;

use agora_checker::history::{Action, Answer, CartSeen, ItemSeen, Units, address_for};
use agora_clients::BuyerClient;
use agora_clients::model::{Purchase, Search};
use agora_workload::shoppers::{BuyerCall, Function, Reply, card};
use rand::Rng;
use tokio_util::sync::CancellationToken;

use super::driver::{Done, Driver};
use super::fulfillment::Sold;
use super::market::Market;
use super::{Person, Place, account};

#[derive(Debug)]
pub(super) struct Shopper {
    pub person: Person,
    driver: Driver,
    client: BuyerClient,
    market: Arc<Market>,
    /// The cart's contents, if known.
    cart: Option<CartSeen>,
}

impl Shopper {
    pub async fn set_up(mut driver: Driver, place: &Place, market: Arc<Market>) -> anyhow::Result<Self> {
        let (person, client) = account::buyer(&mut driver, place).await?;
        Ok(Shopper { person, driver, client, market, cart: Some(CartSeen::default()) })
    }

    pub async fn run(&mut self, stop: &CancellationToken) {
        while self.driver.think(stop).await {
            if self.driver.session.is_none() {
                self.log_in().await;
                continue;
            }
            match self.driver.rng.random_range(0..100) {
                0..15 => drop(self.call(Function::SearchItems).await),
                15..30 => drop(self.call(Function::GetItem).await),
                30..60 => self.add_to_cart().await,
                60..80 => self.buy().await,
                80..90 => drop(self.call(Function::ProvideFeedback).await),
                90..95 => drop(self.call(Function::GetSellerRatingByBuyer).await),
                _ => drop(self.call(Function::GetPurchaseHistory).await),
            }
        }
    }

    fn cart_key(&self) -> String {
        format!("cart:{}", self.person.user_id)
    }

    /// Draws a call, makes it and records it.
    async fn call(&mut self, function: Function) -> Done<Reply> {
        let Some(call) = &BuyerCall::draw(function, &*self.market, &mut self.driver.rng) else {
            return Done::Failed;
        };
        let ((action, key), client) = (self.describe(call), &self.client);
        let answer = |reply: &Reply| self.answer(reply);
        if let Action::MakePurchase(cart) = &action {
            let address = &address_for(self.driver.client, cart);
            let send = |key| async move {
                client.with_key(key).place_order(&card(), address.as_ref(), None).await.map(Reply::Purchase)
            };
            return self.driver.write(action, key, send, answer).await;
        }
        if action.is_change() {
            let send = |key| async move { call.send(&client.with_key(key)).await };
            return self.driver.write(action, key, send, answer).await;
        }
        self.driver.read(action, key, call.send(client), answer).await.map_or(Done::Failed, Done::Ok)
    }

    /// A call's action and key in the history.
    fn describe(&self, call: &BuyerCall) -> (Action, String) {
        match call.clone() {
            BuyerCall::Search(Search { category, keywords, .. }) => {
                (Action::SearchItems { category, keywords }, "items".into())
            }
            BuyerCall::Item(item) => (Action::GetItem, item.to_string()),
            BuyerCall::Cart => (Action::DisplayCart, self.cart_key()),
            BuyerCall::AddToCart(item_id, quantity) => {
                (Action::AddToCart(Units { item_id, quantity }), self.cart_key())
            }
            BuyerCall::Purchase => {
                let lines = self.cart.iter().flat_map(|cart| cart.lines.iter());
                let lines = lines.map(|(item_id, quantity)| Units { item_id: *item_id, quantity: *quantity });
                (Action::MakePurchase(lines.collect()), self.cart_key())
            }
            BuyerCall::Purchases => (Action::ListPurchases, format!("buyer:{}", self.person.user_id)),
            BuyerCall::Feedback(item, vote) => (Action::GiveFeedback(vote), item.to_string()),
            BuyerCall::Rating(seller) => (Action::GetSellerRating, format!("seller:{seller}")),
        }
    }

    fn answer(&self, reply: &Reply) -> Answer {
        match reply {
            Reply::Items(page) => {
                let ours = page.items.iter().filter(|item| self.market.knows(item.seller_id));
                Answer::Items(ours.map(ItemSeen::from).collect())
            }
            Reply::Item(item) => Answer::Item(item.into()),
            Reply::Cart(cart) => Answer::Cart(cart.into()),
            Reply::Purchase(purchase) => Answer::Purchase(purchase.into()),
            Reply::Purchases(page) => {
                Answer::Purchases(page.purchases.iter().map(|it| it.purchase_id.clone()).collect())
            }
            Reply::Feedback(feedback) => Answer::Feedback(*feedback),
            Reply::Rating(rating) => Answer::Rating(rating.clone()),
        }
    }

    async fn add_to_cart(&mut self) {
        match self.call(Function::AddToCart).await {
            Done::Ok(Reply::Cart(cart)) => self.cart = self.cart.is_some().then(|| (&cart).into()),
            Done::Failed => {}
            Done::Ok(_) | Done::Unknown => self.cart = None,
        }
    }

    async fn buy(&mut self) {
        if self.cart.as_ref().is_some_and(|cart| cart.lines.is_empty()) {
            return self.add_to_cart().await;
        }
        let done = self.call(Function::MakePurchase).await;
        if let Done::Ok(Reply::Purchase(purchase)) = &done {
            self.tell_sellers(purchase);
        }
        match done {
            Done::Ok(_) if self.cart.is_some() => self.cart = Some(CartSeen::default()),
            Done::Ok(_) => self.reset_cart().await,
            // The cart may hold items that never come back in stock.
            Done::Failed => {
                self.call(Function::DisplayCart).await;
                self.reset_cart().await;
            }
            // The purchase may still buy this session's cart.
            Done::Unknown => {
                self.cart = None;
                self.reset_cart().await;
            }
        }
    }

    fn tell_sellers(&self, purchase: &Purchase) {
        for line in &purchase.lines {
            // Not a clone, whose session would change with this shopper's next login.
            let buyer = self.client.sibling();
            buyer.set_token(self.client.token());
            let (purchase_id, session) = (purchase.purchase_id.clone(), self.driver.session);
            self.market
                .announce_sale(line.seller_id, Sold { purchase_id, item: line.item_id, buyer, session });
        }
    }

    /// Empties the cart. If its contents are in doubt, opens a new session, which late effects of earlier
    /// calls can't reach.
    async fn reset_cart(&mut self) {
        let unknown = self.cart.is_none();
        let client = &self.client;
        let call = |key| async move { client.with_key(key).clear_cart().await };
        let cleared = self.driver.write(Action::ClearCart, self.cart_key(), call, |()| Answer::Nothing).await;
        match cleared {
            Done::Ok(()) if !unknown => self.cart = Some(CartSeen::default()),
            _ => self.log_in().await,
        }
    }

    async fn log_in(&mut self) {
        let logged_in = account::login_buyer(&mut self.driver, &self.person, &self.client).await;
        self.cart = logged_in.then(CartSeen::default);
    }
}
