//! Rebuilds a ledger's lost records from the purchases. Their outcomes are final, so it can be repeated, and can run under load.

use std::time::{Duration, Instant};

use agora_db_client::{Database, Ledger};
use agora_group::catch_history_failure;
use agora_ledger::requests::{self, IMPORTED_MAX};
use agora_proto::ledger::response::Body;
use agora_proto::ledger::{Charge, Command};
use agora_proto::v1::customer::{Purchase, PurchaseState, RefundStep};
use agora_proto::v1::product::ReservationState;
use anyhow::bail;
use tokio::runtime::Handle;

use crate::books::{Books, refund_terms};

const TIMEOUT: Duration = Duration::from_secs(30);

/// How many purchases fall into each case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rebuilt {
    /// The ledger lacked the charge.
    pub added: u64,
    /// It had the charge.
    pub known: u64,
    /// It has another outcome for the transaction, which stays.
    pub conflicting: u64,
    /// The purchase was aborted, and the ledger still had its charge.
    pub voided: u64,
    /// Refunds that the ledger lacked.
    pub refunds: u64,
}

impl Books {
    /// Adds the charge of each paid purchase to the running ledger, voids that of each aborted one, and then adds the
    /// refunds. Blocks.
    /// # Errors
    /// The ledger is unavailable, or the temporary files are unreadable. What was done stays.
    pub fn rebuild(&self, ledger: &Database<Ledger>, runtime: &Handle) -> anyhow::Result<Rebuilt> {
        let execute = |command: Command| match runtime
            .block_on(ledger.execute(&command, Instant::now() + TIMEOUT))?
            .body
        {
            Some(Body::Refusal(refusal) | Body::UnknownCall(refusal)) => bail!(refusal),
            body => Ok(body),
        };
        catch_history_failure(|| {
            let mut rebuilt = Rebuilt::default();
            // A survivor may have missed the void.
            let is_aborted =
                |id: &String| self.purchases.get(id).is_some_and(|it| it.state() == PurchaseState::Aborted);
            for id in self.charges.scan().map(|(id, _)| id).filter(is_aborted) {
                execute(requests::void(id))?;
                rebuilt.voided += 1;
            }
            let mut charges = self.paid().peekable();
            while charges.peek().is_some() {
                let batch: Vec<Charge> = charges.by_ref().take(IMPORTED_MAX).collect();
                let count = batch.len() as u64;
                let Some(Body::Imported(imported)) = execute(requests::import(batch))? else {
                    bail!("an unexpected response from the ledger");
                };
                let (added, conflicting) = (u64::from(imported.added), u64::from(imported.conflicting));
                rebuilt.added += added;
                rebuilt.conflicting += conflicting;
                rebuilt.known += count.saturating_sub(added + conflicting);
            }
            // The others are paid by their sagas, after their returns.
            let returned = self.refunds.scan().filter(|(_, it)| it.pending() != RefundStep::Return);
            for (id, refund) in returned.filter(|(id, _)| self.repayments.get(id).is_none()) {
                let (transaction_id, cents) = refund_terms(&id, &refund);
                match execute(requests::import_refund(transaction_id, id, cents))? {
                    Some(Body::Refunded(true)) => rebuilt.refunds += 1,
                    _ => rebuilt.conflicting += 1,
                }
            }
            Ok(rebuilt)
        })?
    }

    /// The charges of the paid purchases.
    fn paid(&self) -> impl Iterator<Item = Charge> {
        self.purchases.scan().filter_map(|(id, purchase)| self.charge_of(id, purchase))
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
        Some(requests::charge(id, cents, authorization_id))
            .filter(|charge| !charge.authorization_id.is_empty())
    }
}
