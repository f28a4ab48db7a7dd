//! A closed-loop workload of buyers and sellers, through the client library.
//!
//! As in real use, most objects have one writer: a price its seller, a cart its buyer. Contention comes from
//! purchases of the same stock, from the buyer and the seller of an order, and from rivals, which share accounts.

mod account;
mod driver;
mod fulfillment;
mod idler;
mod market;
mod rivals;
mod saver;
mod seller;
mod shopper;
mod visitor;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agora_checker::history::Recorder;
use agora_checker::people::{People, Person};
use agora_clients::ClientOptions;
use agora_db_client::{Customer, Database};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use driver::Driver;
use idler::{Idler, Idles};
use market::Market;

/// The password of all test accounts.
pub const PASSWORD: &str = "chaos-password";

/// The workload's client mix and pace.
#[derive(Clone, Debug)]
pub struct Size {
    /// Sellers.
    pub sellers: u32,
    /// Buyers who make purchases.
    pub shoppers: u32,
    /// Buyers who fill and save their carts, and never buy.
    pub savers: u32,
    /// Clients that share accounts and make conflicting updates.
    pub rivals: u32,
    /// Whether to test session expiry.
    pub idlers: Idlers,
    /// The maximum think time between a client's calls.
    pub pause_max: Duration,
}

/// Whether sessions are left idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Idlers {
    /// No session is left idle.
    None,
    /// A few sessions are left idle for minutes.
    Some,
}

/// The workload's endpoints and seed.
#[derive(Clone, Debug)]
pub struct Place {
    /// The buyer frontends.
    pub buyer_servers: Vec<String>,
    /// The seller frontends.
    pub seller_servers: Vec<String>,
    /// The seed for the clients' random choices.
    pub seed: u64,
    /// A short tag that makes this run's usernames unique in the cluster.
    pub run: String,
}

/// A long deadline, because a call without a response gives the checkers nothing to check.
pub(crate) fn client_options() -> ClientOptions {
    ClientOptions { deadline: Duration::from_secs(30), ..ClientOptions::default() }
}

/// A workload whose accounts and initial items exist.
#[derive(Debug)]
pub struct Workload {
    sellers: Vec<seller::Seller>,
    shoppers: Vec<shopper::Shopper>,
    savers: Vec<saver::Saver>,
    rivals: rivals::Rivals,
    idlers: Vec<Idler>,
    visitors: Vec<visitor::Visitor>,
    give_up: CancellationToken,
}

impl Workload {
    /// Creates the accounts and the initial items.
    ///
    /// # Errors
    /// A setup call fails.
    pub async fn set_up(place: &Place, size: &Size, recorder: &Arc<Recorder>) -> anyhow::Result<Self> {
        Self::set_up_with_ca(place, size, recorder, None).await
    }

    /// Like [`Self::set_up`], with clients that trust `ca_cert`.
    pub(crate) async fn set_up_with_ca(
        place: &Place,
        size: &Size,
        recorder: &Arc<Recorder>,
        ca_cert: Option<PathBuf>,
    ) -> anyhow::Result<Self> {
        let market = Arc::new(Market::default());
        let mut numbers = 0..;
        let give_up = CancellationToken::new();
        let mut driver = || {
            let number = numbers.next().unwrap_or(u32::MAX);
            Driver::new(
                number,
                place.seed,
                Arc::clone(recorder),
                size.pause_max,
                give_up.clone(),
                ca_cert.clone(),
            )
        };
        let mut workload = Workload {
            sellers: Vec::new(),
            shoppers: Vec::new(),
            savers: Vec::new(),
            rivals: rivals::Rivals::default(),
            idlers: Vec::new(),
            visitors: Vec::new(),
            give_up: give_up.clone(),
        };
        // Consecutive numbers spread the sellers over the frontends.
        for selling in Vec::from_iter((0..size.sellers).map(|_| driver())) {
            workload
                .sellers
                .push(seller::Seller::set_up(selling, driver(), place, Arc::clone(&market)).await?);
        }
        for _ in 0..size.shoppers {
            workload.shoppers.push(shopper::Shopper::set_up(driver(), place, Arc::clone(&market)).await?);
        }
        for _ in 0..size.savers {
            workload.savers.push(saver::Saver::set_up(driver(), place, Arc::clone(&market)).await?);
        }
        workload.rivals = rivals::Rivals::set_up(size.rivals, &mut driver, place, &market).await?;
        if size.idlers == Idlers::Some {
            for idles in [Idles::Briefly, Idles::Long] {
                workload.idlers.push(Idler::buyer(driver(), place, idles).await?);
                workload.idlers.push(Idler::seller(driver(), place, idles).await?);
            }
        }
        workload.visitors.push(visitor::Visitor::set_up(driver(), place)?);
        Ok(workload)
    }

