//! A client that tests session expiry in long runs. A session must be valid after under five idle minutes,
//! and expired after five and a half.

use std::time::Duration;

use agora_clients::{Buyer, Seller};
use async_trait::async_trait;
use tokio_util::sync::CancellationToken;

use super::account::{Actor, User};

/// Just inside each bound. The checker allows for calls that faults delay.
pub(super) const IN_TIME: Duration = Duration::from_secs(295);
pub(super) const TOO_LATE: Duration = Duration::from_secs(331);

/// A user, and how long its session is left idle.
#[derive(Debug)]
pub(super) enum Idler {
    Buyer(User<Buyer>, Duration),
    Seller(User<Seller>, Duration),
}

#[async_trait]
impl Actor for Idler {
    async fn run(&mut self, stop: &CancellationToken) {
        let (Idler::Buyer(_, idle) | Idler::Seller(_, idle)) = *self;
        while stop.run_until_cancelled(tokio::time::sleep(idle)).await.is_some() {
            let is_served = match self {
                Idler::Buyer(user, _) => user.driver.session.is_some() && user.display_cart().await.is_ok(),
                Idler::Seller(user, _) => user.driver.session.is_some() && user.rating().await.is_ok(),
            };
            if !is_served || idle == TOO_LATE {
                match self {
                    Idler::Buyer(user, _) => user.log_in().await,
                    Idler::Seller(user, _) => user.log_in().await,
                };
            }
        }
    }
}
