//! The saga's steps. Each is idempotent by purchase id, so any frontend may run it.

use std::time::{Duration, Instant};

use agora_proto::Cents;
use agora_proto::common::Refusal;
use agora_proto::quote::Quote;
use agora_proto::v1::customer::{self, AbortPurchase, LineDetails, PurchaseState, SettlePurchase};
use agora_proto::v1::product::{
    self, CommitReservation, Details, ReleaseReservation, Reservation, ReservationState, Reserve,
    ReserveLine, ReserveQuoted,
};
use agora_runtime::crash;
use bytes::Bytes;
use uuid::Uuid;

use crate::app::App;
use crate::bank::Bank;
use crate::databases::{Databases, Failure, expected};
use crate::payment::{Card, Payment, PaymentError};
use crate::purchase::completion::Completion;

/// A reservation and, once it is committed, the details of its lines.
pub type Reserved = (Reservation, Vec<Details>);

/// A completed or aborted purchase.
pub struct Ended {
    pub purchase: customer::Purchase,
    /// What its lines were bought with, as far as that is on record.
    pub details: Vec<LineDetails>,
}

impl From<customer::Purchase> for Ended {
    fn from(purchase: customer::Purchase) -> Self {
        Ended { purchase, details: Vec::new() }
    }
}

/// Whether the card may have been charged, which decides if compensation owes a void.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Charge {
    /// The payment was declined, or was never requested and no longer can be.
    Impossible,
    /// This run failed to reserve, so only a concurrent run that succeeds can charge.
    IfReserved,
    /// This run or an earlier one may have obtained an approval.
    Possible,
}

/// The result of [`Steps::authorize`].
pub enum Authorized {
    Approved(String),
    Declined,
    /// There was no decision in time.
    Unknown,
}

