//! Recovery of purchases and refunds whose frontend crashed and whose client did not retry.
//!
//! Every frontend polls for them, and a lease in the customer database assigns each to one finisher. A
//! finisher needs no card: it completes a purchase whose reservation is committed, and compensates any other.
//! A void needs only the purchase id, and is retried until the financial service confirms it.
//!
//! Completing or aborting frees the stock and the session, and needs only the databases. Voids have their own
//! queue and loop, so that a payment outage cannot delay it. The two steps of a refund are kept apart likewise.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use agora_proto::common::{Code, Refusal};
use agora_proto::limits::PURCHASES_CLAIMED;
use agora_proto::v1::customer::command::Body as Command;
use agora_proto::v1::customer::query::Body as Query;
use agora_proto::v1::customer::response::Body as Response;
use agora_proto::v1::customer::{ClaimPurchases, GetUnfinished, Purchase, Refund, RefundStep};
use agora_runtime::crash;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::app::App;
use crate::databases::{Failure, expected};
use crate::purchase::gc;
use crate::purchase::refund::RefundSteps;
use crate::purchase::steps::{Charge, Ended, Steps, is_settled, uuid};

/// Jittered by 25%, so that frontends do not poll in step.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// Together with `VOID_TIMEOUT`, it must stay below the lease.
const FINISH_TIMEOUT: Duration = Duration::from_secs(15);
/// After this, a void or a repayment is left to a later round.
const VOID_TIMEOUT: Duration = Duration::from_secs(4);

/// A periodic job. Each has its own loop.
#[derive(Clone, Copy, Debug)]
enum Job {
    /// Completes or aborts started purchases.
    Finish,
    /// Voids the payments of aborted purchases.
    Void,
    /// Returns the lines of refunds.
    Return,
    /// Pays refunds back.
    Repay,
    /// Deletes committed reservations that are no longer needed.
    CollectGarbage,
}

/// A queue of unfinished work in the customer database.
struct Queue {
    poll: fn(GetUnfinished) -> Query,
    claim: fn(ClaimPurchases) -> Command,
    gauge: &'static str,
}

const PURCHASES: Queue =
    Queue { poll: Query::GetUnfinished, claim: Command::ClaimPurchases, gauge: "agora_purchases_unfinished" };
const REFUNDS: Queue = Queue {
    poll: Query::GetUnfinishedRefunds,
    claim: Command::ClaimRefunds,
    gauge: "agora_refunds_unfinished",
};

/// Runs all jobs until `stop` is cancelled.
pub async fn run(app: Arc<App>, stop: CancellationToken) {
    let finisher = Finisher { app, payments: Arc::new(Semaphore::new(PURCHASES_CLAIMED as usize)) };
    let jobs = [Job::Finish, Job::Void, Job::Return, Job::Repay, Job::CollectGarbage];
    join_all(jobs.map(|job| finisher.poll(job, &stop))).await;
}

#[derive(Clone)]
struct Finisher {
    app: Arc<App>,
    /// Bounds the background voids and repayments that follow this finisher's work in the databases.
    payments: Arc<Semaphore>,
}

