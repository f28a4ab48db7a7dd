//! Clients, their accounts and their sessions, for both roles.

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agora_checker::history::{Action, Answer, CartSeen, Recorder};
use agora_checker::people::{People, Person};
use agora_clients::model::NewAccount;
use agora_clients::{Buyer, Client, ClientOptions, Role, Seller, Start};
use anyhow::{Result, bail, ensure};
use async_trait::async_trait;
use tokio_util::sync::CancellationToken;

use super::driver::{Attempt, Done, Driver};
use super::market::Market;

/// The password of all test accounts.
pub const PASSWORD: &str = "chaos-password";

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

/// A simulated person, who runs in a task of their own.
#[async_trait]
pub(super) trait Actor: Debug + Send + Sync {
    /// Makes calls until `stop`, and finishes the one in flight.
    async fn run(&mut self, stop: &CancellationToken);

    /// Makes the final reads of what only this client can see.
    async fn look_back(&mut self) {}
}

/// How a role appears in the history.
pub(super) trait Party: Role {
    const NAME: &str;
    const CREATE: Action;
    const LOGIN: Action;
    const LOGOUT: Action;
    /// What a user remembers of the responses.
    type Seen: Debug + Default;

    /// Picks this role's value.
    fn pick<T>(buyer: T, seller: T) -> T;
}

impl Party for Buyer {
    const NAME: &str = "buyer";
    const CREATE: Action = Action::CreateBuyer;
    const LOGIN: Action = Action::LoginBuyer;
    const LOGOUT: Action = Action::LogoutBuyer;
    type Seen = CartSeen;

    fn pick<T>(buyer: T, _: T) -> T {
        buyer
    }
}

impl Party for Seller {
    const NAME: &str = "seller";
    const CREATE: Action = Action::CreateSeller;
    const LOGIN: Action = Action::LoginSeller;
    const LOGOUT: Action = Action::LogoutSeller;
    type Seen = ();

    fn pick<T>(_: T, seller: T) -> T {
        seller
    }
}

/// Creates the clients and accounts of a run.
pub(super) struct Setup {
    pub place: Place,
    /// The cluster's CA, if TLS is on.
    pub ca_cert: Option<PathBuf>,
    pub recorder: Arc<Recorder>,
    pub pause_max: Duration,
    pub give_up: CancellationToken,
    pub market: Arc<Market>,
    /// The accounts and the number of drivers so far.
    pub people: People,
    pub drivers: u32,
}

impl Setup {
    pub fn driver(&mut self) -> Driver {
        self.drivers += 1;
        let (recorder, give_up) = (Arc::clone(&self.recorder), self.give_up.clone());
        Driver::new(self.drivers - 1, self.place.seed, recorder, self.pause_max, give_up)
    }

    pub fn client<R: Party>(&self, driver: &Driver) -> Result<Client<R>> {
        let servers = R::pick(&self.place.buyer_servers, &self.place.seller_servers);
        let options = ClientOptions { start: Start::At(driver.client as usize), ..client_options() };
        Ok(Client::with_ca_cert(servers.clone(), options, self.ca_cert.as_deref())?)
    }

    /// A further client of an account. It is logged out.
    pub fn user<R: Party>(&mut self, person: Person) -> Result<User<R>> {
        let (driver, market) = (self.driver(), Arc::clone(&self.market));
        Ok(User { person, client: self.client(&driver)?, driver, market, seen: R::Seen::default() })
    }

    /// Creates an account, and logs in.
    pub async fn sign_up<R: Party>(&mut self) -> Result<User<R>> {
        let username = format!("{}-{}-{}", R::NAME, self.place.run, self.drivers);
        let account = &NewAccount::new(&username, PASSWORD, "Chaos Client");
        let mut user =
            self.user::<R>(Person { client: self.drivers, user_id: 0, username: username.clone() })?;
        let created = user.write(R::CREATE, format!("{}:{username}", R::NAME), |client| async move {
            Ok(Answer::User { user_id: client.create_account(account).await? })
        });
        let Done::Ok(Answer::User { user_id }) = created.await else {
            bail!("{username} can't get an account")
        };
        user.person.user_id = user_id;
        ensure!(user.log_in().await, "{username} can't log in");
        R::pick(&mut self.people.buyers, &mut self.people.sellers).push(user.person.clone());
        Ok(user)
    }
}

/// One client of an account, whose calls are recorded.
#[derive(Debug)]
pub(super) struct User<R: Party> {
    pub person: Person,
    pub driver: Driver,
    pub client: Client<R>,
    pub market: Arc<Market>,
    pub seen: R::Seen,
}

impl<R: Party> User<R> {
    /// The history's key for a buyer's cart, or for a seller's items and rating.
    pub fn key(&self) -> String {
        format!("{}:{}", R::pick("cart", "seller"), self.person.user_id)
    }

    /// A buyer's login restores the saved cart, so it is an operation on the cart.
    fn session_key(&self) -> String {
        R::pick(self.key(), format!("seller:{}", self.person.username))
    }

    /// [`Driver::write`] with a client that has the idempotency key.
    pub async fn write<F: Attempt>(
        &self,
        action: Action,
        key: String,
        call: impl Fn(Client<R>) -> F,
    ) -> Done {
        self.driver.write(action, key, |key| call(self.client.with_key(key))).await
    }

    /// Thinks, and replaces a lost session. Returns false if the client should stop.
    pub(crate) async fn next_turn(&mut self, stop: &CancellationToken) -> bool {
        while self.driver.think(stop).await {
            if self.driver.session.is_some() {
                return true;
            }
            self.log_in().await;
        }
        false
    }

    /// Opens a new session. On failure, returns false and leaves the client logged out: further calls in the old
    /// session would be recorded without it.
    pub async fn log_in(&mut self) -> bool {
        let (client, username, key) = (&self.client, &self.person.username, self.session_key());
        client.set_token(None);
        let call = |key| async move {
            Ok(Answer::User { user_id: client.with_key(key).login(username, PASSWORD).await?.user_id })
        };
        self.driver.login(R::LOGIN, key, call).await
    }

    pub async fn log_out(&self) -> bool {
        let call = |client: Client<R>| async move { client.logout().await.map(nothing) };
        self.write(R::LOGOUT, self.session_key(), call).await.is_ok()
    }

    /// Logs out at another frontend. If that succeeds, the next call takes the old token to the previous frontend,
    /// which must reject it too.
    pub(crate) async fn log_out_elsewhere(&self) -> bool {
        let (token, previous) = (self.client.token(), switch_frontend(&self.client));
        let is_done = self.log_out().await;
        if is_done {
            self.client.set_token(token);
            self.client.begin_at(&previous);
        }
        is_done
    }
}

/// The answer for a response that no checker reads.
pub(super) fn nothing<T>(_: T) -> Answer {
    Answer::Nothing
}

/// Switches the client to the next frontend, and returns the previous one.
pub(super) fn switch_frontend<R: Role>(client: &Client<R>) -> String {
    let previous = client.server().to_owned();
    let mut round = client.servers().chain(client.servers()).skip_while(|server| *server != previous);
    if let Some(next) = round.nth(1) {
        client.begin_at(next);
    }
    previous
}
