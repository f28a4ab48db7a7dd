//! Who calls: a way to the marketplace, a session token, and what is said about the next call. What buyers and sellers have in common
//! is here; what only one of them can ask for is in `buyer` and `seller`.

use std::marker::PhantomData;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use agora_proto::{Purpose, SessionPool};
use parking_lot::Mutex;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;

use crate::error::Error;
use crate::model::{AccountCreated, Credentials, NewAccount, OpenedSession, Problem, Rating, Session};
use crate::options::ClientOptions;
use crate::transport::{Answer, Request, Transport};

/// What a client is at the marketplace: [`Buyer`](crate::Buyer) or [`Seller`](crate::Seller). Each has frontends of its own.
pub trait Role: Clone + 'static {
    /// `buyers` or `sellers`, as in the path of their accounts.
    const PEOPLE: &'static str;

    /// Which of the ids that may come with a session is that of this role.
    fn id(buyer: Option<u64>, seller: Option<u64>) -> Option<u64>;
}

/// Lets a command line extend the keys that a client makes, and print the current one when interrupted.
#[derive(Default)]
pub(crate) struct KeyWatch {
    pub suffix: String,
    pub current: Mutex<Option<String>>,
}

/// Somebody at the marketplace. Clones share the session.
#[derive(Clone)]
pub struct Client<R: Role> {
    transport: Transport,
    token: Arc<Mutex<Option<Arc<str>>>>,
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
    /// One who knows these frontends (`http://host:port`), all of them for this role. Nothing is sent yet.
    /// `https` servers are verified against the system's roots.
    ///
    /// # Errors
    /// There is no server among them, or one that is no address.
    pub fn new(servers: Vec<String>, options: ClientOptions) -> Result<Self, Error> {
        Ok(Self::over(Transport::new(&servers, options, None)?))
    }

    /// [`Client::new`] that, given a PEM file, trusts only the CAs in it and takes `host:port` for `https`.
    ///
    /// # Errors
    /// Those of [`Client::new`], or the file holds no certificate.
    pub fn with_ca_cert(
        servers: Vec<String>,
        options: ClientOptions,
        ca_cert: Option<&Path>,
    ) -> Result<Self, Error> {
        Ok(Self::over(Transport::new(&servers, options, ca_cert)?))
    }

