//! The client handle, idempotency keys, and the calls that both roles share.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use agora_proto::quote::Quote;
use agora_proto::{Purpose, SessionPool};
use parking_lot::Mutex;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;

use crate::error::{Error, Problem};
use crate::model::{
    AccountCreated, CategoryPage, Credentials, NewAccount, OpenedSession, Page, Rating, Session,
};
use crate::options::ClientOptions;
use crate::transport::{Answer, Request, Transport};

/// Selects a client's API: [`Buyer`](crate::Buyer) or [`Seller`](crate::Seller). Each role has its own
/// frontends.
pub trait Role: Clone + 'static {
    /// The path segment of this role's accounts: `buyers` or `sellers`.
    const PEOPLE: &'static str;

    /// Picks this role's user id from a login response.
    fn id(buyer: Option<u64>, seller: Option<u64>) -> Option<u64>;
}

/// The current idempotency key, which the CLI prints when it is interrupted.
pub(crate) type KeyWatch = Mutex<Option<String>>;

/// A client for one user, with failover between frontends.
///
/// Clones are cheap and share the login session. Use [`sibling`](Self::sibling) for another user.
///
/// Any call can fail with any [`Error`] variant, and one that needs a login also with `missing_token` or
/// `invalid_session`. A method's "Errors" section lists the main [codes](Error::code) specific to it.
#[derive(Clone)]
pub struct Client<R: Role> {
    transport: Transport,
    token: Arc<Mutex<Option<Arc<str>>>>,
    /// The quote of the cart that this session last returned.
    pub(crate) quote: Arc<Mutex<Option<Quote>>>,
    key: Option<String>,
    sessions: SessionPool,
    watch: Option<Arc<KeyWatch>>,
    deadline: Option<Duration>,
    role: PhantomData<fn() -> R>,
}

impl<R: Role> std::fmt::Debug for Client<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let logged_in = self.token.lock().is_some();
        f.debug_struct("Client").field("transport", &self.transport).field("logged_in", &logged_in).finish()
    }
}

impl<R: Role> Client<R> {
    /// Creates a client for the given frontends (`http://host:port`), which must all serve this role.
    ///
    /// Connections are opened on first use. A bare `host:port` means `https`, except on loopback. Such servers are
    /// verified against the system's roots.
    ///
    /// # Errors
    /// [`Error::Configuration`] if `servers` is empty or contains an invalid address.
    pub fn new(servers: Vec<String>, options: ClientOptions) -> Result<Self, Error> {
        Ok(Self::over(Transport::new(&servers, options, None)?))
    }

    /// Like [`new`](Self::new), but if `ca_cert` names a PEM file, trusts only the CAs in it and uses `https`
    /// for a bare `host:port`.
    ///
    /// # Errors
    /// Those of [`new`](Self::new), and [`Error::Configuration`] if no certificate can be read from the file.
    pub fn with_ca_cert(
        servers: Vec<String>,
        options: ClientOptions,
        ca_cert: Option<&Path>,
    ) -> Result<Self, Error> {
        Ok(Self::over(Transport::new(&servers, options, ca_cert)?))
    }

