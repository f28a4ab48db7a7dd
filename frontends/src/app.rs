//! A frontend's shared state, and the per-request context with its deadline and authentication.

use std::convert::Infallible;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use agora_db_client::{CallError, Database, Options, ShopView};
use agora_net::{CertRole, Dialer, Proof};
use agora_proto::common::{Code, Role};
use agora_proto::v1::customer::{self, GetSession, TouchSession, command, query, response};
use agora_runtime::http::{Client, ConcurrencyLimit, Peer};
use agora_runtime::{ClusterConfig, Endpoint, Shop, connections_possible};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use tokio_util::task::TaskTracker;

use crate::auth::jwt::KeySet;
use crate::auth::key_cache::KeyCache;
use crate::auth::passwords::Passwords;
use crate::auth::session_cache::SessionCache;
use crate::auth::token::{Token, bearer, credential, invalid_session};
use crate::bank::Bank;
use crate::databases::{Databases, Failure, Keyed, expected};
use crate::feed::listeners::Listeners;
use crate::idempotency::Scope;
use crate::origins::Origins;
use crate::payment::{PaymentClient, PaymentTimeouts};
use crate::problem::Problem;
use crate::rate_limit::RateLimiter;
use crate::single_flight::SingleFlight;

/// The deadline of requests that wait for more than the databases, such as purchases.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

const CONNECTIONS_MAX: usize = 8_192;

/// Limits purchases to a share of the request permits, so that slow payments cannot starve other requests.
const REQUESTS_PER_PURCHASE: usize = 2;

/// Per address. Each takes a thread and megabytes of memory.
const IMPORTS_IN_FLIGHT: usize = 2;

/// Per attempt. Several attempts fit into a request.
const PAYMENT_TIMEOUTS: PaymentTimeouts =
    PaymentTimeouts { connect: Duration::from_secs(1), request: Duration::from_secs(2) };

/// How the cluster file's currency last compared with the shop's.
#[derive(Default)]
pub struct Agreement {
    /// Neither of these two is set until the product database has answered.
    pub holds: AtomicBool,
    pub differs: AtomicBool,
    /// The shop has items in this currency.
    pub is_final: AtomicBool,
}

/// State shared by all requests. None of it needs to survive a restart.
pub struct App {
    pub role: Role,
    pub databases: Databases,
    /// Which shop the databases and the payments belong to.
    pub view: ShopView,
    pub passwords: Passwords,
    /// The shortest new password, in characters.
    pub min_password_length: usize,
    pub jwt_keys: KeyCache,
    /// Seller frontends need it too, because they also recover abandoned purchases.
    pub payments: Bank,
    /// As far as the limit on open files allows.
    pub connections_max: usize,
    /// Requests that wait for order events.
    pub listeners: Arc<Listeners>,
    /// Requests in flight.
    pub request_limit: Arc<ConcurrencyLimit>,
    /// Purchases in flight, including those whose client has disconnected.
    pub purchase_limit: Arc<ConcurrencyLimit>,
    /// Spreadsheets being checked.
    pub import_limit: Arc<ConcurrencyLimit>,
    pub rates: RateLimiter,
    pub sessions: SessionCache,
    /// The result of the latest `/readyz` check.
    pub readiness: SingleFlight<Result<(), Problem>>,
    /// Set once both databases were seen at the cluster version that readiness needs.
    pub has_versions: tokio::sync::OnceCell<()>,
    /// How long the databases may take to answer a request.
    pub database_timeout: Duration,
    /// Saga tasks. They outlive their request, and graceful shutdown waits for them.
    pub purchases: TaskTracker,
    pub access_log: bool,
    pub shop: Shop,
    pub currency: Agreement,
    pub(crate) origins: Origins,
}

impl App {
    /// Connects lazily.
    ///
    /// # Errors
    /// The password hasher or the payment client can't be set up.
    pub fn new(role: Role, cluster: &ClusterConfig, proof: &Proof) -> anyhow::Result<Arc<Self>> {
        let nodes = |endpoints: &[Endpoint]| {
            endpoints.iter().map(|e| (e.name.clone(), e.address.clone())).collect::<Vec<_>>()
        };
        let options = || Options { moves: cluster.moves.clone(), ..Options::default() };
        let dialer = |server| Dialer::new(proof, server);
        let view = ShopView::default();
        let databases = Databases {
            customer: Database::of_shop(
                nodes(&cluster.customer),
                options(),
                dialer(CertRole::Customer),
                &view,
            ),
            product: Database::of_shop(nodes(&cluster.product), options(), dialer(CertRole::Product), &view),
        };
        let payments = PaymentClient::for_cluster(cluster, PAYMENT_TIMEOUTS, &dialer(CertRole::Financial))?;
        let connections_max = connections_possible(CONNECTIONS_MAX);
        Ok(Arc::new(App {
            role,
            connections_max,
            origins: Origins::new(cluster, role),
            listeners: Listeners::new(connections_max),
            payments: Bank::new(&payments, &view),
            view,
            databases,
            min_password_length: cluster.accounts.min_password_length,
            jwt_keys: KeyCache::default(),
            passwords: Passwords::new(cluster.admission.password_hashes)?,
            request_limit: ConcurrencyLimit::new(cluster.admission.frontend_requests),
            purchase_limit: ConcurrencyLimit::new(
                cluster.admission.frontend_requests / REQUESTS_PER_PURCHASE,
            ),
            import_limit: ConcurrencyLimit::new(IMPORTS_IN_FLIGHT),
            rates: RateLimiter::new(cluster.admission.client_requests_per_s),
            sessions: SessionCache::default(),
            readiness: SingleFlight::default(),
            has_versions: Default::default(),
            database_timeout: Duration::from_millis(cluster.admission.answer_within_ms),
            purchases: TaskTracker::new(),
            access_log: cluster.http.access_log,
            shop: cluster.shop,
            currency: Agreement::default(),
        }))
    }
}