impl Finisher {
    async fn poll(&self, job: Job, stop: &CancellationToken) {
        let period = if matches!(job, Job::CollectGarbage) { gc::POLL_INTERVAL } else { POLL_INTERVAL };
        loop {
            let pause = period.mul_f64(rand::random_range(0.75..1.25));
            if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return;
            }
            // Drain a backlog without pausing.
            while !stop.is_cancelled() {
                let round = match job {
                    Job::Finish | Job::Void => self.round(job, PURCHASES).await,
                    Job::Return | Job::Repay => self.round(job, REFUNDS).await,
                    Job::CollectGarbage => gc::round(&self.app).await,
                };
                match round {
                    Ok(true) => {}
                    Ok(false) => break,
                    Err(failure) => {
                        tracing::debug!(?job, %failure, "can't scan for unfinished purchases");
                        break;
                    }
                }
            }
        }
    }

    /// Claims and recovers one batch. Returns whether there may be more.
    async fn round(&self, job: Job, queue: Queue) -> Result<bool, Failure> {
        // A repayment is queued like a void: both wait only for the financial service.
        let voids = matches!(job, Job::Void | Job::Repay);
        let deadline = Instant::now() + POLL_TIMEOUT;
        // Recovery must progress under overload too, and no client is waiting.
        let databases = self.app.databases.routine();
        // Read first, so that an idle poll costs no write.
        let query = (queue.poll)(GetUnfinished {});
        let unfinished = expected!(customer::Unfinished, databases.query_customer(deadline, query).await?)?;
        metrics::gauge!(queue.gauge).set(unfinished.purchases as f64);
        let due = if voids { unfinished.voids_due } else { unfinished.due };
        // The financial service is told the currency of each repayment.
        if !due || matches!(job, Job::Repay) && self.app.currency.differs.load(Relaxed) {
            return Ok(false);
        }
        let claim_id = Bytes::copy_from_slice(Uuid::new_v4().as_bytes());
        let command = (queue.claim)(ClaimPurchases { claim_id, limit: PURCHASES_CLAIMED, voids });
        let recoveries: Vec<_> = match databases.change_customer(deadline, None, command).await? {
            Response::ClaimedPurchases(claimed) => {
                claimed.purchases.into_iter().map(|it| self.clone().recover(it, job).boxed()).collect()
            }
            Response::Refunds(claimed) => {
                claimed.refunds.into_iter().map(|it| self.clone().recover_refund(it).boxed()).collect()
            }
            _ => return Err(Failure::Unexpected("a claimed batch")),
        };
        let tasks = Vec::from_iter(recoveries.into_iter().map(|it| self.app.purchases.spawn(it)));
        Ok(join_all(tasks).await.len() == PURCHASES_CLAIMED as usize)
    }

    async fn recover(self, purchase: Purchase, job: Job) {
        crash::point("claimed", uuid(&purchase.purchase_id)).await;
        let steps = Steps::new(&self.app, &purchase.purchase_id);
        if matches!(job, Job::Void) {
            return steps.settle(Instant::now() + VOID_TIMEOUT).await;
        }
        let detail =
            "the purchase was interrupted before it was paid; nothing was bought, and nothing stays charged";
        let reason = Refusal::new(Code::Unavailable, detail);
        match steps.compensate(reason, Charge::Possible, Instant::now() + FINISH_TIMEOUT).await {
            Ok(Ended { purchase: ended, .. }) => {
                super::counters::count(Some(&ended));
                tracing::info!(purchase = steps.id_text(), state = ?ended.state(), "finished a purchase");
                if !is_settled(&ended) {
                    self.spawn_payment(
                        async move { steps.settle(Instant::now() + VOID_TIMEOUT).await }.boxed(),
                    );
                }
            }
            Err(failure) => {
                tracing::warn!(purchase = steps.id_text(), %failure, "can't finish a purchase now")
            }
        }
    }

    async fn recover_refund(self, refund: Refund) {
        let is_returned = refund.pending() != RefundStep::Return;
        let steps = RefundSteps::new(&self.app, refund);
        steps.crash_point("refund-claimed").await;
        if is_returned {
            return steps.repay(Instant::now() + VOID_TIMEOUT).await;
        }
        match steps.return_line(Instant::now() + FINISH_TIMEOUT).await {
            Ok(()) => {
                self.spawn_payment(async move { steps.repay(Instant::now() + VOID_TIMEOUT).await }.boxed())
            }
            Err(failure) => tracing::warn!(refund = steps.id_text(), %failure, "can't return a line now"),
        }
    }

    /// Voids or repays in the background. If too many are in flight, this one is claimed again when its lease
    /// expires.
    fn spawn_payment(&self, payment: BoxFuture<'static, ()>) {
        if let Ok(permit) = Arc::clone(&self.payments).try_acquire_owned() {
            self.app.purchases.spawn(payment.map(|()| drop(permit)).boxed());
        }
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::limits::PURCHASE_LEASE;

    use super::*;

    #[test]
    fn the_timers_recover_an_abandoned_purchase_within_a_minute() {
        let recovery = FINISH_TIMEOUT + VOID_TIMEOUT;
        assert!(recovery < PURCHASE_LEASE, "another finisher would take over");
        // A poll that starts just before the lease expires finds nothing.
        let claimed = PURCHASE_LEASE + POLL_TIMEOUT + POLL_INTERVAL.mul_f64(1.25) + POLL_TIMEOUT;
        assert!(claimed + recovery <= Duration::from_secs(60), "{claimed:?} + {recovery:?}");
    }
}
