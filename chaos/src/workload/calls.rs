//! The calls that several kinds of users make, and how the history records them.

use agora_checker::history::{Action, Answer, ItemSeen, LISTED_MAX, Offer, Units, address_for};
use agora_clients::model::{ItemDetails, NewItem, Page, Search};
use agora_clients::{Buyer, BuyerClient, Cents, ItemId, Seller, SellerClient};
use agora_workload::shoppers::{BuyerCall, Reply, card};
use futures::TryFutureExt;
use rand::Rng;
use rand::seq::IteratorRandom;

use super::account::{User, nothing};
use super::driver::Done;

/// The page of a seller's items that the checkers expect.
pub(super) static LISTED: Page = Page { limit: Some(LISTED_MAX), cursor: None };

impl User<Buyer> {
    /// Makes a call and records it. A purchase is recorded with the cart as last seen.
    pub async fn call(&mut self, call: &BuyerCall) -> Done {
        let (action, key) = self.describe(call);
        let answer = |reply| self.answer(&reply);
        let done = if let Action::MakePurchase(cart) = &action {
            let address = &address_for(self.driver.client, cart);
            let order = |client: BuyerClient| async move {
                client.place_order(&card(), address.as_ref(), None).await.map(Reply::Purchase).map(answer)
            };
            self.write(action, key, order).await
        } else if action.is_change() {
            self.write(action, key, |client| async move { call.send(&client).await.map(answer) }).await
        } else {
            self.driver.read(action, key, call.send(&self.client).map_ok(answer)).await
        };
        self.remember(done)
    }

    /// A call's action and key in the history.
    fn describe(&self, call: &BuyerCall) -> (Action, String) {
        match call.clone() {
            BuyerCall::Search(Search { category, keywords, .. }) => {
                (Action::SearchItems { category, keywords }, "items".into())
            }
            BuyerCall::Item(item) => (Action::GetItem, item.to_string()),
            BuyerCall::Cart => (Action::DisplayCart, self.key()),
            BuyerCall::AddToCart(item_id, quantity) => {
                (Action::AddToCart(Units { item_id, quantity }), self.key())
            }
            BuyerCall::Purchase => {
                let lines = self.seen.lines.iter();
                let lines = lines.map(|(item_id, quantity)| Units { item_id: *item_id, quantity: *quantity });
                (Action::MakePurchase(lines.collect()), self.key())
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

    fn remember(&mut self, done: Done) -> Done {
        match &done {
            Done::Ok(Answer::Cart(cart)) => self.seen.clone_from(cart),
            Done::Ok(Answer::Saved(saved)) => self.seen.saved_version = saved.saved_version,
            _ => {}
        }
        done
    }

    pub async fn display_cart(&mut self) -> Done {
        self.call(&BuyerCall::Cart).await
    }

    /// Adds an item that never sells out, so that the response is predictable.
    pub async fn add_to_cart(&mut self, units_max: u32) -> Done {
        let Some(item) = self.market.any_plenty(&mut self.driver.rng) else { return Done::Failed };
        let units = self.driver.rng.random_range(1..=units_max);
        self.call(&BuyerCall::AddToCart(item.id, units)).await
    }

    /// Removes units from a line of the cart as last seen.
    pub async fn remove_from_cart(&mut self, units_max: u32) -> Done {
        let line = self.seen.lines.iter().choose(&mut self.driver.rng);
        let Some((&item_id, &units)) = line else { return Done::Failed };
        let quantity = units.min(units_max);
        let call = |client: BuyerClient| async move {
            Ok(Answer::Cart((&client.remove_from_cart(item_id, Some(quantity)).await?).into()))
        };
        let done = self.write(Action::RemoveFromCart(Units { item_id, quantity }), self.key(), call).await;
        self.remember(done)
    }

    pub async fn save_cart(&mut self, version: Option<u64>) -> Done {
        let call = |client: BuyerClient| async move { client.save_cart(version).await.map(Answer::Saved) };
        let done = self.write(Action::SaveCart(version), self.key(), call).await;
        self.remember(done)
    }

    pub async fn clear_cart(&self) -> Done {
        let call = |client: BuyerClient| async move { client.clear_cart().await.map(nothing) };
        self.write(Action::ClearCart, self.key(), call).await
    }
}

impl User<Seller> {
    /// Returns the item's id, if the call succeeded.
    pub async fn register(&self, item: &NewItem, details: &ItemDetails) -> Option<ItemId> {
        let NewItem { name, category, price, quantity, .. } = item.clone();
        let call = |client: SellerClient| async move {
            client.register_detailed_item(item, details).await.map(Answer::Registered)
        };
        match self.write(Action::AddItem(Offer { name, category, price, quantity }), self.key(), call).await {
            Done::Ok(Answer::Registered(item)) => Some(item.item_id),
            _ => None,
        }
    }

    pub async fn change_price(&self, item: ItemId, price: Cents) -> Done {
        let call = |client: SellerClient| async move {
            Ok(Answer::Item((&client.change_price(item, price).await?).into()))
        };
        self.write(Action::SetPrice(price), item.to_string(), call).await
    }

    pub(crate) async fn change_units(&self, item: ItemId, by: i64) -> Done {
        let call =
            |client: SellerClient| async move { client.update_units(item, by).await.map(Answer::Units) };
        self.write(Action::AddUnits(by), item.to_string(), call).await
    }

    pub async fn list(&self) -> Done {
        let call = self.client.items(&LISTED);
        let call = call.map_ok(|page| Answer::Items(page.items.iter().map(ItemSeen::from).collect()));
        self.driver.read(Action::ListItems, self.key(), call).await
    }

    pub async fn rating(&self) -> Done {
        self.driver
            .read(Action::GetSellerRating, self.key(), self.client.rating().map_ok(Answer::Rating))
            .await
    }
}
