//! A client of the financial service.
//!
//! [`PaymentError`] classifies failures by whether the call may have taken effect. All calls are idempotent
//! by their ids, so they can be retried until the outcome is known.

#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod members;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use agora_net::Dialer;
use agora_net::faults::{self, Direction};
use agora_proto::shop::{self, Wanted};
use agora_proto::{Cents, Currency, key_hash};
use agora_runtime::recorder::{To, calls};
use agora_runtime::telemetry::{Span, TRACEPARENT};
use agora_runtime::{ClusterConfig, Role};
use parking_lot::Mutex;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, RequestBuilder, StatusCode};
use tokio::time::timeout;

use agora_proto::card::last_four;
use agora_proto::financial::MEMBERS_PATH;
use agora_proto::soap::{self, Element};
use members::Members;

/// A payment card. `Debug` redacts it, to keep it out of logs.
#[derive(Clone, PartialEq, Eq)]
pub struct Card {
    /// The holder's name.
    pub name: String,
    /// 13 to 19 digits.
    pub number: String,
    /// Month and year, as in `07/2031`.
    pub expiry: String,
    /// 3 or 4 digits.
    pub security_code: String,
}

impl Card {
    /// Tells cards apart within the scope `within`. It covers only the holder's name and the last four digits, so it
    /// may be stored.
    pub fn mark(&self, within: &[u8]) -> [u8; 2] {
        self.mark_of(within, last_four(&self.number))
    }

    /// The mark of release 70edfea. Two of these with guessable scopes reveal the number.
    pub(crate) fn legacy_mark(&self, within: &[u8]) -> [u8; 2] {
        self.mark_of(within, self.number.as_bytes())
    }

    fn mark_of(&self, within: &[u8], digits: &[u8]) -> [u8; 2] {
        let [a, b, ..] = key_hash(&[b"card", within, self.name.as_bytes(), digits]);
        [a, b]
    }
}

impl fmt::Debug for Card {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Card(redacted)")
    }
}

/// A payment to be authorized.
#[derive(Clone, Copy, Debug)]
pub struct Payment<'a> {
    /// Deduplicates retries. Reusing an id with another card or amount is refused, or declined if the first
    /// payment was declined or voided.
    pub transaction_id: &'a str,
    /// The card to charge.
    pub card: &'a Card,
    /// The amount to charge. Must be positive.
    pub amount: Cents,
}

/// The service's decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization {
    /// Whether the card was charged.
    pub approved: bool,
    /// Identifies an approved payment; empty when declined.
    pub authorization_id: String,
}

/// A call that produced no decision.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PaymentError {
    /// The request was not delivered, or was shed. Nothing happened, and a retry may succeed.
    #[error("the financial service can't be reached: {0}")]
    NotDone(String),
    /// The request is invalid. Nothing happened, and a retry would fail too.
    #[error("the financial service refused the request: {0}")]
    Refused(String),
    /// The call may have taken effect, or still may. Retry it, or void the transaction.
    #[error("the financial service gave no clear answer: {0}")]
    Unknown(String),
}

/// The timeouts of a [`PaymentClient`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PaymentTimeouts {
    /// The time to connect.
    pub connect: Duration,
    /// The time for a whole call, including connecting.
    pub request: Duration,
}

impl Default for PaymentTimeouts {
    fn default() -> Self {
        PaymentTimeouts { connect: Duration::from_secs(1), request: Duration::from_secs(5) }
    }
}

/// A client of the financial service. Clones share their connections.
#[derive(Clone, Debug)]
pub struct PaymentClient {
    dialer: Dialer,
    timeouts: PaymentTimeouts,
    /// With the dialer's generation at which it was built.
    pool: Arc<Mutex<Option<(u64, reqwest::Client)>>>,
    members: Arc<Members>,
    wanted: Wanted,
    currency: Currency,
}

impl PaymentClient {
    /// Creates a client for a base URL such as `http://127.0.0.1:7019`. Connects lazily.
    ///
    /// # Errors
    /// The HTTP client can't be set up.
    pub fn new(base_url: impl Into<String>, timeouts: PaymentTimeouts) -> Result<Self, PaymentError> {
        Self::with_dialer(base_url, timeouts, &Dialer::default())
    }

