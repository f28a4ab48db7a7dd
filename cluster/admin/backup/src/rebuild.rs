//! Rebuilds a ledger's lost charges from the purchases. It only adds, so it can be repeated, and can run under load.

use std::time::{Duration, Instant};

use agora_db_client::{Commands, Database, Schema};
use agora_group::catch_history_failure;
use agora_ledger::call::{self, IMPORTED_MAX};
use agora_proto::common::Refusal;
use agora_proto::customer::{Purchase, PurchaseState};
use agora_proto::ledger::response::Body;
use agora_proto::ledger::{Charge, Command, Query, Response};
use agora_proto::product::ReservationState;
use anyhow::bail;
use tokio::runtime::Handle;

use crate::books::Books;

const IMPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// The ledger's group, for a [`Database`] client with the admin certificate.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum LedgerSchema {}

impl Schema for LedgerSchema {
    const DATABASE: &'static str = "financial";
    const COMMANDS: Commands = Commands::ToTheLeader;
    type Command = Command;
    type Query = Query;
    type Response = Response;

    fn refusal(response: &Response) -> Option<&Refusal> {
        if let Some(Body::Refusal(refusal)) = &response.body { Some(refusal) } else { None }
    }
}

/// How many of the paid purchases fall into each case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rebuilt {
    /// The ledger lacked the charge.
    pub added: u64,
    /// It had the charge.
    pub known: u64,
    /// It has another outcome for the transaction, which stays.
    pub conflicting: u64,
}

impl Books {
    /// Adds the charge of each paid purchase to the running ledger. Blocks.
    ///
    /// # Errors
    /// The ledger is unavailable, or the temporary files are unreadable. What was added stays.
    pub fn rebuild_ledger(
        &self,
        ledger: &Database<LedgerSchema>,
        runtime: &Handle,
    ) -> anyhow::Result<Rebuilt> {
        catch_history_failure(|| {
            let mut charges = self.purchases.scan().filter_map(|(id, purchase)| self.charge_of(id, purchase));
            let mut rebuilt = Rebuilt::default();
            loop {
                let batch: Vec<Charge> = charges.by_ref().take(IMPORTED_MAX).collect();
                let (count, deadline) = (batch.len() as u64, Instant::now() + IMPORT_TIMEOUT);
                if count == 0 {
                    return Ok(rebuilt);
                }
                let (added, conflicting) =
                    match runtime.block_on(ledger.execute(&call::import(batch), deadline))?.body {
                        Some(Body::Imported(imported)) => {
                            (u64::from(imported.added), u64::from(imported.conflicting))
                        }
                        Some(Body::Refusal(refusal)) => bail!(refusal),
                        _ => bail!("an unexpected response from the ledger"),
                    };
                rebuilt.added += added;
                rebuilt.conflicting += conflicting;
                rebuilt.known += count.saturating_sub(added + conflicting);
            }
        })?
    }

    /// A purchase is paid for good once its reservation is committed.
    fn charge_of(&self, id: String, purchase: Purchase) -> Option<Charge> {
        let (cents, authorization_id) = match purchase.state() {
            PurchaseState::Completed => (purchase.total_cents, purchase.authorization_id),
            PurchaseState::Started => {
                let sold =
                    self.reservations.get(&id).filter(|it| it.state() == ReservationState::Committed)?;
                (sold.total_cents, sold.authorization_id)
            }
            PurchaseState::Aborted | PurchaseState::Unspecified => return None,
        };
        Some(call::charge(id, cents, authorization_id)).filter(|charge| !charge.authorization_id.is_empty())
    }
}
