//! What a shopping buyer asks for. A call is a value, so that it can be recorded and retried.

use agora_clients::model::{
    Card, Cart, Feedback, Item, ItemPage, Page, Purchase, PurchasePage, Rating, Search, Vote,
};
use agora_clients::{BuyerClient, Error, ItemId};
use rand::Rng;
use rand::rngs::StdRng;

use super::function::Function;

/// What buyers choose from.
pub trait Catalog {
    /// An item on sale.
    fn item(&self, random: &mut StdRng) -> Option<ItemId>;
    /// A seller's id.
    fn seller(&self, random: &mut StdRng) -> Option<u64>;
    /// A search for such items.
    fn search(&self, random: &mut StdRng) -> Search;
    /// Whether a buyer likes an item.
    fn pleases(&self, random: &mut StdRng) -> bool;
}

/// A call with its arguments.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "one variant for each method of the client")]
pub enum BuyerCall {
    Search(Search),
    Item(ItemId),
    Cart,
    AddToCart(ItemId, u32),
    Purchase,
    Purchases,
    Feedback(ItemId, Vote),
    Rating(u64),
}

/// The response to a [`BuyerCall`].
#[derive(Debug)]
#[expect(missing_docs, reason = "the types say it all")]
pub enum Reply {
    Items(ItemPage),
    Item(Item),
    Cart(Cart),
    Purchase(Purchase),
    Purchases(PurchasePage),
    Feedback(Feedback),
    Rating(Rating),
}

impl BuyerCall {
    /// Draws arguments for a function. `None` if it is none of these calls, or the catalog is empty.
    pub fn draw(function: Function, catalog: &impl Catalog, random: &mut StdRng) -> Option<Self> {
        Some(match function {
            Function::SearchItems => Self::Search(catalog.search(random)),
            Function::GetItem => Self::Item(catalog.item(random)?),
            Function::DisplayCart => Self::Cart,
            Function::AddToCart => Self::AddToCart(catalog.item(random)?, random.random_range(1..=3)),
            Function::MakePurchase => Self::Purchase,
            Function::GetPurchaseHistory => Self::Purchases,
            Function::ProvideFeedback => {
                let item = catalog.item(random)?;
                Self::Feedback(item, if catalog.pleases(random) { Vote::Up } else { Vote::Down })
            }
            Function::GetSellerRatingByBuyer => Self::Rating(catalog.seller(random)?),
            _ => return None,
        })
    }

    /// Makes the call.
    ///
    /// # Errors
    /// Those of the client.
    pub async fn send(&self, client: &BuyerClient) -> Result<Reply, Error> {
        match self {
            Self::Search(search) => client.search(search).await.map(Reply::Items),
            Self::Item(item) => client.item(*item).await.map(Reply::Item),
            Self::Cart => client.cart().await.map(Reply::Cart),
            Self::AddToCart(item, units) => client.add_to_cart(*item, *units).await.map(Reply::Cart),
            Self::Purchase => client.purchase(&card()).await.map(Reply::Purchase),
            Self::Purchases => client.purchases(&Page::default()).await.map(Reply::Purchases),
            Self::Feedback(item, vote) => client.give_feedback(*item, *vote).await.map(Reply::Feedback),
            Self::Rating(seller) => client.seller_rating(*seller).await.map(Reply::Rating),
        }
    }
}

/// A card that passes validation.
pub fn card() -> Card {
    Card {
        name: "A Buyer".into(),
        number: "4111111111111111".into(),
        expiry: "12/2049".into(),
        security_code: "737".into(),
    }
}
