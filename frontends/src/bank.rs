//! The financial service, as this shop calls it.
//!
//! Each call names the shop and the ledger's generation, as the databases record them. So a ledger that has lost its
//! data, was bootstrapped from a stale cluster file or was replaced decides nothing.

use std::time::{Duration, Instant};

use agora_db_client::{ShopView, Store};
use agora_proto::Cents;
use agora_proto::shop::Wanted;
use futures::FutureExt;

use crate::payment::{Authorization, Payment, PaymentClient, PaymentError};

const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// Cheap to clone.
#[derive(Clone)]
pub struct Bank {
    client: PaymentClient,
    view: ShopView,
}

impl Bank {
    pub fn new(client: &PaymentClient, view: &ShopView) -> Self {
        Bank { client: client.wanting(Wanted::Shop(view.at_least(Store::Ledger))), view: view.clone() }
    }

    /// The bank of the shop as it is now. A saga takes it once, and so stays with that shop.
    pub fn current(&self) -> Self {
        Bank::new(&self.client, &self.view)
    }

    /// Sends nothing after the deadline.
    pub async fn authorize(
        &self,
        payment: &Payment<'_>,
        deadline: Instant,
    ) -> Result<Authorization, PaymentError> {
        if Instant::now() >= deadline {
            return Err(PaymentError::NotDone("the payment deadline has passed".into()));
        }
        self.client.authorize(payment).await
    }

    pub async fn void(&self, transaction_id: &str) -> Result<bool, PaymentError> {
        self.client.void(transaction_id).await
    }

    pub async fn refund(
        &self,
        transaction_id: &str,
        refund_id: &str,
        amount: Cents,
        deadline: Instant,
    ) -> Result<bool, PaymentError> {
        tokio::time::timeout_at(deadline.into(), self.client.refund(transaction_id, refund_id, amount))
            .await
            .unwrap_or_else(|_| Err(PaymentError::Unknown("no answer by the deadline".into())))
    }

    /// Whether the ledger says that it is not the shop's. It is asked only if it said so last time.
    pub async fn is_foreign(&self) -> bool {
        if self.client.was_foreign() {
            self.learn_members().boxed().await;
        }
        self.client.was_foreign()
    }

    /// Follows the service's membership changes, forever.
    pub async fn follow_members(self) {
        loop {
            self.learn_members().await;
            tokio::time::sleep(MEMBERS_INTERVAL).await;
        }
    }

    async fn learn_members(&self) {
        if let Err(error) = self.current().client.learn_members().await {
            tracing::debug!(%error, "can't list the financial service's members");
        }
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::common::Role;
    use agora_runtime::ClusterConfig;

    use super::*;
    use crate::app::App;

    #[tokio::test(start_paused = true)]
    async fn a_refund_stops_waiting_for_a_frozen_ledger_at_its_deadline() {
        let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = frozen.local_addr().unwrap();
        let file = ClusterConfig::standard("unused".into(), || (address.ip(), address.port()).into());
        let app = App::new(Role::Buyer, &file, &Default::default()).unwrap();
        let now = tokio::time::Instant::now().into_std();
        let error = app.payments.refund("t", "r", Cents(5), now).await.unwrap_err();
        assert!(matches!(&error, PaymentError::Unknown(why) if why.ends_with("the deadline")), "{error}");
    }
}
