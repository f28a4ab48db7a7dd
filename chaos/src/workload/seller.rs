//! A seller that registers and updates items, fulfills orders, and reads its list and rating.

use agora_checker::history::{Action, Answer};
use agora_clients::model::{
    Condition, DetailedItemPage, DetailsEdit, ItemDetails, ItemEdit, ItemPage, NewItem,
};
use agora_clients::{Cents, ItemId, SellerClient};
use async_trait::async_trait;
use futures::TryFutureExt;
use rand::Rng;
use rand::seq::{IndexedMutRandom, IndexedRandom};
use tokio_util::sync::CancellationToken;

use super::account::{Actor, User, nothing};
use super::calls::LISTED;
use super::driver::Driver;
use super::fulfillment::fulfill;
use super::market::{CATEGORIES, KEYWORDS, Known, SCRATCH_CATEGORY, Supply};

/// Half of the initial items never sell out.
const FIRST_ITEMS: usize = 6;
const ITEMS_MAX: usize = 60;
const PLENTY: u64 = 1_000_000;
/// The chance that a step attends to a sale, if one is waiting.
const FULFILLING: f64 = 0.2;

#[derive(Debug)]
pub(super) struct Seller {
    user: User<agora_clients::Seller>,
    /// Makes the buyers' calls on this seller's sales.
    buying: Driver,
    items: Vec<Listing>,
}

#[derive(Clone, Debug)]
struct Listing {
    id: ItemId,
    item: NewItem,
    details: ItemDetails,
    supply: Supply,
}

#[async_trait]
impl Actor for Seller {
    async fn run(&mut self, stop: &CancellationToken) {
        while self.user.next_turn(stop).await {
            if self.user.driver.rng.random_bool(FULFILLING)
                && let Some(sold) = self.user.market.take_sale(self.user.person.user_id)
            {
                fulfill(&sold, &self.user.driver, &self.user.client, &mut self.buying).await;
                continue;
            }
            match self.user.driver.rng.random_range(0..100) {
                0..30 => self.change_price().await,
                30..55 => self.change_units().await,
                55..60 if self.items.len() < ITEMS_MAX => {
                    let supply = if self.user.driver.rng.random() { Supply::Plenty } else { Supply::Scarce };
                    self.offer(supply).await;
                }
                60..65 => self.offer_again().await,
                65..70 => self.offer_and_remove().await,
                70..84 => _ = self.user.list().await,
                84..98 => _ = self.user.rating().await,
                _ => self.relogin().await,
            }
        }
    }
}

impl Seller {
    pub async fn set_up(user: User<agora_clients::Seller>, buying: Driver) -> anyhow::Result<Self> {
        user.market.join(user.person.user_id);
        let mut seller = Seller { user, buying, items: Vec::new() };
        for n in 0..FIRST_ITEMS {
            let supply = if n % 2 == 0 { Supply::Plenty } else { Supply::Scarce };
            seller.offer(supply).await;
        }
        let username = &seller.user.person.username;
        anyhow::ensure!(seller.items.len() == FIRST_ITEMS, "{username} can't put items on sale");
        Ok(seller)
    }

    /// Registers a new item.
    async fn offer(&mut self, supply: Supply) {
        let number = self.user.market.number();
        let rng = &mut self.user.driver.rng;
        let keyword = KEYWORDS.choose(rng).copied().unwrap_or("lamp");
        let item = NewItem {
            name: format!("{keyword} {number}"),
            category: rng.random_range(CATEGORIES),
            keywords: vec![keyword.to_owned(), format!("s{}", self.user.person.client)],
            condition: if rng.random() { Condition::New } else { Condition::Used },
            price: Cents(rng.random_range(1..10_000)),
            quantity: match supply {
                Supply::Plenty => PLENTY,
                Supply::Scarce => rng.random_range(1..20),
            },
        };
        let details = self.draw_details(&item);
        if let Some(id) = self.user.register(&item, &details).await {
            self.user.market.announce(Known { id, seller_id: self.user.person.user_id, supply });
            self.items.push(Listing { id, item, details, supply });
        }
    }

    /// Half of the items have no details, which takes another code path.
    fn draw_details(&mut self, item: &NewItem) -> ItemDetails {
        let mut details = ItemDetails::default();
        if self.user.driver.rng.random() {
            details.sku = item.name.replace(' ', "-");
            details.title = format!("A fine {}", item.name);
            details.description = "Hardly used.\nComes in its box.".into();
            details.tags = vec!["home".into(), "gift idea".into()];
        }
        details
    }

