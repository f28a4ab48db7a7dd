//! The finisher: it ends purchases that nobody goes on with, because their frontend died and their client went away.
//!
//! Each frontend looks every few seconds, and a lease in the customer database decides who sees to which purchase. A finisher
//! has no card, and needs none: what is not paid and sold by now is turned back, and what is sold is completed. Turning back
//! a payment whose approval nobody has put on record works by the purchase's id alone, and is repeated, by this finisher or
//! another one, until the financial service confirms it.
//!
//! Ending purchases needs the databases alone, and gives stock back and sessions free. So it never waits for a void: those have
//! a queue and a loop of their own.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_proto::common::{Code, Refusal};
use agora_proto::customer::{self, ClaimPurchases, GetUnfinished, Purchase};
use agora_proto::limits::PURCHASES_CLAIMED;
use bytes::Bytes;
use futures::future::join_all;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::app::App;
use crate::crash;
use crate::databases::{Failure, expected};
use crate::purchase::steps::{Charge, Steps, is_settled};
use crate::purchase::{sold, uuid};

/// How often a frontend looks, give or take a quarter, so that they do not all look at once.
const PERIOD: Duration = Duration::from_secs(3);
/// How long looking may take.
const TIME_TO_LOOK: Duration = Duration::from_secs(3);
/// How long ending one purchase may take: with its void less than the lease that it is done under.
const TIME_TO_END: Duration = Duration::from_secs(15);
/// How long a finisher waits for the financial service before it leaves a void to the next round.
const TIME_TO_VOID: Duration = Duration::from_secs(4);

/// What is done now and then, each at its own pace.
#[derive(Clone, Copy, Debug)]
enum Chore {
    /// Complete or abort purchases that are under way.
    End,
    /// Have the payments of aborted ones voided.
    Void,
    /// Have reservations forgotten that nobody will ask for.
    Forget,
}

/// Finishes what is left unfinished until told to stop.
pub async fn run(app: Arc<App>, stop: CancellationToken) {
    let finisher = Finisher { app, voids: Arc::new(Semaphore::new(PURCHASES_CLAIMED as usize)) };
    join_all([Chore::End, Chore::Void, Chore::Forget].map(|chore| finisher.keep_at(chore, &stop))).await;
}

#[derive(Clone)]
struct Finisher {
    app: Arc<App>,
    /// How many more voids may be under way of purchases that this finisher has just aborted.
    voids: Arc<Semaphore>,
}

impl Finisher {
    async fn keep_at(&self, chore: Chore, stop: &CancellationToken) {
        let period = if matches!(chore, Chore::Forget) { sold::PERIOD } else { PERIOD };
        loop {
            let pause = period.mul_f64(rand::random_range(0.75..1.25));
            if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return;
            }
            // When there is more than one round does, the next one follows at once.
            while !stop.is_cancelled() {
                let round = match chore {
                    Chore::End | Chore::Void => self.round(chore).await,
                    Chore::Forget => sold::round(&self.app).await,
                };
                match round {
                    Ok(true) => {}
                    Ok(false) => break,
                    Err(failure) => {
                        tracing::debug!(?chore, %failure, "can't scan for unfinished purchases");
                        break;
                    }
                }
            }
        }
    }

    /// Claims unfinished purchases, sees to them, and says whether there may be more.
    async fn round(&self, chore: Chore) -> Result<bool, Failure> {
        let voids = matches!(chore, Chore::Void);
        let deadline = Instant::now() + TIME_TO_LOOK;
        // Nobody waits for it, and somebody has to do it even when there is much else to do.
        let databases = self.app.databases.patient();
        // Looking is a read: only what is found costs a write.
        let question = customer::query::Body::GetUnfinished(GetUnfinished {});
        let unfinished = expected!(customer::Unfinished, databases.ask_customer(deadline, question).await?)?;
        metrics::gauge!("agora_purchases_unfinished").set(unfinished.purchases as f64);
        let due = if voids { unfinished.voids_due } else { unfinished.due };
        if !due {
            return Ok(false);
        }
        let command = customer::command::Body::ClaimPurchases(ClaimPurchases {
            claim_id: Bytes::copy_from_slice(Uuid::new_v4().as_bytes()),
            limit: PURCHASES_CLAIMED,
            voids,
        });
        let claimed = databases.change_customer(deadline, None, command).await?;
        let claimed = expected!(customer::ClaimedPurchases, claimed)?.purchases;
        let there_may_be_more = claimed.len() == PURCHASES_CLAIMED as usize;
        let tasks = claimed.into_iter().map(|purchase| {
            let finisher = self.clone();
            self.app.purchases.spawn(async move { finisher.see_to(purchase, chore).await })
        });
        join_all(tasks).await;
        Ok(there_may_be_more)
    }

    async fn see_to(&self, purchase: Purchase, chore: Chore) {
        crash::point("claimed", uuid(&purchase.purchase_id)).await;
        let steps = Steps::new(&self.app, &purchase.purchase_id);
        if matches!(chore, Chore::Void) {
            return void(&steps).await;
        }
        let detail =
            "the purchase was interrupted before it was paid; nothing was bought, and nothing stays charged";
        let reason = Refusal::new(Code::Unavailable, detail);
        match steps.turn_back(reason, Charge::Possible, Instant::now() + TIME_TO_END).await {
            Ok(ended) => {
                super::tally::count(Some(&ended));
                tracing::info!(purchase = steps.id_text(), state = ?ended.state(), "finished a purchase");
                if !is_settled(&ended) {
                    self.void_meanwhile(steps);
                }
            }
            Err(failure) => {
                tracing::warn!(purchase = steps.id_text(), %failure, "can't finish a purchase now")
            }
        }
    }

    /// Voids the payment while the next purchases are ended. When too many wait for that already, this one is left to whoever
    /// claims it when its lease has run out.
    fn void_meanwhile(&self, steps: Steps) {
        if let Ok(place) = Arc::clone(&self.voids).try_acquire_owned() {
            self.app.purchases.spawn(async move {
                void(&steps).await;
                drop(place);
            });
        }
    }
}

async fn void(steps: &Steps) {
    if let Err(stuck) = steps.settle(Instant::now() + TIME_TO_VOID).await {
        tracing::warn!(purchase = steps.id_text(), %stuck, "a payment is still to be voided");
    }
}
