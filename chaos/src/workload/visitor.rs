//! A buyer who opens an account, changes its password and closes it, over and over.

use std::time::Duration;

use agora_checker::history::{Action, Answer};
use agora_clients::BuyerClient;
use agora_clients::model::NewAccount;
use tokio_util::sync::CancellationToken;

use super::driver::Driver;
use super::{PASSWORD, Place, account};

const CHANGED: &str = "changed-password";
/// A visit runs Argon2 ten times.
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Visitor {
    driver: Driver,
    client: BuyerClient,
    run: String,
    visits: u64,
}

impl Visitor {
    pub fn set_up(driver: Driver, place: &Place) -> anyhow::Result<Self> {
        Ok(Visitor {
            client: account::buyer_client(&driver, place)?,
            driver,
            run: place.run.clone(),
            visits: 0,
        })
    }

    pub async fn run(mut self, stop: CancellationToken) -> Self {
        while self.driver.rest(&stop).await {
            self.visits += 1;
            self.visit(&format!("visitor-{}-{}", self.run, self.visits), &stop).await;
            stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await;
        }
        self
    }

    async fn visit(&self, username: &str, stop: &CancellationToken) {
        use Action::{ChangePassword, CloseAccount, OpenAccount, TryPassword};
        let (old, new) = (|| PASSWORD.to_owned(), || CHANGED.to_owned());
        for (action, succeeds) in &[
            (OpenAccount(old()), true),
            (TryPassword(old()), true),
            (ChangePassword(new()), true),
            (TryPassword(old()), false),
            (TryPassword(new()), true),
            (CloseAccount, true),
            (TryPassword(new()), false),
        ] {
            account::turn_to_next(&self.client);
            let call = |key| async move {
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
            let done = self
                .driver
                .change(action.clone(), format!("account:{username}"), call, |()| Answer::Nothing)
                .await;
            if done.ok().is_some() != *succeeds || stop.is_cancelled() {
                return;
            }
        }
    }
}
