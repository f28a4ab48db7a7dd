//! The financial service, as this shop calls it.
//!
//! Each call names a *witness*, a purchase that the shop has on record as paid. So a ledger that has lost its data, or
//! was bootstrapped from a stale cluster file, decides nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_db_client::Database;
use agora_db_client::internal::{Customer, any_purchase};
use agora_proto::Cents;
use futures::FutureExt;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::payment::{Authorization, Payment, PaymentClient, PaymentError};

const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// Cheap to clone.
#[derive(Clone)]
pub struct Bank {
    client: PaymentClient,
    customer: Database<Customer>,
    witness: Arc<Mutex<Option<String>>>,
}

impl Bank {
    pub fn new(client: PaymentClient, customer: &Database<Customer>) -> Self {
        Bank { client, customer: customer.patient(), witness: Arc::default() }
    }

    /// Sends nothing after the deadline.
    pub async fn authorize(
        &self,
        payment: &Payment<'_>,
        deadline: Instant,
    ) -> Result<Authorization, PaymentError> {
        let client = self.client(deadline).await?;
        if Instant::now() >= deadline {
            return Err(PaymentError::NotDone("the payment deadline has passed".into()));
        }
        client.authorize(payment).await.inspect_err(|error| self.reconsider_witness(error))
    }

    pub async fn void(&self, transaction_id: &str, deadline: Instant) -> Result<bool, PaymentError> {
        self.client(deadline)
            .await?
            .void(transaction_id)
            .await
            .inspect_err(|error| self.reconsider_witness(error))
    }

    pub async fn refund(
        &self,
        transaction_id: &str,
        refund_id: &str,
        amount: Cents,
        deadline: Instant,
    ) -> Result<bool, PaymentError> {
        let client = self.client(deadline).await?;
        tokio::time::timeout_at(deadline.into(), client.refund(transaction_id, refund_id, amount))
            .await
            .unwrap_or_else(|_| Err(PaymentError::Unknown("no answer by the deadline".into())))
            .inspect_err(|error| self.reconsider_witness(error))
    }

    /// Follows the service's membership changes, forever.
    pub async fn follow_members(self) {
        loop {
            let learn = async { self.client(Instant::now() + MEMBERS_INTERVAL).await?.learn_members().await };
            if let Err(error) = learn.await {
                tracing::debug!(%error, "can't list the financial service's members");
                self.reconsider_witness(&error);
            }
            tokio::time::sleep(MEMBERS_INTERVAL).await;
        }
    }

    /// It has no witness if the shop has sold nothing yet, or its nodes predate the query.
    async fn client(&self, deadline: Instant) -> Result<PaymentClient, PaymentError> {
        let mut witness = self.witness.lock().clone();
        if witness.is_none() {
            let purchase = any_purchase(&self.customer, deadline).boxed().await;
            let purchase = purchase.map_err(|error| PaymentError::NotDone(format!("no witness: {error}")))?;
            witness = purchase.unwrap_or_default().map(|id| Uuid::from_bytes(id).to_string());
            self.witness.lock().clone_from(&witness);
        }
        Ok(self.client.with_witness(witness))
    }

    /// The ledger may have refused it because the shop was replaced since.
    fn reconsider_witness(&self, error: &PaymentError) {
        if matches!(error, PaymentError::NotDone(_)) {
            *self.witness.lock() = None;
        }
    }

    #[cfg(test)]
    pub fn set_witness(&self, witness: &str) {
        *self.witness.lock() = Some(witness.into());
    }
}

#[cfg(test)]
mod tests {
    use agora_process::internal::ClusterConfig;
    use agora_proto::common::Role;

    use super::*;
    use crate::app::App;

    #[tokio::test]
    async fn a_refund_stops_waiting_for_a_frozen_ledger_at_its_deadline() {
        let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = frozen.local_addr().unwrap();
        let file = ClusterConfig::standard("unused".into(), || (address.ip(), address.port()).into());
        let app = App::new(Role::Buyer, &file, None).unwrap();
        app.payments.set_witness("paid");
        let error = app.payments.refund("t", "r", Cents(5), Instant::now()).await.unwrap_err();
        assert!(matches!(&error, PaymentError::Unknown(why) if why.ends_with("the deadline")), "{error}");
    }
}
