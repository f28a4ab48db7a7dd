//! The refund saga, which follows the cancellation or refund of a line.
//!
//! ```text
//! change the status ── return ── record ── repay ── record
//! ```
//!
//! The change of status in the customer database is the commit point, and nothing is ever compensated. Every later
//! step is idempotent by purchase and item, so a retry and a [finisher](super::finisher) may run them concurrently.
//!
//! The return goes to the product database even if no units do. A backup's cut only validates that database, and
//! could otherwise hold a repayment for a line that it shows as paid.

use std::time::Instant;

use agora_proto::Cents;
use agora_proto::v1::customer::{self, AdvanceRefund, PurchaseLine, Refund, RefundStep};
use agora_proto::v1::product::{self, ReturnLine};
use agora_runtime::crash;
use bytes::Bytes;

use crate::app::App;
use crate::bank::Bank;
use crate::databases::{Databases, Failure};
use crate::payment::PaymentError;
use crate::purchase::steps::{Backoff, SettleError, id_text, uuid};
use crate::votes::keep_if_bought;

/// The steps of one refund.
#[derive(Clone)]
pub struct RefundSteps {
    bank: Bank,
    /// Waits out overload, because the refund is already promised.
    databases: Databases,
    purchase_id: Bytes,
    line: PurchaseLine,
    restock: bool,
    /// The buyer, if their vote on the item may depend on this line.
    voter: Option<u64>,
}

impl RefundSteps {
    pub fn new(app: &App, refund: Refund) -> Self {
        let Refund { purchase_id, line, restock, cancelled_by, .. } = refund;
        let voter = cancelled_by.filter(|_| app.shop.feedback_needs_purchase);
        let (databases, line) = (app.databases.patient(), line.unwrap_or_default());
        RefundSteps { bank: app.payments.current(), databases, purchase_id, line, restock, voter }
    }

    /// The refund's id in the ledger.
    pub(crate) fn id_text(&self) -> String {
        agora_ledger::requests::refund_id(&id_text(&self.purchase_id), self.line.item.unwrap_or_default())
    }

    /// Records the return, which puts the units back on sale if they are to be restocked.
    pub async fn return_line(&self, deadline: Instant) -> Result<(), Failure> {
        let line = ReturnLine {
            purchase_id: self.purchase_id.clone(),
            item: self.line.item,
            seller_id: self.line.seller_id,
            restocked: if self.restock { self.line.quantity } else { 0 },
        };
        self.databases.change_product(deadline, None, product::command::Body::ReturnLine(line)).await?;
        if let Some((buyer, item)) = self.voter.zip(self.line.item) {
            keep_if_bought(&self.databases, deadline, buyer, item).await?;
        }
        self.crash_point("returned").await;
        self.record(RefundStep::Return, deadline).await?;
        self.crash_point("return-recorded").await;
        Ok(())
    }

    /// Pays the money back. A failure is logged, and left to a finisher.
    pub(crate) async fn repay(&self, deadline: Instant) {
        if let Err(error) = self.try_to_repay(deadline).await {
            tracing::warn!(refund = self.id_text(), stuck = %error, "a refund is still to be paid");
        }
    }

    async fn try_to_repay(&self, deadline: Instant) -> Result<(), SettleError> {
        let (transaction_id, refund_id) = (id_text(&self.purchase_id), self.id_text());
        let amount = Cents(self.line.price_cents.saturating_mul(self.line.quantity.into()));
        let mut backoff = Backoff::until(deadline);
        loop {
            match self.bank.refund(&transaction_id, &refund_id, amount, deadline).await {
                Ok(true) => break,
                Ok(false) => {
                    let why = "it lacks the charge: run `agora audit`, and `agora recover financial`";
                    return Err(PaymentError::Refused(why.into()).into());
                }
                Err(error) if !backoff.wait(&error).await => return Err(error.into()),
                Err(_) => {}
            }
        }
        self.crash_point("repaid").await;
        self.record(RefundStep::Repay, deadline).await?;
        self.crash_point("repayment-recorded").await;
        Ok(())
    }

    async fn record(&self, done: RefundStep, deadline: Instant) -> Result<(), Failure> {
        let advance =
            AdvanceRefund { purchase_id: self.purchase_id.clone(), item: self.line.item, done: done.into() };
        let command = customer::command::Body::AdvanceRefund(advance);
        self.databases.change_customer(deadline, None, command).await.map(drop)
    }

    pub(crate) async fn crash_point(&self, name: &'static str) {
        crash::point(name, uuid(&self.purchase_id)).await;
    }
}