/// Clients fail over after this long without a response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// A request extension with the time of admission.
#[derive(Clone, Copy, Debug)]
pub struct Arrival(pub Instant);

/// The frontend and the deadline of one request.
#[derive(Clone)]
pub struct Context {
    app: Arc<App>,
    arrival: Instant,
    pub deadline: Instant,
    /// The client's address.
    pub address: Client,
}

impl Context {
    /// For requests that wait for more than the databases.
    pub(crate) fn extend_deadline(self) -> Self {
        Context { deadline: self.arrival + REQUEST_TIMEOUT, ..self }
    }

    /// Restarts the database timeout, up to `CLIENT_TIMEOUT` after arrival. Use it after a wait with its own
    /// bound, such as for the body or a password hash.
    pub(crate) fn renew_deadline(&self) -> Self {
        let deadline = (Instant::now() + self.database_timeout).min(self.arrival + CLIENT_TIMEOUT);
        Context { deadline, ..self.clone() }
    }

    /// For a further call on behalf of a request that has waited for long.
    pub fn anew(&self) -> Self {
        let arrival = Instant::now();
        Context { arrival, deadline: arrival + self.database_timeout, ..self.clone() }
    }

    /// Halves the remaining time, for best-effort calls that must not exhaust it.
    pub(crate) fn halve_deadline(&self) -> Self {
        let now = Instant::now();
        Context { deadline: now + self.deadline.saturating_duration_since(now) / 2, ..self.clone() }
    }

    /// The cluster's JWT keys as they are now.
    ///
    /// # Errors
    /// The customer database is unavailable.
    pub(crate) async fn fetch_jwt_keys(&self) -> Result<Arc<KeySet>, Problem> {
        self.jwt_keys.fetch(&self.databases, self.deadline).await
    }

    /// For tasks that outlive the request.
    pub(crate) fn app(&self) -> &Arc<App> {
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
        Ok(Context { app: Arc::clone(app), arrival, deadline: arrival + app.database_timeout, address })
    }
}

/// An authenticated buyer or seller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub id: u64,
    /// The namespace of the user's idempotency keys.
    pub scope: Scope,
}

impl User {
    fn new(role: Role, id: u64) -> Self {
        User { id, scope: Scope::user(role, id) }
    }
}

impl Context {
    /// Authenticates a token against the customer database. If a touch is due, it is written before
    /// returning, because only recorded activity keeps a session alive.
    ///
    /// # Errors
    /// `invalid_session`, `wrong_role`, or the customer database is unavailable.
    pub async fn user(&self, token: &Token) -> Result<User, Problem> {
        let checked = Instant::now();
        let query = query::Body::GetSession(GetSession { token_hash: token.hash() });
        let answer = self.databases.query_customer(self.deadline, query).await;
        let session = expected!(customer::Session, answer.map_err(session_problem)?)?;
        let is_ours = session.role() == self.role;
        let user = is_ours.then_some(session.user_id);
        // Don't cache the user until a due touch is written.
        self.sessions.insert(token, user.filter(|_| !session.touch_due), checked);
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
            self.databases.change_customer(self.deadline, None, touch).await.map_err(touch_problem)?;
            self.sessions.insert(token, user, checked);
        }
        Ok(User::new(self.role, session.user_id))
    }

    /// Checks the signature and the expiry of a bearer token that is a JWT.
    pub(crate) async fn verify_if_jwt(&self, credential: &str) -> Result<(), Problem> {
        let is_valid = !credential.contains('.')
            || self.jwt_keys.verifies(credential, &self.databases, self.deadline).await?;
        if is_valid { Ok(()) } else { Err(invalid_session()) }
    }

    /// Authenticates after the body has arrived. Renews the deadline before and after.
    pub(crate) async fn user_after_body(&self, token: &Token) -> Result<(Self, User), Problem> {
        let user = self.renew_deadline().user(token).await?;
        Ok((self.renew_deadline(), user))
    }

    /// Authenticates concurrently with `work`, which must not depend on the user. An authentication error
    /// takes precedence over its result.
    pub(crate) async fn user_and<T>(
        &self,
        token: &Token,
        work: impl Future<Output = Result<T, Problem>>,
    ) -> Result<(User, T), Problem> {
        let (user, answer) = futures::future::join(self.user(token), work).await;
        Ok((user?, answer?))
    }

    /// Runs a query in which the customer database checks the session itself, so a cached session needs no
    /// lookup. An authentication error takes precedence.
    pub async fn in_session<T>(
        &self,
        token: &Token,
        work: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        if self.sessions.user(token, Instant::now()).is_none() {
            return self.user_and(token, work).await.map(|(_, answer)| answer);
        }
        match work.await {
            Ok(answer) => Ok(answer),
            Err(problem) => Err(self.auth_error_or(token, problem).await),
        }
    }

    /// Identifies the caller and validates the request, in preparation for [`Context::execute_as`].
    ///
    /// That command checks the session itself, so a cached session is looked up only if the request is
    /// invalid: an authentication error takes precedence.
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
            Err(problem) => Err(self.auth_error_or(&token, problem).await),
        }
    }

    /// For a request that skipped the session lookup: returns the authentication error if there is one, else
    /// `problem`.
    pub(crate) async fn auth_error_or(&self, token: &Token, problem: Problem) -> Problem {
        // Don't add load to an unreachable or overloaded database.
        if problem.code() == "unavailable" {
            return problem;
        }
        // The failed call may have used up the deadline.
        let deadline = self.deadline.max(self.renew_deadline().deadline);
        Context { deadline, ..self.clone() }.user(token).await.err().unwrap_or(problem)
    }

    /// Executes a customer command on the condition that the caller's session is still valid.
    pub(crate) async fn execute_as(
        &self,
        caller: &Caller,
        keyed: Keyed,
        body: command::Body,
    ) -> Result<response::Body, Failure> {
        let command =
            customer::Command { session: caller.token.hash(), body: Some(body), ..Default::default() };
        let done = self.databases.command_customer(self.deadline, &keyed, command).await;
        if matches!(&done, Err(Failure::Refused(refusal)) if refusal.code() == Code::InvalidSession) {
            self.sessions.remove(&caller.token);
        }
        done
    }
}

