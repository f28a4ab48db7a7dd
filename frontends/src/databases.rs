//! Calls to the two databases, with refusals turned into errors.
//!
//! The calls are boxed, which keeps the futures of all handlers small.

use std::time::{Duration, Instant};

use agora_db_client::{CallError, Customer, Database, Product, Schema};
use agora_proto::common::{Idempotency, Refusal};
use agora_proto::system::Header;
use agora_proto::v1::{customer, product};
use futures::FutureExt;

use crate::problem::Problem;

/// A failed database call.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    /// The state machine rejected it. Nothing happened.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The account had too many wrong passwords. Nothing happened.
    #[error("too many wrong passwords")]
    Throttled(Duration),
    /// There was no response.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The response was not of the named kind.
    #[error("the database's response is not {0}")]
    Unexpected(&'static str),
}

impl Failure {
    /// Reports an unknown outcome as `unavailable`. For commands that the caller did not request.
    pub fn harmless(self) -> Problem {
        match self {
            Failure::Call(CallError::OutcomeUnknown(why)) => CallError::Unavailable(why).into(),
            other => other.into(),
        }
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(refusal) => refusal.into(),
            Failure::Throttled(wait) => Problem::throttled(wait),
            Failure::Call(error) => error.into(),
            Failure::Unexpected(expected) => {
                tracing::error!(expected, "unexpected response from a database");
                Problem::internal()
            }
        }
    }
}

/// How a database deduplicates a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyed {
    /// The hashes of its key and of the request.
    pub hashes: Idempotency,
    /// The record's owner, and the caller's client session if the key names one.
    pub header: Header,
    /// Whether the caller chose the key, and so may retry. If not, the frontend's own client session is used.
    pub is_given: bool,
}

impl Keyed {
    async fn execute<S: Schema>(
        &self,
        database: &Database<S>,
        command: &S::Command,
        deadline: Instant,
    ) -> Result<S::Response, CallError> {
        if self.is_given {
            database.execute_with(command, self.header, deadline).await
        } else {
            database.execute_once(command, self.header.owner, deadline).await
        }
    }
}

/// Clients of both databases. Calls fail fast on overload, which passes backpressure on to the caller.
#[derive(Clone)]
pub struct Databases {
    pub customer: Database<Customer>,
    pub product: Database<Product>,
}

impl Databases {
    /// Clients that retry on overload until the deadline, for work that must not stop halfway. They stay with the
    /// current shop, so that such work never carries ids into one that was restored meanwhile.
    #[must_use]
    pub fn patient(&self) -> Self {
        Databases { customer: self.customer.patient().pinned(), product: self.product.patient().pinned() }
    }

    /// [`Self::patient`] for polls and probes.
    pub fn routine(&self) -> Self {
        let Databases { customer, product } = self.patient();
        Databases { customer: customer.routine(), product: product.routine() }
    }

    /// Fails if the product database is known not to be the shop's. A request that would write elsewhere first checks
    /// this, since it could then only report an unknown outcome.
    pub(crate) fn require_product(&self) -> Result<(), Problem> {
        self.product.foreign_because().map_or(Ok(()), |why| Err(CallError::Unavailable(why).into()))
    }

    pub(crate) async fn change_customer(
        &self,
        deadline: Instant,
        keyed: Option<Keyed>,
        body: customer::command::Body,
    ) -> Result<customer::response::Body, Failure> {
        let command = customer::Command::from(body);
        match keyed {
            Some(keyed) => self.command_customer(deadline, &keyed, command).await,
            None => customer_body(self.customer.execute(&command, deadline).boxed().await?),
        }
    }

    /// Like [`Self::change_customer`], for a command that also carries a session or a key claim.
    pub(crate) async fn command_customer(
        &self,
        deadline: Instant,
        keyed: &Keyed,
        mut command: customer::Command,
    ) -> Result<customer::response::Body, Failure> {
        command.idempotency = Some(keyed.hashes.clone());
        customer_body(keyed.execute(&self.customer, &command, deadline).boxed().await?)
    }

    pub(crate) async fn query_customer(
        &self,
        deadline: Instant,
        body: customer::query::Body,
    ) -> Result<customer::response::Body, Failure> {
        customer_body(self.customer.query(&body.into(), deadline).boxed().await?)
    }

    pub async fn change_product(
        &self,
        deadline: Instant,
        keyed: Option<Keyed>,
        body: product::command::Body,
    ) -> Result<product::response::Body, Failure> {
        let idempotency = keyed.as_ref().map(|keyed| keyed.hashes.clone());
        let command = product::Command { idempotency, body: Some(body) };
        product_body(match keyed {
            Some(keyed) => keyed.execute(&self.product, &command, deadline).boxed().await?,
            None => self.product.execute(&command, deadline).boxed().await?,
        })
    }

    /// Sends any of the commands that edit an item, and returns the item with its details.
    pub async fn edit_item(
        &self,
        deadline: Instant,
        keyed: Keyed,
        body: product::command::Body,
    ) -> Result<product::DescribedItem, Failure> {
        let command = product::Command { idempotency: Some(keyed.hashes.clone()), body: Some(body) };
        let response = keyed.execute(&self.product, &command, deadline).boxed().await?;
        if let Some(described) = response.described_item {
            return Ok(described);
        }
        let item = expected!(product::Item, product_body(response)?)?;
        Ok(product::DescribedItem { item: Some(item), ..Default::default() })
    }

    /// Sends any of the commands on a reservation. A committed one comes with the details of its lines.
    pub(crate) async fn change_reservation(
        &self,
        deadline: Instant,
        body: product::command::Body,
    ) -> Result<(product::Reservation, Vec<product::Details>), Failure> {
        let mut response = self.product.execute(&body.into(), deadline).boxed().await?;
        let details = std::mem::take(&mut response.reserved_details);
        Ok((expected!(product::Reservation, product_body(response)?)?, details))
    }

    pub(crate) async fn query_product(
        &self,
        deadline: Instant,
        body: product::query::Body,
    ) -> Result<product::response::Body, Failure> {
        product_body(self.product.query(&body.into(), deadline).boxed().await?)
    }
}

fn customer_body(response: customer::Response) -> Result<customer::response::Body, Failure> {
    match response.body {
        Some(customer::response::Body::Refusal(refusal) | customer::response::Body::UnknownCall(refusal)) => {
            Err(Failure::Refused(refusal))
        }
        Some(customer::response::Body::Throttled(wait)) => {
            Err(Failure::Throttled(Duration::from_millis(wait.retry_after_ms)))
        }
        Some(body) => Ok(body),
        None => Err(Failure::Unexpected("a response of this version")),
    }
}

fn product_body(response: product::Response) -> Result<product::response::Body, Failure> {
    match response.body {
        Some(product::response::Body::Refusal(refusal) | product::response::Body::UnknownCall(refusal)) => {
            Err(Failure::Refused(refusal))
        }
        Some(body) => Ok(body),
        None => Err(Failure::Unexpected("a response of this version")),
    }
}

/// Unwraps one variant of a response: `expected!(customer::Cart, response)`.
macro_rules! expected {
    ($database:ident :: $kind:ident, $body:expr) => {
        match $body {
            agora_proto::v1::$database::response::Body::$kind(value) => Ok(value),
            _ => Err($crate::databases::Failure::Unexpected(stringify!($kind))),
        }
    };
}
pub(crate) use expected;
