//! A seller that registers and updates items, fulfills orders, and reads its list and rating.

use std::sync::Arc;

use agora_checker::history::{Action, Answer, ItemSeen, LISTED_MAX, Offer};
use agora_clients::model::{
    Condition, DetailedItemPage, DetailsEdit, ItemDetails, ItemEdit, ItemPage, NewItem, Page,
};
use agora_clients::{Cents, ItemId, SellerClient};
use rand::Rng;
use rand::seq::IndexedRandom;
use tokio_util::sync::CancellationToken;

use super::driver::{Done, Driver};
use super::fulfillment::fulfill;
use super::market::{CATEGORIES, KEYWORDS, Known, Market, SCRATCH_CATEGORY, Supply};
use super::{Person, Place, account};

/// Half of the initial items never sell out.
const FIRST_ITEMS: usize = 6;
const ITEMS_MAX: usize = 60;
const PLENTY: u64 = 1_000_000;
/// The chance that a step attends to a sale, if one is waiting.
const FULFILLING: f64 = 0.2;

#[derive(Debug)]
pub(super) struct Seller {
    pub person: Person,
    driver: Driver,
    client: SellerClient,
    /// Makes the buyers' calls on this seller's sales.
    buying: Driver,
    market: Arc<Market>,
    items: Vec<Listing>,
}

#[derive(Clone, Debug)]
struct Listing {
    id: ItemId,
    item: NewItem,
    details: ItemDetails,
    supply: Supply,
}

impl Seller {
    pub async fn set_up(
        mut driver: Driver,
        buying: Driver,
        place: &Place,
        market: Arc<Market>,
    ) -> anyhow::Result<Self> {
        let (person, client) = account::seller(&mut driver, place).await?;
        market.join(person.user_id);
        let mut seller = Seller { person, driver, client, buying, market, items: Vec::new() };
        for n in 0..FIRST_ITEMS {
            let supply = if n % 2 == 0 { Supply::Plenty } else { Supply::Scarce };
            seller.offer(supply).await;
        }
        anyhow::ensure!(
            seller.items.len() == FIRST_ITEMS,
            "{} can't put items on sale",
            seller.person.username
        );
        Ok(seller)
    }

    pub async fn run(&mut self, stop: &CancellationToken) {
        while self.driver.think(stop).await {
            if self.driver.session.is_none() {
                account::login_seller(&mut self.driver, &self.person, &self.client).await;
                continue;
            }
            if self.driver.rng.random_bool(FULFILLING)
                && let Some(sold) = self.market.take_sale(self.person.user_id)
            {
                fulfill(&sold, &self.driver, &self.client, &mut self.buying).await;
                continue;
            }
            match self.driver.rng.random_range(0..100) {
                0..30 => self.change_price().await,
                30..55 => self.change_units().await,
                55..60 if self.items.len() < ITEMS_MAX => {
                    let supply = if self.driver.rng.random() { Supply::Plenty } else { Supply::Scarce };
                    self.offer(supply).await;
                }
                60..65 => self.offer_again().await,
                65..70 => self.offer_and_remove().await,
                70..84 => self.list().await,
                84..98 => self.rating().await,
                _ => self.relogin().await,
            }
        }
    }

    async fn register(
        &self,
        item: &NewItem,
        details: &ItemDetails,
    ) -> Done<agora_clients::model::RegisteredItem> {
        let NewItem { name, category, price, quantity, .. } = item.clone();
        let action = Action::AddItem(Offer { name, category, price, quantity });
        let client = &self.client;
        let call = |key| async move { client.with_key(key).register_detailed_item(item, details).await };
        self.driver
            .write(action, format!("seller:{}", self.person.user_id), call, |item| {
                Answer::Registered(item.clone())
            })
            .await
    }

    /// Registers a new item.
    async fn offer(&mut self, supply: Supply) {
        let number = self.market.number();
        let rng = &mut self.driver.rng;
        let keyword = KEYWORDS.choose(rng).copied().unwrap_or("lamp");
        let item = NewItem {
            name: format!("{keyword} {number}"),
            category: rng.random_range(CATEGORIES),
            keywords: vec![keyword.to_owned(), format!("s{}", self.person.client)],
            condition: if rng.random() { Condition::New } else { Condition::Used },
            price: Cents(rng.random_range(1..10_000)),
            quantity: match supply {
                Supply::Plenty => PLENTY,
                Supply::Scarce => rng.random_range(1..20),
            },
        };
        let details = self.draw_details(&item);
        if let Done::Ok(registered) = self.register(&item, &details).await {
            self.market.announce(Known { id: registered.item_id, seller_id: self.person.user_id, supply });
            self.items.push(Listing { id: registered.item_id, item, details, supply });
        }
    }

    /// Half of the items have no details, which takes another code path.
    fn draw_details(&mut self, item: &NewItem) -> ItemDetails {
        let mut details = ItemDetails::default();
        if self.driver.rng.random() {
            details.sku = item.name.replace(' ', "-");
            details.title = format!("A fine {}", item.name);
            details.description = "Hardly used.\nComes in its box.".into();
            details.tags = vec!["home".into(), "gift idea".into()];
        }
        details
    }

    /// Registers an existing item again, which merges unless a price change in doubt took effect.
    async fn offer_again(&mut self) {
        let Some(listing) = self.items.choose(&mut self.driver.rng).cloned() else { return };
        let quantity = self.driver.rng.random_range(1..10);
        self.register(&NewItem { quantity, ..listing.item }, &listing.details).await;
    }