    /// Registers an existing item again, which merges unless a price change in doubt took effect.
    async fn offer_again(&mut self) {
        let Some(listing) = self.items.choose(&mut self.user.driver.rng).cloned() else { return };
        let quantity = self.user.driver.rng.random_range(1..10);
        self.user.register(&NewItem { quantity, ..listing.item }, &listing.details).await;
    }

    /// Registers, edits and removes an item without announcing it to buyers.
    async fn offer_and_remove(&mut self) {
        let item = NewItem {
            name: format!("attic {}", self.user.market.number()),
            category: SCRATCH_CATEGORY,
            keywords: Vec::new(),
            condition: Condition::Used,
            price: Cents(100),
            quantity: self.user.driver.rng.random_range(0..50),
        };
        let details = self.draw_details(&item);
        if let Some(id) = self.user.register(&item, &details).await {
            self.edit(id).await;
            if self.user.driver.rng.random() {
                self.edit_details(id, details).await;
            }
            let call = |client: SellerClient| async move { client.remove_item(id).await.map(nothing) };
            self.user.write(Action::RemoveItem, id.to_string(), call).await;
        }
    }

    /// Replaces the keywords twice, and reads them back.
    async fn edit(&self, id: ItemId) {
        let (client, register) = (&self.user.client, format!("keywords:{id}"));
        for keyword in ["dusty", "dusted"] {
            let edit = &ItemEdit { keywords: Some(vec![keyword.into()]), ..ItemEdit::default() };
            let call = |client: SellerClient| async move { client.edit_item(id, edit).await.map(nothing) };
            self.user.write(Action::SetKeyword(keyword.into()), register.clone(), call).await;
        }
        let answer = |page: ItemPage| {
            let item = page.items.iter().find(|item| item.item_id == id);
            item.map_or(Answer::Nothing, |item| Answer::Keywords(item.keywords.clone()))
        };
        self.user.driver.read(Action::GetKeyword, register, client.items(&LISTED).map_ok(answer)).await;
    }

    /// Sets the title, clears the tags, and reads all details back: the others must still be as registered.
    async fn edit_details(&self, id: ItemId, mut details: ItemDetails) {
        let (client, register) = (&self.user.client, format!("details:{id}"));
        let text = |details: &ItemDetails| serde_json::json!(details).to_string();
        (details.title, details.tags) = (format!("Found as {id}"), Vec::new());
        let mut edit = DetailsEdit::default();
        (edit.title, edit.tags) = (Some(details.title.clone()), Some(Vec::new()));
        let (unchanged, edit) = (&ItemEdit::default(), &edit);
        let call = |client: SellerClient| async move {
            client.edit_detailed_item(id, unchanged, edit).await.map(nothing)
        };
        self.user.write(Action::SetKeyword(text(&details)), register.clone(), call).await;
        let answer = |page: DetailedItemPage| {
            let Some(found) = page.items.iter().find(|it| it.item.item_id == id) else {
                return Answer::Nothing;
            };
            // On an existing cluster, the category may have a name.
            let mut seen = found.details.clone();
            seen.category_name.clear();
            Answer::Keywords(vec![text(&seen)])
        };
        self.user
            .driver
            .read(Action::GetKeyword, register, client.detailed_items(&LISTED).map_ok(answer))
            .await;
    }

    async fn change_price(&mut self) {
        let price = Cents(self.user.driver.rng.random_range(1..10_000));
        let Some(listing) = self.items.choose_mut(&mut self.user.driver.rng) else { return };
        if self.user.change_price(listing.id, price).await.is_ok() {
            listing.item.price = price;
        }
    }

    async fn change_units(&mut self) {
        let Some(listing) = self.items.choose(&mut self.user.driver.rng) else { return };
        // Restock scarce items on average, so that there is always something to buy.
        let most = if listing.supply == Supply::Scarce { 15 } else { 5 };
        let delta = self.user.driver.rng.random_range(-5..=most);
        if delta != 0 {
            self.user.change_units(listing.id, delta).await;
        }
    }

    async fn relogin(&mut self) {
        if self.user.log_out_elsewhere().await {
            self.user.rating().await;
        }
        self.user.log_in().await;
    }
}