    /// [`PaymentClient::new`] with a dialer's proof.
    ///
    /// # Errors
    /// The HTTP client can't be set up.
    pub fn with_dialer(
        base_url: impl Into<String>,
        timeouts: PaymentTimeouts,
        dialer: &Dialer,
    ) -> Result<Self, PaymentError> {
        Self::for_members([(0, base_url.into())].into(), timeouts, dialer)
    }

    /// A client that fails over between the members in a cluster file.
    ///
    /// # Errors
    /// The HTTP client can't be set up.
    pub fn for_cluster(
        config: &ClusterConfig,
        timeouts: PaymentTimeouts,
        dialer: &Dialer,
    ) -> Result<Self, PaymentError> {
        let members = config.members(Role::Financial).into_iter();
        let urls = members.map(|(id, member)| (id, config.url(&member.address) + "/"));
        Ok(PaymentClient {
            currency: config.shop.currency,
            ..Self::for_members(urls.collect(), timeouts, dialer)?
        })
    }

    /// The members are base URLs by member id.
    fn for_members(
        urls: BTreeMap<usize, String>,
        timeouts: PaymentTimeouts,
        dialer: &Dialer,
    ) -> Result<Self, PaymentError> {
        let members = Arc::new(Members::new(urls));
        let client = PaymentClient {
            dialer: dialer.clone(),
            timeouts,
            pool: Arc::default(),
            members,
            wanted: Wanted::Any,
            currency: Currency::default(),
        };
        client.http().map(|_| client)
    }

    /// A client whose calls fail at any other ledger.
    pub(crate) fn wanting(&self, wanted: Wanted) -> Self {
        PaymentClient { wanted, ..self.clone() }
    }

    /// Whether no member served the last [`PaymentClient::learn_members`], and most said that they are not the shop's.
    pub(crate) fn was_foreign(&self) -> bool {
        self.members.is_foreign.load(Ordering::Relaxed)
    }

    /// Adopts the service's current members.
    pub(crate) async fn learn_members(&self) -> Result<(), PaymentError> {
        let (asked, foreign) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let ask = async |url: String| {
            asked.fetch_add(1, Ordering::Relaxed);
            let request =
                self.request(Method::GET, format!("{}{MEMBERS_PATH}", url.trim_end_matches('/')))?;
            let response = self.send(&url, request).await?;
            foreign.fetch_add(usize::from(response.status() == StatusCode::CONFLICT), Ordering::Relaxed);
            let body = read_bounded(response).await?;
            serde_json::from_slice(&body)
                .map_err(|_| PaymentError::NotDone(String::from_utf8_lossy(&body).into()))
        };
        let learned = self.members.race(&ask).await.map(|members| self.members.learn(members));
        let is_foreign = learned.is_err() && 2 * foreign.into_inner() > asked.into_inner();
        if !self.members.is_foreign.swap(is_foreign, Ordering::Relaxed) && is_foreign {
            tracing::warn!(
                "the ledger is not the shop's, so no purchase begins: `agora health` names the remedy"
            );
        }
        learned
    }

    fn request(&self, method: Method, url: String) -> Result<RequestBuilder, PaymentError> {
        let request = self.http()?.request(method, url);
        Ok(self
            .wanted
            .to_header()
            .into_iter()
            .fold(request, |request, value| request.header(shop::HEADER, value)))
    }

    /// reqwest dials its own connections, so the network's faults apply to the request and the response as wholes.
    async fn send(&self, url: &str, request: RequestBuilder) -> Result<reqwest::Response, PaymentError> {
        let address = url.split('/').nth(2).unwrap_or_default();
        let cross = |direction| timeout(self.timeouts.request, faults::cross(address, direction));
        cross(Direction::Out).await.map_err(|_| PaymentError::NotDone("the connection timed out".into()))?;
        let response = request.send().await.map_err(|error| not_sent_or_unknown(&error))?;
        cross(Direction::In).await.map_err(|_| PaymentError::Unknown("the response timed out".into()))?;
        Ok(response)
    }