    /// Another one, not logged in, who shares connections and what is known of the frontends' health.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Client { deadline: self.deadline, ..Self::over(self.transport.sibling()) }
    }

    fn over(transport: Transport) -> Self {
        // Shared, so that a program which makes a client for each call leaves no session behind with each.
        static SESSIONS: LazyLock<SessionPool> = LazyLock::new(SessionPool::default);
        let (token, sessions) = (Default::default(), SESSIONS.child());
        Client { transport, token, key: None, sessions, watch: None, deadline: None, role: PhantomData }
    }

    /// The same one, whose next change goes under this idempotency key instead of a fresh one. Make one for each call.
    #[must_use]
    pub fn with_key(&self, key: impl Into<String>) -> Self {
        Client { key: Some(key.into()), ..self.clone() }
    }

    /// The same one, making its keys from these client sessions.
    pub(crate) fn with_sessions(&self, sessions: SessionPool, watch: Arc<KeyWatch>) -> Self {
        Client { sessions, watch: Some(watch), ..self.clone() }
    }

    /// The same one, whose calls have this deadline.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Client { deadline: Some(deadline), ..self.clone() }
    }

    /// The token of the session, if there is one.
    #[must_use]
    pub fn token(&self) -> Option<String> {
        self.token.lock().as_deref().map(str::to_owned)
    }

    /// Takes up a session that was opened elsewhere, or forgets the one that there is.
    pub fn set_token(&self, token: Option<String>) {
        *self.token.lock() = token.map(Arc::from);
    }

    /// The frontend that this client stays with at present.
    #[must_use]
    pub fn server(&self) -> &str {
        self.transport.preferred_url()
    }

    /// The frontends that this client knows, each as [`server`](Self::server) tells it.
    pub fn servers(&self) -> impl Iterator<Item = &str> {
        self.transport.urls()
    }

    /// Lets the next call go to this frontend first, as [`server`](Self::server) told it; to one that was not given, never.
    pub fn begin_at(&self, server: &str) {
        self.transport.prefer(server);
    }

    /// Creates an account, and gives its id.
    ///
    /// # Errors
    /// `username_taken`, `invalid_field`, or see [`Error`].
    pub async fn create_account(&self, account: &NewAccount) -> Result<u64, Error> {
        let request = Request::change(Method::POST, format!("/{}", R::PEOPLE)).json(account)?;
        let created: AccountCreated = self.change(request).await?;
        Ok(created.user_id)
    }

    /// Opens a session, which all later calls of this client belong to.
    ///
    /// # Errors
    /// `bad_credentials`, or see [`Error`].
    pub async fn login(&self, username: &str, password: &str) -> Result<Session, Error> {
        self.open_session(&Credentials { username, password, token_format: None }).await
    }

    /// [`login`](Self::login) with a signed JWT for a token.
    ///
    /// # Errors
    /// `bad_credentials`, or see [`Error`].
    pub async fn login_with_jwt(&self, username: &str, password: &str) -> Result<Session, Error> {
        self.open_session(&Credentials { username, password, token_format: Some("jwt") }).await
    }

    async fn open_session(&self, credentials: &Credentials<'_>) -> Result<Session, Error> {
        let request = Request::change(Method::POST, "/sessions").json(credentials)?;
        let OpenedSession { token, buyer_id, seller_id, idle_timeout_s } =
            self.change(request.meant_as(Purpose::Login)).await?;
        // Frontends of both kinds open sessions; one of the other kind would be of no use here.
        let user_id = R::id(buyer_id, seller_id).ok_or_else(|| {
            Error::BadAnswer(format!("{} is not a frontend for {}", self.server(), R::PEOPLE))
        })?;
        self.set_token(Some(token.clone()));
        Ok(Session { token, user_id, idle_timeout_s })
    }

    /// Changes the password, and ends the user's other sessions.
    ///
    /// # Errors
    /// `bad_credentials`, `invalid_field`, or see [`Error`].
    pub async fn change_password(&self, current: &str, new: &str) -> Result<(), Error> {
        let body = json!({ "current_password": current, "new_password": new });
        self.change_answer(Request::change(Method::PUT, "/password").json(&body)?).await.map(drop)
    }

    /// Closes the account for good. A seller's items go off sale.
    ///
    /// # Errors
    /// `bad_credentials`, or see [`Error`].
    pub async fn close_account(&self, password: &str) -> Result<(), Error> {
        let body = json!({ "password": password });
        self.change_answer(Request::change(Method::POST, "/account/close").json(&body)?).await?;
        self.set_token(None);
        Ok(())
    }

    /// Ends the session, and drops the cart that it may have.
    ///
    /// # Errors
    /// `invalid_session`, or see [`Error`].
    pub async fn logout(&self) -> Result<(), Error> {
        let request = Request::change(Method::DELETE, "/session").meant_as(Purpose::Logout);
        let answer = self.send_keyed(request).await?;
        // A repeat finds the session ended by the attempt whose answer was lost.
        if !(answer.repeated.is_some() && answer.status == 401) {
            accept(answer)?;
        }
        self.set_token(None);
        Ok(())
    }

    /// Ends all sessions of this user, wherever they were opened.
    ///
    /// # Errors
    /// `invalid_session`, or see [`Error`].
    pub async fn logout_everywhere(&self) -> Result<(), Error> {
        self.change_answer(Request::change(Method::DELETE, "/sessions")).await?;
        self.set_token(None);
        Ok(())
    }

    /// What is known of a seller.
    ///
    /// # Errors
    /// `seller_not_found`, or see [`Error`].
    pub async fn seller_rating(&self, seller_id: u64) -> Result<Rating, Error> {
        self.read(Request::get(format!("/sellers/{seller_id}/rating"), Vec::new())).await
    }

    /// A call that changes nothing.
    pub(crate) async fn read<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        parse(accept(self.send(&request).await?)?)
    }

    /// A call that changes something and answers with a body.
    pub(crate) async fn change<T: DeserializeOwned>(&self, request: Request) -> Result<T, Error> {
        parse(self.change_answer(request).await?)
    }

    /// The same, for those who look at the status too.
    pub(crate) async fn change_answer(&self, request: Request) -> Result<Answer, Error> {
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
        let mut key = format!("{}{unique}", request.purpose.map_or("", Purpose::prefix));
        if let Some(watch) = &self.watch {
            key.push_str(&watch.suffix);
            *watch.current.lock() = Some(key.clone());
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