    /// Returns a logged-out client that shares this one's connection pool and view of frontend health.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Client { deadline: self.deadline, ..Self::over(self.transport.sibling()) }
    }

    fn over(transport: Transport) -> Self {
        // Process-wide, so that creating a client per call does not leak a client session per call.
        static SESSIONS: LazyLock<SessionPool> = LazyLock::new(SessionPool::default);
        let (token, quote, sessions) = (Default::default(), Default::default(), SESSIONS.child());
        Client {
            transport,
            token,
            quote,
            key: None,
            sessions,
            watch: None,
            deadline: None,
            role: PhantomData,
        }
    }

    /// Returns a clone whose writes use `key` instead of a generated idempotency key.
    ///
    /// Use the clone for a single write and its retries. A different request under the same key is refused
    /// with `idempotency_key_reused`.
    #[must_use]
    pub fn with_key(&self, key: impl Into<String>) -> Self {
        Client { key: Some(key.into()), ..self.clone() }
    }

    /// Returns a clone that generates its keys from `sessions`.
    #[cfg(feature = "cli")]
    pub(crate) fn with_sessions(&self, sessions: SessionPool, watch: Arc<KeyWatch>) -> Self {
        Client { sessions, watch: Some(watch), ..self.clone() }
    }

    /// Returns a clone that overrides [`ClientOptions::deadline`].
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Client { deadline: Some(deadline), ..self.clone() }
    }

    /// Returns the session token, if logged in.
    #[must_use]
    pub fn token(&self) -> Option<String> {
        self.token.lock().as_deref().map(str::to_owned)
    }

    /// Resumes the session with this token. `None` forgets the current session without ending it.
    pub fn set_token(&self, token: Option<String>) {
        let mut current = self.token.lock();
        if current.as_deref() != token.as_deref() {
            (*current, *self.quote.lock()) = (token.map(Arc::from), None);
        }
    }

    /// Returns the URL of the preferred frontend, which the next call tries first unless it is down.
    #[must_use]
    pub fn server(&self) -> &str {
        self.transport.preferred_url()
    }

    /// Returns the URLs of all configured frontends.
    pub fn servers(&self) -> impl Iterator<Item = &str> {
        self.transport.urls()
    }

    /// Sets the preferred frontend. Does nothing unless `server` is one of [`servers`](Self::servers).
    pub fn begin_at(&self, server: &str) {
        self.transport.prefer(server);
    }

    /// Whether the latest failed attempt was due to the server's certificate. [`Failure`](crate::Failure) can't
    /// carry this: a new field would break its users.
    #[cfg(feature = "cli")]
    pub(crate) fn refused_certificate(&self) -> bool {
        self.transport.refused_certificate()
    }

    /// Whether the call that gave up last was refused because payments are down.
    #[cfg(feature = "cli")]
    pub(crate) fn found_payments_down(&self) -> bool {
        self.transport.found_payments_down()
    }

    /// The shop's currency, as the latest answer named it.
    #[cfg(feature = "cli")]
    pub(crate) fn currency(&self) -> agora_proto::Currency {
        self.transport.currency()
    }

    /// Creates an account and returns its id. Does not log in.
    ///
    /// # Errors
    /// `username_taken`, `invalid_field`.
    pub async fn create_account(&self, account: &NewAccount) -> Result<u64, Error> {
        let request = Request::with_password(Method::POST, format!("/{}", R::PEOPLE)).json(account)?;
        let created: AccountCreated = self.write(request).await?;
        Ok(created.user_id)
    }

    /// Opens a session, which this client and its clones use for all later calls.
    ///
    /// # Errors
    /// `bad_credentials`.
    pub async fn login(&self, username: &str, password: &str) -> Result<Session, Error> {
        Ok(self.open_session(username, password, None).await?.0)
    }

    /// Like [`login`](Self::login), but the token is a signed JWT.
    ///
    /// # Errors
    /// `bad_credentials`.
    pub async fn login_with_jwt(&self, username: &str, password: &str) -> Result<Session, Error> {
        Ok(self.open_session(username, password, Some("jwt")).await?.0)
    }

    /// Also returns the cluster's frontends of this role, if it names them.
    pub(crate) async fn open_session(
        &self,
        username: &str,
        password: &str,
        token_format: Option<&'static str>,
    ) -> Result<(Session, BTreeSet<String>), Error> {
        let credentials = &Credentials { username, password, token_format };
        let request = Request::with_password(Method::POST, "/sessions").json(credentials)?;
        let OpenedSession { token, buyer_id, seller_id, idle_timeout_s, frontends } =
            self.write(request.with_purpose(Purpose::Login)).await?;
        // The other role's frontends serve this route too, but their sessions are useless to this client.
        let user_id = R::id(buyer_id, seller_id).ok_or_else(|| {
            Error::BadAnswer(format!("{} is not a frontend for {}", self.server(), R::PEOPLE))
        })?;
        self.set_token(Some(token.clone()));
        Ok((Session { token, user_id, idle_timeout_s }, frontends))
    }

    /// Changes the password, and ends the user's other sessions.
    ///
    /// # Errors
    /// `bad_credentials`, `invalid_field`.
    pub async fn change_password(&self, current: &str, new: &str) -> Result<(), Error> {
        let body = json!({ "current_password": current, "new_password": new });
        self.write_raw(Request::with_password(Method::PUT, "/password").json(&body)?).await.map(drop)
    }

    /// Closes the account permanently. A seller's items go off sale.
    ///
    /// # Errors
    /// `bad_credentials`.
    pub async fn close_account(&self, password: &str) -> Result<(), Error> {
        let body = json!({ "password": password });
        self.write_raw(Request::with_password(Method::POST, "/account/close").json(&body)?).await?;
        self.set_token(None);
        Ok(())
    }

    /// Ends the session and discards its cart. The saved cart is kept.
    pub async fn logout(&self) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, "/session").with_purpose(Purpose::Logout);
        let answer = self.send_keyed(request).await?;
        // A 401 on a retry is success: the attempt whose response was lost ended the session.
        if !(answer.repeated.is_some() && answer.status == 401) {
            accept(answer)?;
        }
        self.set_token(None);
        Ok(())
    }

    /// Ends all of this user's sessions.
    pub async fn logout_everywhere(&self) -> Result<(), Error> {
        self.write_raw(Request::write(Method::DELETE, "/sessions")).await?;
        self.set_token(None);
        Ok(())
    }

    /// Returns a seller's rating.
    ///
    /// # Errors
    /// `seller_not_found`.
    pub async fn seller_rating(&self, seller_id: u64) -> Result<Rating, Error> {
        self.read(Request::get(format!("/sellers/{seller_id}/rating"), Vec::new())).await
    }

    /// Lists the categories that have names.
    pub async fn categories(&self, page: &Page) -> Result<CategoryPage, Error> {
        self.read(Request::get("/categories", page.query())).await
    }

    /// Sends a read, which needs no idempotency key.
    pub(crate) async fn read<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        parse(accept(self.send(&request).await?)?)
    }

    /// Sends a write and parses the response body.
    pub(crate) async fn write<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        parse(self.write_raw(request).await?)
    }

    /// Sends a write and returns the unparsed response.
    pub(crate) async fn write_raw(&self, request: Request) -> Result<Answer, Error> {
        accept(self.send_keyed(request).await?)
    }

    async fn send_keyed(&self, mut request: Request) -> Result<Answer, Error> {
        if self.key.is_some() {
            return self.send(&Request { key: self.key.clone(), ..request }).await;
        }
        let (began, call) = (Instant::now(), self.sessions.begin());
        self.set_key(&mut request, &call.sequence().new_key());
        let answer = self.send(&request).await?;
        // An error that gives the caller the key leaves the call unacknowledged, so that it can be retried.
        if answer.repeated.is_some() && answer.status >= 300 {
            return Ok(answer);
        }
        if answer.status != 422 || Problem::read(&answer.body).code != "idempotency_key_expired" {
            call.acknowledge();
            return Ok(answer);
        }
        // This machine's clock is far off, and no attempt was applied. A plain key needs no clock.
        self.set_key(&mut request, &uuid::Uuid::new_v4().to_string());
        let left = self.deadline.unwrap_or(self.transport.deadline()).saturating_sub(began.elapsed());
        Box::pin(self.with_deadline(left).send(&request)).await
    }

    fn set_key(&self, request: &mut Request, unique: &str) {
        let key = format!("{}{unique}", request.purpose.map_or("", Purpose::prefix));
        if let Some(watch) = &self.watch {
            *watch.lock() = Some(key.clone());
        }
        request.key = Some(key);
    }

    async fn send(&self, request: &Request) -> Result<Answer, Error> {
        let token = self.token.lock().clone();
        let deadline = self.deadline.unwrap_or(self.transport.deadline());
        self.transport.call(request, token.as_deref(), deadline).await
    }
}

fn accept(answer: Answer) -> Result<Answer, Error> {
    if (200..300).contains(&answer.status) {
        return Ok(answer);
    }
    let problem = Problem::read(&answer.body);
    Err(Error::Refused {
        status: answer.status,
        detail: problem.text().to_owned(),
        code: problem.code,
        field: problem.field.filter(|field| !field.is_empty()),
        repeated: answer.repeated,
    })
}

pub(crate) fn parse<T: DeserializeOwned>(answer: Answer) -> Result<T, Error> {
    serde_json::from_slice(&answer.body).map_err(|error| Error::BadAnswer(error.to_string()))
}