fn session_problem(failure: Failure) -> Problem {
    match failure {
        Failure::Refused(refusal) if refusal.code() == Code::InvalidSession => invalid_session(),
        other => other.into(),
    }
}

/// An unknown outcome of the touch is harmless: the caller's own operation has not started.
fn touch_problem(failure: Failure) -> Problem {
    match failure {
        Failure::Call(error @ CallError::OutcomeUnknown(_)) => {
            tracing::warn!(%error, "could not record the use of a session");
            Problem::unavailable("the customer database can't be reached now; nothing happened")
        }
        other => session_problem(other),
    }
}

/// A user and their session.
pub struct Caller {
    pub token: Token,
    pub user: User,
}

impl FromRequestParts<Arc<App>> for Token {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        let token = bearer(&parts.headers)?;
        let Ok(context) = Context::from_request_parts(parts, app).await;
        context.verify_if_jwt(credential(&parts.headers)?).await?;
        Ok(token)
    }
}

/// Authenticates before later extractors validate the request.
impl FromRequestParts<Arc<App>> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        let token = Token::from_request_parts(parts, app).await?;
        let Ok(context) = Context::from_request_parts(parts, app).await;
        let user = context.user(&token).await?;
        Ok(Caller { token, user })
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use tokio::net::TcpListener;

    use super::*;

    const DATABASE_TIMEOUT: Duration = Duration::from_millis(500);

    /// A request at a frontend whose databases never answer.
    async fn request_at(silent: &TcpListener, arrival: Instant) -> Context {
        let address = silent.local_addr().unwrap();
        let mut config = ClusterConfig::standard("unused".into(), || (address.ip(), address.port()).into());
        config.admission.answer_within_ms = DATABASE_TIMEOUT.as_millis().try_into().unwrap();
        let app = App::new(Role::Buyer, &config, &Default::default()).unwrap();
        let (mut parts, ()) = Request::builder().extension(Arrival(arrival)).body(()).unwrap().into_parts();
        let Ok(context) = Context::from_request_parts(&mut parts, &app).await;
        context
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_a_database_no_longer_than_configured() {
        let (silent, arrival) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), tokio::time::Instant::now());
        let context = request_at(&silent, arrival.into_std()).await;
        assert_eq!(context.user(&Token::of([7; 16])).await.unwrap_err().code(), "unavailable");
        assert!(arrival.elapsed() <= DATABASE_TIMEOUT + Duration::from_millis(5), "{:?}", arrival.elapsed());
    }

    #[tokio::test]
    async fn a_renewed_deadline_starts_again_but_ends_before_the_client_fails_over() {
        let (silent, now) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Instant::now());
        for waited in [2 * DATABASE_TIMEOUT, CLIENT_TIMEOUT] {
            let arrival = now.checked_sub(waited).unwrap();
            let renewed = request_at(&silent, arrival).await.renew_deadline().deadline;
            let latest = (Instant::now() + DATABASE_TIMEOUT).min(arrival + CLIENT_TIMEOUT);
            assert!(((now + DATABASE_TIMEOUT).min(latest)..=latest).contains(&renewed), "{waited:?}");
        }
    }
}
