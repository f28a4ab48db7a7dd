//! A buyer who opens an account, changes its password, is disabled and enabled, and closes it, over and over.

use std::time::{Duration, Instant};

use agora_checker::history::Action;
use agora_clients::model::NewAccount;
use agora_clients::{BuyerClient, Error, Failure};
use agora_db_client::{CallError, Customer, Database, set_disabled};
use agora_proto::common::Role;
use agora_proto::v1::customer::SetDisabled;
use futures::TryFutureExt;
use tokio_util::sync::CancellationToken;

use super::account::{PASSWORD, Setup, client_options, nothing, switch_frontend};
use super::driver::Driver;

const CHANGED: &str = "changed-password";
/// A visit runs Argon2 a dozen times.
const PAUSE: Duration = Duration::from_secs(2);

pub(super) struct Visitor {
    pub operator: Option<Database<Customer>>,
    driver: Driver,
    client: BuyerClient,
    run: String,
    visits: u64,
}

impl std::fmt::Debug for Visitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Visitor").field("driver", &self.driver).finish_non_exhaustive()
    }
}

impl Visitor {
    pub fn set_up(setup: &mut Setup) -> anyhow::Result<Self> {
        let (driver, run) = (setup.driver(), setup.place.run.clone());
        Ok(Visitor { client: setup.client(&driver)?, driver, run, operator: None, visits: 0 })
    }

    pub async fn run(&mut self, stop: &CancellationToken) {
        while self.driver.think(stop).await {
            self.visits += 1;
            self.visit(&format!("visitor-{}-{}", self.run, self.visits), stop).await;
            stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await;
        }
    }

    async fn visit(&self, username: &str, stop: &CancellationToken) {
        use Action::{ChangePassword, CloseAccount, DisableAccount, EnableAccount, OpenAccount, TryPassword};
        let (old, new) = (|| PASSWORD.to_owned(), || CHANGED.to_owned());
        let opening = [
            (OpenAccount(old()), true),
            (TryPassword(old()), true),
            (ChangePassword(new()), true),
            (TryPassword(old()), false),
            (TryPassword(new()), true),
        ];
        let suspension = [
            (DisableAccount, true),
            (TryPassword(new()), false),
            (EnableAccount(new()), true),
            (TryPassword(new()), true),
        ];
        let suspension = if self.operator.is_some() { &suspension[..] } else { &[] };
        let closing = [(CloseAccount, true), (TryPassword(new()), false)];
        for (action, succeeds) in &[&opening, suspension, &closing].concat() {
            switch_frontend(&self.client);
            let call = |key: String| async move {
                if let (DisableAccount | EnableAccount(_), Some(database)) = (action, &self.operator) {
                    let disabled = *action == DisableAccount;
                    let change =
                        SetDisabled { role: Role::Buyer.into(), username: username.into(), disabled };
                    return operate(database, change, key).await;
                }
                let client = self.client.with_key(key);
                match action {
                    OpenAccount(password) => {
                        client.create_account(&NewAccount::new(username, password, username)).await.map(drop)
                    }
                    TryPassword(password) => client.login(username, password).await.map(drop),
                    ChangePassword(password) => client.change_password(PASSWORD, password).await,
                    _ => client.close_account(CHANGED).await,
                }
            };
            let call = |key| call(key).map_ok(nothing);
            let done = self.driver.write(action.clone(), format!("account:{username}"), call).await;
            if done.is_ok() != *succeeds || stop.is_cancelled() {
                return;
            }
        }
    }
}

/// The operator's call, with its outcome in the client library's terms, which the driver records.
async fn operate(database: &Database<Customer>, change: SetDisabled, key: String) -> Result<(), Error> {
    let began = Instant::now();
    let outcome = set_disabled(database, change, key.as_bytes(), began + client_options().deadline).await;
    let failure =
        |reason| Failure { reason, code: None, attempts: 1, elapsed: began.elapsed(), key: Some(key) };
    match outcome {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(refusal)) => {
            let code = refusal.code().text();
            Err(Error::Refused { status: 409, code, detail: refusal.detail, field: None, repeated: None })
        }
        Err(CallError::OutcomeUnknown(reason)) => Err(Error::OutcomeUnknown(failure(reason))),
        Err(error) => Err(Error::Unavailable(failure(error.to_string()))),
    }
}
