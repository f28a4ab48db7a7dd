//! A buyer: searches, fills and saves a cart, buys, reads its history and gives feedback.

use agora_clients::{BuyerClient, Error, ItemId};
use rand::rngs::StdRng;

use super::call::BuyerCall;
use super::function::Function;
use super::shop::{Account, Shop};

#[derive(Debug)]
pub struct Buyer {
    pub account: Account<agora_clients::Buyer>,
    shop: Shop,
    /// Items known to be in the cart.
    cart: Vec<ItemId>,
    /// Items known to be in the saved cart, which each login restores.
    saved: Vec<ItemId>,
}

const REPRICINGS_MAX: usize = 5;

impl Buyer {
    pub fn new(shop: &Shop, first: usize) -> Result<Self, Error> {
        let client = BuyerClient::new(shop.buyer_servers.clone(), shop.profile.client_options(first))?;
        let (username, cart, saved) = Default::default();
        Ok(Buyer { account: Account { client, username }, shop: shop.clone(), cart, saved })
    }

    /// Replaces a call whose precondition does not hold.
    pub(crate) fn substitute(&self, wanted: Function) -> Function {
        match wanted {
            Function::CreateBuyer => wanted,
            _ if self.account.username.is_none() => Function::CreateBuyer,
            Function::LoginBuyer => wanted,
            _ if self.account.client.token().is_none() => Function::LoginBuyer,
            Function::RemoveCart | Function::MakePurchase if self.cart.is_empty() => Function::AddToCart,
            Function::MakePurchase if !self.shop.admit_purchase() => Function::ClearCart,
            wanted => wanted,
        }
    }

    pub async fn call(&mut self, function: Function, random: &mut StdRng) -> Result<(), Error> {
        let client = &self.account.client;
        match function {
            Function::CreateBuyer => _ = self.account.create("A buyer").await?,
            Function::LoginBuyer => {
                self.account.log_in().await?;
                self.cart.clone_from(&self.saved);
            }
            Function::LogoutBuyer => client.logout().await?,
            Function::RemoveCart => {
                if let Some(item) = self.cart.pop() {
                    client.remove_from_cart(item, None).await?;
                }
            }
            Function::SaveCart => {
                client.save_cart(None).await?;
                self.saved.clone_from(&self.cart);
            }
            Function::ClearCart => {
                client.clear_cart().await?;
                self.cart.clear();
                self.saved.clear();
            }
            _ => {
                let unknown = || Error::Configuration(format!("{} is not a buyer call", function.name()));
                let call = BuyerCall::draw(function, &self.shop, random).ok_or_else(unknown)?;
                let mut sent = call.send(client).await;
                // As a person would, look at the new price and pay again.
                for _ in 0..REPRICINGS_MAX {
                    if sent.as_ref().is_err_and(|error| error.code() == Some("price_changed")) {
                        client.cart().await?;
                        sent = call.send(client).await;
                    }
                }
                sent?;
                self.track_cart(&call);
            }
        }
        Ok(())
    }

    fn track_cart(&mut self, done: &BuyerCall) {
        match done {
            BuyerCall::AddToCart(item, _) if !self.cart.contains(item) => self.cart.push(*item),
            BuyerCall::Purchase => {
                self.cart.clear();
                // A purchase also empties the saved cart.
                self.saved.clear();
            }
            _ => {}
        }
    }
}
