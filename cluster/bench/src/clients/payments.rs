//! Clients that pay over SOAP, and fail over as a frontend does.

use agora_frontends::payment::{Card, Payment, PaymentClient, PaymentError, PaymentTimeouts};
use agora_proto::Cents;
use agora_runtime::{ClusterConfig, Role};
use anyhow::Result;
use async_trait::async_trait;
use uuid::Uuid;

use crate::runner::driver::{Client, Failure};

struct Payer {
    client: PaymentClient,
    card: Card,
}

/// Each client has its own connections.
pub fn prepare(config: &ClusterConfig, clients: usize) -> Result<Vec<Box<dyn Client>>> {
    let dialer = config.dialer(Role::Financial)?;
    let payer = |_| {
        let [name, number, expiry, security_code] =
            ["Ada", "4111111111111111", "12/2099", "737"].map(Into::into);
        let client = PaymentClient::for_cluster(config, PaymentTimeouts::default(), &dialer)?;
        Ok(Box::new(Payer { client, card: Card { name, number, expiry, security_code } }) as Box<dyn Client>)
    };
    (0..clients).map(payer).collect()
}

#[async_trait]
impl Client for Payer {
    async fn call(&mut self) -> Result<(), Failure> {
        let payment =
            Payment { transaction_id: &Uuid::new_v4().to_string(), card: &self.card, amount: Cents(100) };
        self.client.authorize(&payment).await.map(drop).map_err(|error| match error {
            PaymentError::NotDone(_) => Failure::new("unavailable"),
            PaymentError::Refused(_) => Failure::new("refused"),
            PaymentError::Unknown(_) => Failure::new("outcome unknown"),
        })
    }
}
