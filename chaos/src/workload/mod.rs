//! A closed-loop workload of buyers and sellers, through the client library.
//!
//! As in real use, most objects have one writer: a price its seller, a cart its buyer. Contention comes from
//! purchases of the same stock, from the buyer and the seller of an order, and from rivals, which share accounts.

mod account;
mod buyers;
mod calls;
mod driver;
mod follower;
mod fulfillment;
mod idler;
mod market;
mod rivals;
mod seller;
mod visitor;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agora_checker::history::Recorder;
use agora_checker::people::People;
use agora_db_client::{Customer, Database};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use account::{Actor, Setup};
use buyers::{Saver, Shopper};
use follower::Follower;
use idler::Idler;
use rivals::Rival;
use seller::Seller;
use visitor::Visitor;

pub(crate) use account::client_options;
pub use account::{PASSWORD, Place};

/// The most sellers whose feeds are followed during the faults, so that a large run gets little more load.
const FOLLOWERS_MAX: u32 = 4;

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

/// A workload whose accounts and initial items exist.
#[derive(Debug)]
pub struct Workload {
    actors: Vec<Box<dyn Actor>>,
    /// One for each seller's feed, who makes no call before the final reads.
    fresh_readers: Vec<Box<dyn Actor>>,
    visitor: Box<Visitor>,
    people: People,
    give_up: CancellationToken,
}

impl Workload {
    /// Creates the accounts and the initial items, with clients that trust `ca_cert`.
    ///
    /// # Errors
    /// A setup call fails.
    pub async fn set_up(
        place: &Place,
        size: &Size,
        recorder: &Arc<Recorder>,
        ca_cert: Option<PathBuf>,
    ) -> anyhow::Result<Self> {
        let (place, recorder, pause_max) = (place.clone(), Arc::clone(recorder), size.pause_max);
        let (give_up, market, people) = Default::default();
        let mut setup = Setup { place, ca_cert, recorder, pause_max, give_up, market, people, drivers: 0 };
        let (mut actors, mut sellers, mut rivals) = (Vec::<Box<dyn Actor>>::new(), Vec::new(), Vec::new());
        // Consecutive numbers spread the sellers over the frontends.
        for _ in 0..size.sellers {
            sellers.push(setup.sign_up().await?);
        }
        for user in sellers {
            actors.push(Box::new(Seller::set_up(user, setup.driver()).await?));
        }
        for _ in 0..size.shoppers {
            actors.push(Box::new(Shopper::new(setup.sign_up().await?)));
        }
        for _ in 0..size.savers {
            actors.push(Box::new(Saver(setup.sign_up().await?)));
        }
        for _ in 0..size.rivals {
            rivals.push(Rival::set_up(&mut setup, &rivals).await?);
        }
        actors.extend(rivals.into_iter().map(|rival| Box::new(rival) as Box<dyn Actor>));
        if size.idlers == Idlers::Some {
            for idle in [idler::IN_TIME, idler::TOO_LATE] {
                actors.push(Box::new(Idler::Buyer(setup.sign_up().await?, idle)));
                actors.push(Box::new(Idler::Seller(setup.sign_up().await?, idle)));
            }
        }
        let visitor = Box::new(Visitor::set_up(&mut setup)?);
        let mut fresh_readers = Vec::<Box<dyn Actor>>::new();
        // The sellers who sell have signed up first.
        for (index, seller) in (0..).zip(setup.people.sellers.clone()) {
            if index < size.sellers.min(FOLLOWERS_MAX) {
                let follower = Follower::new(setup.user(seller.clone())?, setup.give_up.clone());
                actors.push(Box::new(follower.set_up().await?));
            }
            fresh_readers.push(Box::new(Follower::new(setup.user(seller)?, setup.give_up.clone())));
        }
        Ok(Workload { actors, fresh_readers, visitor, people: setup.people, give_up: setup.give_up })
    }

    /// Adds an operator, who disables and enables accounts in this database.
    pub(crate) fn with_operator(mut self, database: Database<Customer>) -> Self {
        self.visitor.operator = Some(database);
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
        self.people.clone()
    }

    /// Runs all clients until `stop`, and waits for their calls in flight.
    pub async fn run(mut self, stop: &CancellationToken) -> Self {
        let mut tasks = JoinSet::new();
        for mut actor in self.actors {
            let stop = stop.clone();
            tasks.spawn(async move {
                actor.run(&stop).await;
                actor
            });
        }
        self.visitor.run(stop).await;
        Workload { actors: tasks.join_all().await, ..self }
    }

    /// Makes final reads of the session carts and saved carts, which only the clients can see, and of what
    /// is left in the feeds that they follow.
    ///
    /// Returns false at the first client that takes longer than `limit`. Each of the others would wait
    /// for minutes too.
    pub(crate) async fn look_back_within(&mut self, limit: Duration) -> bool {
        look_back(&mut self.actors, limit, &self.give_up).await
    }

    /// Reads each seller's whole feed with a new client. Returns false at the first that takes longer than `limit`.
    pub(crate) async fn read_feeds_within(&mut self, limit: Duration) -> bool {
        look_back(&mut self.fresh_readers, limit, &self.give_up).await
    }
}

async fn look_back(actors: &mut [Box<dyn Actor>], limit: Duration, give_up: &CancellationToken) -> bool {
    for actor in actors {
        let mut reading = actor.look_back();
        if tokio::time::timeout(limit, &mut reading).await.is_err() {
            give_up.cancel();
            // It still has to record its call in flight.
            reading.await;
            return false;
        }
    }
    true
}