    /// Drops the pooled connections after a TLS reload, so that no card goes to a revoked server.
    fn http(&self) -> Result<reqwest::Client, PaymentError> {
        let (generation, mut pool) = (self.dialer.generation(), self.pool.lock());
        if let Some((_, http)) = pool.as_ref().filter(|(built_at, _)| *built_at >= generation) {
            return Ok(http.clone());
        }
        let http = self
            .dialer
            .http()
            .connect_timeout(self.timeouts.connect)
            .timeout(self.timeouts.request)
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .map_err(|error| PaymentError::NotDone(error.to_string()))?;
        *pool = Some((generation, http.clone()));
        Ok(http)
    }

    /// Authorizes a payment, once per transaction id.
    ///
    /// # Errors
    /// There is no decision; the error tells what may have happened.
    pub async fn authorize(&self, payment: &Payment<'_>) -> Result<Authorization, PaymentError> {
        let Card { name, number, expiry, security_code } = payment.card;
        let amount_cents = payment.amount.0.to_string();
        let parameters = [
            ("transaction_id", payment.transaction_id),
            ("card_name", name),
            ("card_number", number),
            ("expiry", expiry),
            ("security_code", security_code),
            ("amount_cents", &amount_cents),
        ];
        let reply = self.call("AuthorizePayment", &parameters).await?;
        let parameters = read_reply(&reply, "AuthorizePaymentResponse", &["approved", "authorization_id"])?;
        let [approved, authorization_id] = parameters;
        let approved = boolean(&approved)?;
        if approved && authorization_id.is_empty() {
            return Err(PaymentError::Unknown("an approval without an authorization id".into()));
        }
        Ok(Authorization { approved, authorization_id })
    }

    /// Voids a transaction, even before it is authorized. Returns true once nothing is or can be charged for
    /// it.
    ///
    /// # Errors
    /// The void is unconfirmed; the error tells what may have happened.
    pub async fn void(&self, transaction_id: &str) -> Result<bool, PaymentError> {
        let reply = self.call("VoidPayment", &[("transaction_id", transaction_id)]).await?;
        let [voided] = read_reply(&reply, "VoidPaymentResponse", &["voided"])?;
        boolean(&voided)
    }

    /// Pays back part of a transaction, once per refund id. Returns false if that would exceed its charge.
    ///
    /// # Errors
    /// There is no decision; the error tells what may have happened.
    pub async fn refund(
        &self,
        transaction_id: &str,
        refund_id: &str,
        amount: Cents,
    ) -> Result<bool, PaymentError> {
        let amount_cents = amount.0.to_string();
        let parameters =
            [("transaction_id", transaction_id), ("refund_id", refund_id), ("amount_cents", &amount_cents)];
        let reply = self.call("RefundPayment", &parameters).await?;
        let [refunded] = read_reply(&reply, "RefundPaymentResponse", &["refunded"])?;
        boolean(&refunded)
    }

    /// Sends an operation and returns the reply's body. A fault becomes an error.
    async fn call(&self, operation: &str, parameters: &[(&str, &str)]) -> Result<Element, PaymentError> {
        let began = Instant::now();
        let reply = self.members.race(|url| self.call_member(url, operation, parameters)).await?;
        self.members.record_latency(began.elapsed());
        Ok(reply)
    }