    /// Adds an operator, who disables and enables accounts in this database.
    #[must_use]
    pub fn with_operator(mut self, database: &Database<Customer>) -> Self {
        self.visitors.iter_mut().for_each(|visitor| visitor.operator = Some(database.clone()));
        self
    }

    /// Returns a token that abandons calls in flight. Writes are then recorded with an unknown outcome.
    #[must_use]
    pub fn give_up(&self) -> CancellationToken {
        self.give_up.clone()
    }

    /// The accounts whose final state is checked.
    #[must_use]
    pub fn people(&self) -> People {
        let shared = self.rivals.people();
        let sellers =
            self.sellers.iter().map(|seller| &seller.person).chain(shared.map(|(seller, _)| seller));
        let shoppers = self.shoppers.iter().map(|shopper| &shopper.person);
        let savers = self.savers.iter().map(|saver| &saver.person);
        let (selling, buying): (Vec<&Idler>, Vec<&Idler>) =
            self.idlers.iter().partition(|idler| idler.is_seller());
        let person = |idler: &'_ Idler| idler.person.clone();
        let buyers = shoppers.chain(savers).chain(shared.map(|(_, buyer)| buyer));
        People {
            sellers: sellers.cloned().chain(selling.into_iter().map(person)).collect(),
            buyers: buyers.cloned().chain(buying.into_iter().map(person)).collect(),
        }
    }

    /// Runs all clients until `stop`, and waits for their calls in flight.
    pub async fn run(self, stop: &CancellationToken) -> Self {
        let mut sellers = JoinSet::new();
        let mut shoppers = JoinSet::new();
        let mut savers = JoinSet::new();
        for mut seller in self.sellers {
            let stop = stop.clone();
            sellers.spawn(async move {
                seller.run(&stop).await;
                seller
            });
        }
        for mut shopper in self.shoppers {
            let stop = stop.clone();
            shoppers.spawn(async move {
                shopper.run(&stop).await;
                shopper
            });
        }
        for mut saver in self.savers {
            let stop = stop.clone();
            savers.spawn(async move {
                saver.run(&stop).await;
                saver
            });
        }
        let mut rivals = JoinSet::new();
        for mut rival in self.rivals.all {
            let stop = stop.clone();
            rivals.spawn(async move {
                rival.run(&stop).await;
                rival
            });
        }
        let mut idlers = JoinSet::new();
        for mut idler in self.idlers {
            let stop = stop.clone();
            idlers.spawn(async move {
                idler.run(&stop).await;
                idler
            });
        }
        let visitors: JoinSet<_> =
            self.visitors.into_iter().map(|visitor| visitor.run(stop.clone())).collect();
        Workload {
            visitors: visitors.join_all().await,
            give_up: self.give_up,
            idlers: idlers.join_all().await,
            rivals: rivals::Rivals { all: rivals.join_all().await },
            sellers: sellers.join_all().await,
            shoppers: shoppers.join_all().await,
            savers: savers.join_all().await,
        }
    }

    /// Makes final reads of the session carts and saved carts, which only the clients can see.
    pub async fn look_back(&mut self) {
        for saver in &mut self.savers {
            saver.look_back().await;
        }
        for rival in &mut self.rivals.all {
            rival.look_back().await;
        }
    }
}
