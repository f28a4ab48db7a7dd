//! A seller: lists, reads and removes items, and changes their prices and quantities.

use agora_clients::model::{Condition, NewItem, Page};
use agora_clients::{Cents, Error, ItemId, SellerClient};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::function::Function;
use super::shop::{Account, Profile, Shop, unique_name};

/// A demo's sellers keep few items, and never stock them. The shop shows the newest items in stock first, and these
/// have no picture and vanish too fast for a person to buy.
const DEMO_ITEMS_MAX: usize = 3;
const CATEGORIES: u32 = 10;
const WORDS: [&str; 8] = ["lamp", "desk", "tea", "book", "chair", "cup", "pen", "clock"];

#[derive(Debug)]
pub struct Seller {
    pub account: Account<agora_clients::Seller>,
    profile: Profile,
    items: Vec<ItemId>,
}

impl Seller {
    pub fn new(shop: &Shop, first: usize) -> Result<Self, Error> {
        let client = SellerClient::new(shop.seller_servers.clone(), shop.profile.client_options(first))?;
        Ok(Seller { account: Account { client, username: None }, profile: shop.profile, items: Vec::new() })
    }

    /// Replaces a call whose precondition does not hold.
    pub(crate) fn substitute(&self, wanted: Function) -> Function {
        match wanted {
            Function::CreateSeller => wanted,
            _ if self.account.username.is_none() => Function::CreateSeller,
            Function::LoginSeller => wanted,
            _ if self.account.client.token().is_none() => Function::LoginSeller,
            Function::RemoveItem | Function::ChangePrice | Function::UpdateUnits if self.items.is_empty() => {
                Function::AddItem
            }
            Function::AddItem if self.profile == Profile::Demo && self.items.len() >= DEMO_ITEMS_MAX => {
                Function::RemoveItem
            }
            Function::UpdateUnits if self.profile == Profile::Demo => Function::ChangePrice,
            wanted => wanted,
        }
    }

    pub async fn call(&mut self, function: Function, random: &mut StdRng) -> Result<(), Error> {
        let client = &self.account.client;
        match function {
            Function::CreateSeller => _ = self.account.create("A seller").await?,
            Function::LoginSeller => self.account.log_in().await?,
            Function::LogoutSeller => client.logout().await?,
            Function::GetSellerRating => client.rating().await.map(|_| ())?,
            Function::AddItem => {
                self.items.push(client.register_item(&new_item(self.profile, random)).await?.item_id)
            }
            Function::ChangePrice => {
                if let Some(item) = self.items.choose(random) {
                    client.change_price(*item, price(random)).await?;
                }
            }
            Function::UpdateUnits => {
                if let Some(item) = self.items.choose(random) {
                    client.update_units(*item, random.random_range(1..=10)).await?;
                }
            }
            Function::RemoveItem => {
                if let Some(item) = self.items.pop() {
                    client.remove_item(item).await?;
                }
            }
            Function::AllItemsBySeller => drop(client.items(&Page::default()).await?),
            buyers => {
                return Err(Error::Configuration(format!("{} is not a seller call", buyers.name())));
            }
        }
        Ok(())
    }
}

fn new_item(profile: Profile, random: &mut StdRng) -> NewItem {
    let mut word = || WORDS.get(random.random_range(0..WORDS.len())).copied().unwrap_or("lamp").to_owned();
    let keywords = vec![word(), word()];
    let item = NewItem {
        name: unique_name(),
        category: random.random_range(1..=CATEGORIES),
        keywords,
        condition: if random.random() { Condition::New } else { Condition::Used },
        price: price(random),
        quantity: random.random_range(1..100),
    };
    match profile {
        Profile::Benchmark => item,
        Profile::Demo => NewItem { name: "Sample, not for sale".into(), quantity: 0, ..item },
    }
}

fn price(random: &mut StdRng) -> Cents {
    Cents(random.random_range(100..100_000))
}

#[cfg(test)]
mod tests {
    use agora_clients::ClientOptions;
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn only_a_benchmarks_sellers_put_items_in_stock() {
        for (profile, stocks) in [(Profile::Demo, false), (Profile::Benchmark, true)] {
            let client = SellerClient::new(vec!["127.0.0.1:1".to_owned()], ClientOptions::default()).unwrap();
            client.set_token(Some("token".into()));
            let account = Account { client, username: Some("mina".into()) };
            let seller = Seller { account, profile, items: vec!["1-1".parse().unwrap()] };
            assert_eq!(seller.substitute(Function::UpdateUnits) == Function::UpdateUnits, stocks);
            assert_eq!(new_item(profile, &mut StdRng::seed_from_u64(0)).quantity > 0, stocks);
        }
    }
}
