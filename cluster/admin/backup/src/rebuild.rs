//! Rebuilds a ledger's lost records from the purchases. Their outcomes are final, so it can be repeated, and can run under load.

use std::time::{Duration, Instant};

use agora_db_client::Database;
use agora_db_client::internal::Ledger;
use agora_group::catch_history_failure;
use agora_ledger::call::{self, IMPORTED_MAX};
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
#[non_exhaustive]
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
    /// The charge of the purchase `witness` goes last, for callers that take it as proof of a complete ledger.
    ///
    /// # Errors
    /// The ledger is unavailable, or the temporary files are unreadable. What was done stays.
    #[doc(hidden)]
    pub fn rebuild(
        &self,
        ledger: &Database<Ledger>,
        witness: Option<&str>,
        runtime: &Handle,
    ) -> anyhow::Result<Rebuilt> {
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
                execute(call::void(id))?;
                rebuilt.voided += 1;
            }
            let mut charges = self.paid(witness).peekable();
            while charges.peek().is_some() {
                let batch: Vec<Charge> = charges.by_ref().take(IMPORTED_MAX).collect();
                let count = batch.len() as u64;
                let Some(Body::Imported(imported)) = execute(call::import(batch))? else {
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
                match execute(call::import_refund(transaction_id, id, cents))? {
                    Some(Body::Refunded(true)) => rebuilt.refunds += 1,
                    _ => rebuilt.conflicting += 1,
                }
            }
            Ok(rebuilt)
        })?
    }

    /// The charges of the paid purchases, with the witness's last.
    pub(crate) fn paid(&self, witness: Option<&str>) -> impl Iterator<Item = Charge> {
        let last = witness.map(str::to_owned).and_then(|id| self.purchases.get(&id).map(|it| (id, it)));
        let others = self.purchases.scan().filter(move |(id, _)| Some(id.as_str()) != witness);
        others.chain(last).filter_map(|(id, purchase)| self.charge_of(id, purchase))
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
