//! What the requests of one frontend share, and what each of them carries along.

use std::convert::Infallible;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_net::{CertRole, Credentials, Dialer};
use agora_process::{ClusterFile, Endpoint};
use agora_proto::common::{Code, Role};
use agora_proto::customer::{self, GetSession, TouchSession, command, query, response};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use tokio::sync::OnceCell;
use tokio_util::task::TaskTracker;

use crate::databases::{Databases, Failure, Keyed, expected};
use crate::jwt::Signer;
use crate::passwords::Passwords;
use crate::payment::{PaymentClient, PaymentTimeouts};
use crate::problem::Problem;
use crate::rest::key::Scope;
use crate::rest::token::{Token, bearer, credential, invalid_session};
use crate::server::connections::Peer;
use crate::server::health;
use crate::server::observe::AccessLog;
use crate::server::places::Places;
use crate::server::rates::{Client, Rates};
use crate::server::sessions::Sessions;

/// How long a request may take that has to wait for more than the databases: a purchase.
pub const REQUEST_TIME: Duration = Duration::from_secs(10);

/// One in so many requests may be a purchase. When payments take long, purchases must not leave the others without a place.
const REQUESTS_PER_PURCHASE: usize = 2;

/// Per address. Each takes a thread and megabytes of memory.
const IMPORTS_IN_FLIGHT: usize = 2;

/// How long one try to pay may take. Several fit into a request.
const PAYMENT_TIMEOUTS: PaymentTimeouts =
    PaymentTimeouts { connect: Duration::from_secs(1), request: Duration::from_secs(2) };

/// A frontend: no state but its connections.
pub struct App {
    /// Whose frontend this is.
    pub role: Role,
    /// Both databases.
    pub databases: Databases,
    /// The hashing of passwords.
    pub passwords: Passwords,
    /// The shortest new password, in characters.
    pub min_password_length: usize,
    /// The cluster's JWT key, fetched on first use.
    pub signer: OnceCell<Signer>,
    /// The financial service. Only buyers pay, but any frontend finishes purchases that were left.
    pub payments: PaymentClient,
    /// For requests under way.
    pub admission: Arc<Places>,
    /// For purchases under way, also of clients who have left.
    pub tills: Arc<Places>,
    /// For spreadsheets being checked.
    pub imports: Arc<Places>,
    /// How many more requests each client may make just now.
    pub rates: Rates,
    /// Sessions that were looked up lately, and whose they are.
    pub sessions: Sessions,
    /// Whether the databases answer.
    pub readiness: health::Shared<Result<(), Problem>>,
    /// How long the databases may take to answer a request.
    pub patience: Duration,
    /// Purchases under way or being finished: they go on when their client leaves, and a stopping frontend waits for them.
    pub purchases: TaskTracker,
    /// Whether requests are logged.
    pub access_log: AccessLog,
}

impl App {
    /// A frontend of this cluster. Connects lazily.
    ///
    /// # Errors
    /// The password hashing or the payment client can't be set up.
    pub fn new(
        role: Role,
        cluster: &ClusterFile,
        credentials: Option<&Credentials>,
    ) -> anyhow::Result<Arc<Self>> {
        let nodes = |endpoints: &[Endpoint]| {
            endpoints.iter().map(|e| (e.name.clone(), e.address)).collect::<Vec<_>>()
        };
        let options = || agora_db_client::Options {
            moves: cluster.moves.clone(),
            ..agora_db_client::Options::default()
        };
        let dialer = |server| Dialer::new(credentials, server);
        let bank = format!("{}/", cluster.url(cluster.financial.address));
        Ok(Arc::new(App {
            role,
            databases: Databases {
                customer: agora_db_client::Database::connect_with(
                    nodes(&cluster.customer),
                    options(),
                    dialer(CertRole::Customer),
                ),
                product: agora_db_client::Database::connect_with(
                    nodes(&cluster.product),
                    options(),
                    dialer(CertRole::Product),
                ),
            },
            min_password_length: cluster.accounts.min_password_length,
            signer: OnceCell::new(),
            passwords: Passwords::new(cluster.admission.password_hashes)?,
            payments: PaymentClient::with_dialer(bank, PAYMENT_TIMEOUTS, &dialer(CertRole::Financial))?,
            admission: Places::new(cluster.admission.frontend_requests),
            tills: Places::new(cluster.admission.frontend_requests / REQUESTS_PER_PURCHASE),
            imports: Places::new(IMPORTS_IN_FLIGHT),
            rates: Rates::new(cluster.admission.client_requests_per_s),
            sessions: Sessions::default(),
            readiness: health::Shared::default(),
            patience: Duration::from_millis(cluster.admission.answer_within_ms),
            purchases: TaskTracker::new(),
            access_log: AccessLog(cluster.http.access_log),
        }))
    }
}

