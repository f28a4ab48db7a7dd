//! The operator's commands on accounts, which no frontend offers.

use std::time::Instant;

use agora_proto::common::{Idempotency, Refusal};
use agora_proto::customer::{Account, Command, SetDisabled, command, response};
use prost::Message;

use crate::{CallError, Customer, Database};

impl Database<Customer> {
    /// Disables an account, which ends its sessions, or enables it. Returns the account, or the refusal.
    ///
    /// # Errors
    /// Those of [`Database::execute`]. Retry an unknown outcome with the same idempotency key.
    pub async fn set_disabled(
        &self,
        change: SetDisabled,
        key: &[u8],
        deadline: Instant,
    ) -> Result<Result<Account, Refusal>, CallError> {
        let command = Command {
            idempotency: Some(Idempotency::new("operator", key, &[&change.encode_to_vec()])),
            body: Some(command::Body::SetDisabled(change)),
            ..Command::default()
        };
        match self.execute(&command, deadline).await?.body {
            Some(response::Body::Account(account)) => Ok(Ok(account)),
            Some(response::Body::Refusal(refusal)) => Ok(Err(refusal)),
            _ => Err(CallError::OutcomeUnknown("unexpected response from the customer database".into())),
        }
    }
}
