//! A purchase that the shop has on record as paid. Each payment names it, so that a ledger that has lost its data refuses.

use std::time::Instant;

use agora_db_client::{CallError, Customer, Database};
use futures::FutureExt;
use parking_lot::Mutex;
use uuid::Uuid;

/// A cache of the witness.
#[derive(Default)]
pub struct Witness(Mutex<Option<String>>);

impl Witness {
    /// `None` if the shop has sold nothing yet, or its nodes predate the query.
    pub async fn get(
        &self,
        customer: &Database<Customer>,
        deadline: Instant,
    ) -> Result<Option<String>, CallError> {
        if let Some(cached) = self.0.lock().clone() {
            return Ok(Some(cached));
        }
        let purchase = customer.any_purchase(deadline).boxed().await?.unwrap_or_default();
        let witness = purchase.map(|id| Uuid::from_bytes(id).to_string());
        self.0.lock().clone_from(&witness);
        Ok(witness)
    }

    #[cfg(test)]
    pub fn set(&self, witness: &str) {
        *self.0.lock() = Some(witness.into());
    }

    /// For after a refusal: the shop may have been restored or replaced since.
    pub fn forget(&self) {
        *self.0.lock() = None;
    }
}