/// A failure to settle. The void or the repayment is still owed.
#[derive(Debug, thiserror::Error)]
pub enum SettleError {
    #[error("{0}")]
    Database(#[from] Failure),
    #[error("{0}")]
    Payment(#[from] PaymentError),
}

/// The steps of one purchase.
#[derive(Clone)]
pub struct Steps {
    bank: Bank,
    /// Waits out overload, because compensating would cost the database more than continuing.
    databases: Databases,
    id: Bytes,
}

impl Steps {
    pub fn new(app: &App, id: &Bytes) -> Self {
        Steps { bank: app.payments.current(), databases: app.databases.patient(), id: id.clone() }
    }

    /// The purchase id, which is also the payment's transaction id.
    pub(crate) fn id_text(&self) -> String {
        id_text(&self.id)
    }

    /// Holds the stock and fixes its prices, if the lines are as quoted.
    pub async fn reserve(
        &self,
        purchase: &customer::Purchase,
        quote: Option<Quote>,
        deadline: Instant,
    ) -> Result<Reserved, Failure> {
        let lines =
            purchase.lines.iter().map(|line| ReserveLine { item: line.item, quantity: line.quantity });
        let reserve =
            Reserve { purchase_id: self.id.clone(), buyer_id: purchase.buyer_id, lines: lines.collect() };
        let command = match quote {
            Some(Quote { terms, .. }) => product::command::Body::ReserveQuoted(ReserveQuoted {
                reserve: Some(reserve),
                terms: Bytes::copy_from_slice(&terms),
            }),
            None => product::command::Body::Reserve(reserve),
        };
        self.product(command, deadline, "reserved").await
    }

    /// Requests the payment until it is decided. The financial service deduplicates retries by id.
    ///
    /// Sends nothing after the deadline. A run that stalled for minutes may hold a second reservation, made
    /// after its purchase ended and the first one was garbage-collected.
    pub async fn authorize(&self, card: &Card, amount: Cents, deadline: Instant) -> Authorized {
        let transaction_id = self.id_text();
        let payment = Payment { transaction_id: &transaction_id, card, amount };
        let mut backoff = Backoff::until(deadline);
        let authorized = loop {
            match self.bank.authorize(&payment, deadline).await {
                Ok(answer) if answer.approved => break Authorized::Approved(answer.authorization_id),
                Ok(_) => break Authorized::Declined,
                Err(PaymentError::Refused(why)) => {
                    tracing::warn!(why, purchase = transaction_id, "the financial service refuses a payment");
                    break Authorized::Unknown;
                }
                Err(error) if !backoff.wait(&error).await => break Authorized::Unknown,
                Err(_) => {}
            }
        };
        crash::point("authorized", uuid(&self.id)).await;
        authorized
    }

    /// Commits the reservation, which sells the stock.
    pub async fn commit(&self, authorization_id: String, deadline: Instant) -> Result<Reserved, Failure> {
        let command = product::command::Body::CommitReservation(CommitReservation {
            purchase_id: self.id.clone(),
            authorization_id,
        });
        self.product(command, deadline, "committed").await
    }

    /// Records a committed purchase in the buyer's history.
    pub async fn complete(&self, (sold, details): Reserved, deadline: Instant) -> Result<Ended, Failure> {
        let completion = Completion::new(sold, details);
        let (parts, last) = completion.orders();
        // Once another run has completed the purchase, each of these only returns it.
        for part in parts {
            self.customer(customer::command::Body::CompleteOrder(part), deadline, "described").await?;
        }
        let purchase =
            self.customer(customer::command::Body::CompleteOrder(last), deadline, "completed").await?;
        Ok(Ended { purchase, details: completion.details })
    }

    /// Releases the reservation, then aborts the purchase. Completes it instead if the reservation was
    /// already committed, by another run or by a call whose response was lost.
    pub(crate) async fn compensate(
        &self,
        reason: Refusal,
        charge: Charge,
        deadline: Instant,
    ) -> Result<Ended, Failure> {
        let command =
            product::command::Body::ReleaseReservation(ReleaseReservation { purchase_id: self.id.clone() });
        let (reservation, details) = self.product(command, deadline, "released").await?;
        if reservation.state() == ReservationState::Committed {
            return self.complete((reservation, details), deadline).await;
        }
        let void_owed = match charge {
            Charge::Impossible => false,
            // Releasing an unknown id leaves a tombstone without lines, which rejects a later reserve.
            Charge::IfReserved => !reservation.lines.is_empty(),
            Charge::Possible => true,
        };
        let command = customer::command::Body::AbortPurchase(AbortPurchase {
            purchase_id: self.id.clone(),
            reason: Some(reason),
            void_owed,
        });
        self.customer(command, deadline, "aborted").await.map(Ended::from)
    }

    /// Voids the payment of an aborted purchase, and records the void. A failure is logged, and left to a finisher.
    pub async fn settle(&self, deadline: Instant) {
        if let Err(error) = self.try_to_settle(deadline).await {
            tracing::warn!(purchase = self.id_text(), stuck = %error, "a payment is still to be voided");
        }
    }

    /// Voids the payment, without recording that.
    pub async fn void(&self, deadline: Instant) -> Result<(), PaymentError> {
        let transaction_id = self.id_text();
        let mut backoff = Backoff::until(deadline);
        loop {
            let error = match self.bank.void(&transaction_id).await {
                Ok(true) => return Ok(()),
                Ok(false) => PaymentError::Unknown("it says that the payment is not void".into()),
                Err(error) => error,
            };
            if !backoff.wait(&error).await {
                return Err(error);
            }
        }
    }

    async fn try_to_settle(&self, deadline: Instant) -> Result<customer::Purchase, SettleError> {
        self.void(deadline).await?;
        crash::point("voided", uuid(&self.id)).await;
        let command =
            customer::command::Body::SettlePurchase(SettlePurchase { purchase_id: self.id.clone() });
        Ok(self.customer(command, deadline, "settled").await?)
    }

    async fn product(
        &self,
        command: product::command::Body,
        deadline: Instant,
        crash_point: &'static str,
    ) -> Result<Reserved, Failure> {
        let answer = self.databases.change_reservation(deadline, command).await;
        if matches!(answer, Err(Failure::Refused(_))) {
            crash::point("refused", uuid(&self.id)).await;
        }
        let reservation = answer?;
        crash::point(crash_point, uuid(&self.id)).await;
        Ok(reservation)
    }

    async fn customer(
        &self,
        command: customer::command::Body,
        deadline: Instant,
        crash_point: &'static str,
    ) -> Result<customer::Purchase, Failure> {
        let purchase = self.databases.change_customer(deadline, None, command).await?;
        crash::point(crash_point, uuid(&self.id)).await;
        expected!(customer::Purchase, purchase)
    }
}

/// Whether the purchase needs no further step.
pub fn is_settled(purchase: &customer::Purchase) -> bool {
    purchase.state() == PurchaseState::Completed
        || purchase.state() == PurchaseState::Aborted && !purchase.void_owed
}

/// A purchase's id as clients and the financial service see it.
pub fn id_text(id: &[u8]) -> String {
    uuid(id).to_string()
}

/// The databases store a purchase's id as the bytes of a UUID.
pub fn uuid(id: &[u8]) -> Uuid {
    Uuid::from_slice(id).unwrap_or_default()
}

/// Initial and maximum backoff between calls to the financial service.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Exponential backoff with jitter, up to a deadline.
pub struct Backoff {
    deadline: Instant,
    pause: Duration,
}

impl Backoff {
    pub fn until(deadline: Instant) -> Self {
        Backoff { deadline, pause: BACKOFF.0 }
    }

    /// Sleeps before the next attempt, or returns false if there is no time for one.
    pub async fn wait(&mut self, error: &PaymentError) -> bool {
        if Instant::now() + self.pause >= self.deadline {
            tracing::warn!(%error, "giving up on the financial service");
            return false;
        }
        tracing::debug!(%error, "retrying the call to the financial service");
        tokio::time::sleep(self.pause.mul_f64(rand::random_range(0.5..1.0))).await;
        self.pause = (self.pause * 2).min(BACKOFF.1);
        true
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::common::Role;
    use agora_runtime::ClusterConfig;
    use futures::FutureExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn no_payment_is_requested_after_the_deadline() {
        let financial = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = financial.local_addr().unwrap();
        let config = ClusterConfig::standard("unused".into(), || (address.ip(), address.port()).into());
        let app = App::new(Role::Buyer, &config, &Default::default()).unwrap();
        let steps = Steps::new(&app, &Bytes::from_static(&[7; 16]));
        let card = Card {
            name: "Ada".into(),
            number: "4111".into(),
            expiry: "07/2031".into(),
            security_code: "1".into(),
        };
        let authorized = async |deadline| steps.authorize(&card, Cents(5), deadline).await;
        assert!(matches!(authorized(Instant::now()).await, Authorized::Unknown));
        assert!(financial.accept().now_or_never().is_none(), "it was asked");
        tokio::select! {
            asked = financial.accept() => drop(asked.unwrap()),
            _ = authorized(Instant::now() + Duration::from_secs(60)) => panic!("it was not asked"),
        }
    }
}