    /// Registers, edits and removes an item without announcing it to buyers.
    async fn offer_and_remove(&mut self) {
        let item = NewItem {
            name: format!("attic {}", self.market.number()),
            category: SCRATCH_CATEGORY,
            keywords: Vec::new(),
            condition: Condition::Used,
            price: Cents(100),
            quantity: self.driver.rng.random_range(0..50),
        };
        let details = self.draw_details(&item);
        if let Done::Ok(registered) = self.register(&item, &details).await {
            let id = registered.item_id;
            self.edit(id).await;
            if self.driver.rng.random() {
                self.edit_details(id, details).await;
            }
            let client = &self.client;
            let call = |key| async move { client.with_key(key).remove_item(id).await };
            self.driver.write(Action::RemoveItem, id.to_string(), call, |()| Answer::Nothing).await;
        }
    }

    /// Replaces the keywords twice, and reads them back.
    async fn edit(&self, id: ItemId) {
        let (client, register) = (&self.client, &format!("keywords:{id}"));
        for keyword in ["dusty", "dusted"] {
            let edit = &ItemEdit { keywords: Some(vec![keyword.into()]), ..ItemEdit::default() };
            let call = |key| async move { client.with_key(key).edit_item(id, edit).await };
            self.driver.write(Action::SetKeyword(keyword.into()), register, call, |_| Answer::Nothing).await;
        }
        let answer = |page: &ItemPage| {
            let item = page.items.iter().find(|item| item.item_id == id);
            item.map_or(Answer::Nothing, |item| Answer::Keywords(item.keywords.clone()))
        };
        let page = Page { limit: Some(LISTED_MAX), cursor: None };
        self.driver.read(Action::GetKeyword, register, client.items(&page), answer).await;
    }

    /// Sets the title, clears the tags, and reads all details back: the others must still be as registered.
    async fn edit_details(&self, id: ItemId, mut details: ItemDetails) {
        let (client, register) = (&self.client, &format!("details:{id}"));
        let text = |details: &ItemDetails| serde_json::json!(details).to_string();
        (details.title, details.tags) = (format!("Found as {id}"), Vec::new());
        let mut edit = DetailsEdit::default();
        (edit.title, edit.tags) = (Some(details.title.clone()), Some(Vec::new()));
        let (unchanged, edit) = (&ItemEdit::default(), &edit);
        let call = |key| async move { client.with_key(key).edit_detailed_item(id, unchanged, edit).await };
        self.driver.write(Action::SetKeyword(text(&details)), register, call, |_| Answer::Nothing).await;
        let answer = |page: &DetailedItemPage| {
            let Some(found) = page.items.iter().find(|it| it.item.item_id == id) else {
                return Answer::Nothing;
            };
            // On an existing cluster, the category may have a name.
            let mut seen = found.details.clone();
            seen.category_name.clear();
            Answer::Keywords(vec![text(&seen)])
        };
        let page = Page { limit: Some(LISTED_MAX), cursor: None };
        self.driver.read(Action::GetKeyword, register, client.detailed_items(&page), answer).await;
    }

    async fn change_price(&mut self) {
        let price = Cents(self.driver.rng.random_range(1..10_000));
        let index = self.driver.rng.random_range(0..self.items.len().max(1));
        let Some(listing) = self.items.get(index) else { return };
        let id = listing.id;
        let client = &self.client;
        let call = |key| async move { client.with_key(key).change_price(id, price).await };
        let done = self
            .driver
            .write(Action::SetPrice(price), id.to_string(), call, |item| Answer::Item(item.into()))
            .await;
        if let (Done::Ok(_), Some(listing)) = (done, self.items.get_mut(index)) {
            listing.item.price = price;
        }
    }

    async fn change_units(&mut self) {
        let Some(listing) = self.items.choose(&mut self.driver.rng).cloned() else { return };
        // Restock scarce items on average, so that there is always something to buy.
        let most = if listing.supply == Supply::Scarce { 15 } else { 5 };
        let delta = self.driver.rng.random_range(-5..=most);
        if delta == 0 {
            return;
        }
        let client = &self.client;
        let call = |key| async move { client.with_key(key).update_units(listing.id, delta).await };
        self.driver
            .write(Action::AddUnits(delta), listing.id.to_string(), call, |units| {
                Answer::Units(units.clone())
            })
            .await;
    }

    async fn list(&mut self) {
        let page = Page { limit: Some(LISTED_MAX), cursor: None };
        let key = format!("seller:{}", self.person.user_id);
        let answer = |page: &agora_clients::model::ItemPage| {
            Answer::Items(page.items.iter().map(ItemSeen::from).collect())
        };
        self.driver.read(Action::ListItems, key, self.client.items(&page), answer).await;
    }

    async fn relogin(&mut self) {
        let client = &self.client;
        // Log out at another frontend, then test that the previous one rejects the token too.
        let (token, previous) = (client.token(), account::switch_frontend(client));
        let call = |key| async move { client.with_key(key).logout().await };
        let key = format!("seller:{}", self.person.username);
        let done = self.driver.write(Action::LogoutSeller, key, call, |()| Answer::Nothing).await;
        if matches!(done, Done::Ok(())) {
            self.client.set_token(token);
            self.client.begin_at(&previous);
            self.rating().await;
        }
        account::login_seller(&mut self.driver, &self.person, &self.client).await;
    }

    async fn rating(&mut self) {
        let key = format!("seller:{}", self.person.user_id);
        self.driver
            .read(Action::GetSellerRating, key, self.client.rating(), |rating| Answer::Rating(rating.clone()))
            .await;
    }
}