/// After so long without an answer callers go elsewhere.
const CALLERS_LISTEN: Duration = Duration::from_secs(5);

/// When a request arrived. Put into the request.
#[derive(Clone, Copy, Debug)]
pub struct Arrival(pub Instant);

/// The frontend and the deadline of one request.
#[derive(Clone)]
pub struct Context {
    app: Arc<App>,
    arrival: Instant,
    /// When it must have been answered.
    pub deadline: Instant,
    /// From whose address it came.
    pub address: Client,
}

impl Context {
    /// For a request that has to wait for more than the databases.
    pub fn patient(self) -> Self {
        Context { deadline: self.arrival + REQUEST_TIME, ..self }
    }

    /// With as much time from now on as there was at first, as long as the caller listens: for what follows a wait that has a bound
    /// of its own, as for the request's body, or for a password's hash.
    pub fn afresh(&self) -> Self {
        let deadline = (Instant::now() + self.patience).min(self.arrival + CALLERS_LISTEN);
        Context { deadline, ..self.clone() }
    }

    /// With half of the time that is left, for what must not take the request's own.
    pub fn hurried(&self) -> Self {
        let now = Instant::now();
        Context { deadline: now + self.deadline.saturating_duration_since(now) / 2, ..self.clone() }
    }

    /// The cluster's JWT key.
    ///
    /// # Errors
    /// It is not cached yet, and the customer database does not give it.
    pub async fn signer(&self) -> Result<&Signer, Problem> {
        self.signer.get_or_try_init(|| Signer::fetch(&self.databases, self.deadline)).await
    }

    /// The frontend, for what outlives the request.
    pub fn app(&self) -> &Arc<App> {
        &self.app
    }
}

impl Deref for Context {
    type Target = App;

    fn deref(&self) -> &App {
        &self.app
    }
}

impl FromRequestParts<Arc<App>> for Context {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Infallible> {
        let arrival = parts.extensions.get::<Arrival>().map_or_else(Instant::now, |arrival| arrival.0);
        let address = Peer::client(&parts.extensions);
        Ok(Context { app: Arc::clone(app), arrival, deadline: arrival + app.patience, address })
    }
}

/// Who is calling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The id of the buyer or seller.
    pub id: u64,
    /// Within which its idempotency keys are its own.
    pub scope: Scope,
}

impl User {
    fn new(role: Role, id: u64) -> Self {
        User { id, scope: Scope::user(role, id) }
    }
}

impl Context {
    /// Whose session this is. Its use is on record before the caller gets to do anything, because only recorded use keeps a
    /// session alive; that costs a write at most once in a while.
    ///
    /// # Errors
    /// `invalid_session`, `wrong_role`, or the customer database does not answer.
    pub async fn user(&self, token: &Token) -> Result<User, Problem> {
        let asked = Instant::now();
        let question = query::Body::GetSession(GetSession { token_hash: token.hash() });
        let answer = self.databases.ask_customer(self.deadline, question).await;
        let session = expected!(customer::Session, answer.map_err(of_session)?)?;
        let is_ours = session.role() == self.role;
        let user = is_ours.then_some(session.user_id);
        // Nobody goes by it before this use is on record, if it is to be.
        self.sessions.saw(token, user.filter(|_| !session.touch_due), asked);
        if !is_ours {
            let ours = if self.role == Role::Buyer { "buyer" } else { "seller" };
            return Err(Problem::new(
                Code::WrongRole,
                format!("this frontend serves {ours}s, and the session does not belong to a {ours}"),
            ));
        }
        if session.touch_due {
            let touch = TouchSession { token_hash: token.hash(), touched_ms: Some(session.touched_ms) };
            let touch = command::Body::TouchSession(touch);
            self.databases.change_customer(self.deadline, None, touch).await.map_err(of_touch)?;
            self.sessions.saw(token, user, asked);
        }
        Ok(User::new(self.role, session.user_id))
    }

    /// Whose session this is now that the whole request is there, and as much time for what it wants as if it had just come.
    ///
    /// # Errors
    /// Those of [`Context::user`].
    pub async fn user_afresh(&self, token: &Token) -> Result<(Self, User), Problem> {
        let user = self.afresh().user(token).await?;
        Ok((self.afresh(), user))
    }

