//! Clients that share a seller and a buyer account, to test linearizability under contention. They update one
//! cart, one saved cart, and the prices and stock of a few items that are never bought.

use agora_clients::model::{Condition, ItemDetails, NewItem};
use agora_clients::{Buyer, Cents, ItemId, Seller};
use agora_workload::shoppers::BuyerCall;
use anyhow::{Result, ensure};
use async_trait::async_trait;
use rand::Rng;
use rand::seq::IndexedRandom;
use tokio_util::sync::CancellationToken;

use super::account::{Actor, Setup, User};

/// Few items, so that calls conflict.
const ITEMS: usize = 3;
/// Buyers never search it.
const CATEGORY: u32 = 901;
/// This many rivals share the first one's buyer session.
const SHARING: usize = 2;

#[derive(Debug)]
pub(super) struct Rival {
    seller: User<Seller>,
    buyer: User<Buyer>,
    /// Whether no other rival uses its buyer session.
    has_own_session: bool,
    items: Vec<ItemId>,
}

impl Rival {
    /// The first rival creates the accounts and the items, and the others join it.
    pub async fn set_up(setup: &mut Setup, earlier: &[Rival]) -> Result<Self> {
        let has_own_session = earlier.len() >= SHARING;
        let Some(first) = earlier.first() else {
            let (seller, buyer) = (setup.sign_up().await?, setup.sign_up().await?);
            return Ok(Rival { items: register_items(&seller).await?, seller, buyer, has_own_session });
        };
        let mut seller = setup.user(first.seller.person.clone())?;
        let mut buyer = setup.user(first.buyer.person.clone())?;
        ensure!(seller.log_in().await, "{} can't log in again", seller.person.username);
        if has_own_session {
            ensure!(buyer.log_in().await, "{} can't log in again", buyer.person.username);
        } else {
            buyer.client.set_token(first.buyer.client.token());
            buyer.driver.session = first.buyer.driver.session;
        }
        Ok(Rival { seller, buyer, has_own_session, items: first.items.clone() })
    }
}

async fn register_items(seller: &User<Seller>) -> Result<Vec<ItemId>> {
    seller.market.join(seller.person.user_id);
    let mut items = Vec::new();
    for n in 0..ITEMS {
        let item = NewItem {
            name: format!("shelf {n}"),
            category: CATEGORY,
            keywords: Vec::new(),
            condition: Condition::New,
            price: Cents(100),
            quantity: 50,
        };
        items.extend(seller.register(&item, &ItemDetails::default()).await);
    }
    ensure!(items.len() == ITEMS, "{} can't put items on sale", seller.person.username);
    Ok(items)
}

#[async_trait]
impl Actor for Rival {
    async fn run(&mut self, stop: &CancellationToken) {
        let Rival { seller, buyer, has_own_session, items } = self;
        while buyer.next_turn(stop).await {
            let rng = &mut buyer.driver.rng;
            let item = items.choose(rng).copied().unwrap_or_default();
            match rng.random_range(0..100) {
                0..6 => {
                    seller.change_price(item, Cents(rng.random_range(1..=10_000))).await;
                    // A replica lags by less than a think time, so a stale read shows best right after a write.
                    buyer.call(&BuyerCall::Item(item)).await
                }
                6..12 => seller.change_price(item, Cents(rng.random_range(1..=10_000))).await,
                12..28 => seller.change_units(item, *[-7, -3, -1, 1, 2, 5].choose(rng).unwrap_or(&1)).await,
                28..45 => buyer.call(&BuyerCall::Item(item)).await,
                45..50 => seller.list().await,
                50..66 => buyer.add_to_cart(1).await,
                66..76 => buyer.remove_from_cart(1).await,
                76..86 => buyer.display_cart().await,
                86..90 => buyer.save_cart(None).await,
                90..94 => buyer.save_cart(Some(buyer.seen.saved_version)).await,
                94..96 => buyer.clear_cart().await,
                _ if *has_own_session => {
                    // The new session's cart is a copy of the saved cart.
                    buyer.log_out().await;
                    buyer.log_in().await;
                    buyer.display_cart().await
                }
                _ => buyer.display_cart().await,
            };
        }
    }

    async fn look_back(&mut self) {
        self.seller.list().await;
        self.buyer.display_cart().await;
    }
}