    async fn call_member(
        &self,
        url: String,
        operation: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Element, PaymentError> {
        let span = Span::client(|| operation.to_owned());
        let key = calls::calling(operation, || self.members.id_of(&url).map(To::LedgerMember));
        let mut request = self
            .request(Method::POST, url.clone())?
            .header(CONTENT_TYPE, soap::CONTENT_TYPE)
            .header("SOAPAction", format!("\"{}:{operation}\"", soap::FINANCIAL_NAMESPACE))
            .body(soap::write_request(operation, parameters, self.currency));
        if let Some(parent) = span.traceparent() {
            request = request.header(TRACEPARENT, parent);
        }
        let request = key.iter().fold(request, |request, key| request.header(calls::KEY_HEADER, *key));
        let response = self.send(&url, request).await.inspect_err(|error| span.fail(error))?;
        key.into_iter().for_each(calls::answered);
        let status = response.status();
        if status == StatusCode::SERVICE_UNAVAILABLE {
            let fault =
                read_bounded(response).await.ok().and_then(|it| soap::as_fault(&soap::read_body(&it).ok()?));
            return Err(PaymentError::NotDone(fault.map_or("it is overloaded".into(), |(_, text)| text)));
        }
        let message = read_bounded(response).await?;
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            return Err(PaymentError::NotDone(String::from_utf8_lossy(&message).into_owned()));
        }
        let body = soap::read_body(&message).map_err(|fault| {
            PaymentError::Unknown(format!("status {status}, and no SOAP message: {}", fault.text))
        })?;
        match soap::as_fault(&body) {
            Some((code, text)) if code == "Client" => Err(PaymentError::Refused(text)),
            Some((code, text)) => Err(PaymentError::Unknown(format!("{code}: {text}"))),
            None if status.is_success() => Ok(body),
            None => Err(PaymentError::Unknown(format!("status {status}"))),
        }
    }
}

/// The values of a reply's parameters, in the order of their names.
fn read_reply<const N: usize>(
    reply: &Element,
    name: &str,
    names: &[&str; N],
) -> Result<[String; N], PaymentError> {
    if !reply.is(soap::FINANCIAL_NAMESPACE, name) {
        return Err(PaymentError::Unknown(format!("a reply that is not {name}")));
    }
    let mut parameters =
        soap::read_parameters(reply, names).map_err(|fault| PaymentError::Unknown(fault.text))?;
    Ok(names.map(|name| parameters.remove(name).unwrap_or_default()))
}

fn boolean(text: &str) -> Result<bool, PaymentError> {
    match text {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(PaymentError::Unknown("an invalid boolean".into())),
    }
}

/// Without a connection nothing was sent; anything later may have reached the service.
fn not_sent_or_unknown(error: &reqwest::Error) -> PaymentError {
    // reqwest's errors include the URL, but not the request body.
    let cause = std::iter::successors(std::error::Error::source(error), |cause| cause.source()).last();
    let why = cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
    if error.is_connect() || error.is_builder() {
        PaymentError::NotDone(why)
    } else {
        PaymentError::Unknown(why)
    }
}

async fn read_bounded(mut response: reqwest::Response) -> Result<Vec<u8>, PaymentError> {
    let mut message = Vec::new();
    while let Some(chunk) =
        response.chunk().await.map_err(|error| PaymentError::Unknown(error.to_string()))?
    {
        if message.len() + chunk.len() > soap::MESSAGE_BYTES_MAX {
            return Err(PaymentError::Unknown("an answer that is too long".into()));
        }
        message.extend_from_slice(&chunk);
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn card() -> Card {
        Card {
            name: "Ada".into(),
            number: "4111111111111111".into(),
            expiry: "07/2031".into(),
            security_code: "123".into(),
        }
    }

    #[test]
    fn the_mark_covers_only_scope_name_and_last_four_digits() {
        let mark = card().mark(b"k");
        assert_eq!(mark, Card { security_code: "321".into(), ..card() }.mark(b"k"));
        assert_eq!(mark, Card { number: "4111119876541111".into(), ..card() }.mark(b"k"), "hidden digits");
        assert_ne!(mark, card().mark(b"l"));
        assert_ne!(mark, Card { name: "Bob".into(), ..card() }.mark(b"k"));
        assert_ne!(mark, Card { number: "5500005555555559".into(), ..card() }.mark(b"k"));
    }

    #[test]
    fn debug_output_redacts_the_card() {
        let card = card();
        let payment = Payment { transaction_id: "t", card: &card, amount: Cents(5) };
        let shown = format!("{payment:?}");
        assert!(!shown.contains("4111") && !shown.contains("Ada") && !shown.contains("123"), "{shown}");
    }
}