    /// Whose session this is, and an answer that does not depend on it: both are looked up at the same time. Without a session the
    /// answer is thrown away, be it an error or not.
    ///
    /// # Errors
    /// Those of [`Context::user`], then those of the answer.
    pub async fn user_and<T>(
        &self,
        token: &Token,
        answer: impl Future<Output = Result<T, Problem>>,
    ) -> Result<(User, T), Problem> {
        let (user, answer) = tokio::join!(self.user(token), answer);
        Ok((user?, answer?))
    }

    /// An answer of the customer database that depends on the session, which is therefore not looked up if it was a moment ago.
    ///
    /// # Errors
    /// Those of [`Context::user`], then those of the answer.
    pub async fn within<T>(
        &self,
        token: &Token,
        answer: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        if self.sessions.user(token, Instant::now()).is_none() {
            return self.user_and(token, answer).await.map(|(_, answer)| answer);
        }
        match answer.await {
            Ok(answer) => Ok(answer),
            Err(problem) => Err(self.unless_ended(token, problem).await),
        }
    }

    /// Who is calling, and for what, to have the customer database [do](Context::act) it. That looks at the session by itself, so one that
    /// was looked up here a moment ago is not looked up before. Only for a request that is wrong it is: who has no session is told just that.
    ///
    /// # Errors
    /// Those of [`Context::user`], then those of the request.
    pub async fn caller<T>(
        &self,
        token: Token,
        request: impl Future<Output = Result<T, Problem>>,
    ) -> Result<(Caller, T), Problem> {
        let Some(id) = self.sessions.user(&token, Instant::now()) else {
            let (user, request) = self.user_and(&token, request).await?;
            return Ok((Caller { token, user }, request));
        };
        match request.await {
            Ok(request) => Ok((Caller { token, user: User::new(self.role, id) }, request)),
            Err(problem) => Err(self.unless_ended(&token, problem).await),
        }
    }

    /// What a caller is told whose session nobody has looked up for this request: that it has ended, or else this.
    pub async fn unless_ended(&self, token: &Token, problem: Problem) -> Problem {
        // A database that can't answer, or has no room, is not asked again for that.
        if problem.code() == "unavailable" {
            return problem;
        }
        // What was tried may have taken all of the time.
        let deadline = self.deadline.max(self.afresh().deadline);
        Context { deadline, ..self.clone() }.user(token).await.err().unwrap_or(problem)
    }

    /// Has the customer database do something in the caller's name, if the session has not ended.
    ///
    /// # Errors
    /// See [`Failure`].
    pub async fn act(
        &self,
        caller: &Caller,
        keyed: Keyed,
        body: command::Body,
    ) -> Result<response::Body, Failure> {
        let command = customer::Command {
            session: caller.token.hash(),
            body: Some(body),
            ..customer::Command::default()
        };
        let done = self.databases.command_customer(self.deadline, &keyed, command).await;
        if matches!(&done, Err(Failure::Refused(refusal)) if refusal.code() == Code::InvalidSession) {
            self.sessions.forget(&caller.token);
        }
        done
    }
}

fn of_session(failure: Failure) -> Problem {
    match failure {
        Failure::Refused(refusal) if refusal.code() == Code::InvalidSession => invalid_session(),
        other => other.into(),
    }
}

/// Whether a touch took effect matters to nobody: of what the caller wanted, nothing happened.
fn of_touch(failure: Failure) -> Problem {
    match failure {
        Failure::Call(error @ agora_db_client::CallError::OutcomeUnknown(_)) => {
            tracing::warn!(%error, "could not record the use of a session");
            Problem::unavailable("the customer database can't be reached now; nothing happened")
        }
        other => of_session(other),
    }
}

/// Who is calling, and by which session.
pub struct Caller {
    /// What the caller showed.
    pub token: Token,
    /// Who it is.
    pub user: User,
}

impl FromRequestParts<Arc<App>> for Token {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        let token = bearer(&parts.headers)?;
        if credential(&parts.headers)?.contains('.') {
            let Ok(context) = Context::from_request_parts(parts, app).await;
            if !Box::pin(context.signer()).await?.verifies(credential(&parts.headers)?) {
                return Err(invalid_session());
            }
        }
        Ok(token)
    }
}

/// The session is looked up before anything else of the request is looked at.
impl FromRequestParts<Arc<App>> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        let token = Token::from_request_parts(parts, app).await?;
        let Ok(context) = Context::from_request_parts(parts, app).await;
        let user = context.user(&token).await?;
        Ok(Caller { token, user })
    }
}
