//! Executes and records one client's operations.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_checker::history::{Action, Answer, Event, Outcome, Recorder};
use agora_clients::model::Session;
use agora_clients::{Error, Failure};
use agora_proto::{Purpose, SessionCall, SessionPool};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio_util::sync::CancellationToken;

/// How long a write with an unknown outcome is retried.
const RETRY_FOR: Duration = Duration::from_secs(90);

const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Driver {
    pub client: u32,
    pub rng: StdRng,
    /// The session that the client's calls belong to.
    pub session: Option<u32>,
    /// The cluster's CA, if TLS is on.
    pub ca_cert: Option<PathBuf>,
    client_sessions: SessionPool,
    recorder: Arc<Recorder>,
    pause_max: Duration,
    /// Abandons calls in flight.
    give_up: CancellationToken,
}

/// An operation's outcome.
#[derive(Debug)]
pub(super) enum Done<T> {
    Ok(T),
    /// It had no effect.
    Failed,
    /// It may have taken effect, or still may.
    Unknown,
}

/// The result of a write after all retries.
struct Retried<T> {
    result: Result<T, Error>,
    /// It failed, but may have taken effect.
    unknown: bool,
}

impl<T> From<Retried<T>> for Done<T> {
    fn from(retried: Retried<T>) -> Self {
        match retried.result {
            Ok(result) => Done::Ok(result),
            Err(_) if retried.unknown => Done::Unknown,
            Err(_) => Done::Failed,
        }
    }
}

impl<T> Done<T> {
    pub fn ok(self) -> Option<T> {
        match self {
            Done::Ok(result) => Some(result),
            Done::Failed | Done::Unknown => None,
        }
    }
}

impl Driver {
    pub fn new(
        client: u32,
        seed: u64,
        recorder: Arc<Recorder>,
        pause_max: Duration,
        give_up: CancellationToken,
        ca_cert: Option<PathBuf>,
    ) -> Self {
        // One random stream per client, so that adding a client does not change the others' choices.
        let seed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(u64::from(client));
        Driver {
            client,
            rng: StdRng::seed_from_u64(seed),
            session: None,
            ca_cert,
            client_sessions: SessionPool::default(),
            recorder,
            pause_max,
            give_up,
        }
    }

    pub fn random(&mut self, below: u64) -> u64 {
        self.rng.random_range(0..below.max(1))
    }

    /// Sleeps for a random think time. Returns false if the client should stop.
    pub async fn think(&mut self, stop: &CancellationToken) -> bool {
        let pause = self.pause_max.mul_f64(self.rng.random::<f64>());
        tokio::select! {
            () = stop.cancelled() => false,
            () = tokio::time::sleep(pause) => !stop.is_cancelled() && !self.recorder.full().is_cancelled(),
        }
    }

    /// Executes and records a read.
    pub async fn read<T>(
        &self,
        action: Action,
        key: impl Into<String>,
        call: impl Future<Output = Result<T, Error>>,
        answer: impl FnOnce(&T) -> Answer,
    ) -> Option<T> {
        let start_ns = self.recorder.now_ns();
        let result = match self.give_up.run_until_cancelled(call).await {
            Some(result) => result,
            None => Err(abandoned(1, None)),
        };
        self.count_error(&result);
        let answer = match &result {
            Ok(result) => answer(result),
            Err(error) => error_answer(error),
        };
        let outcome = if result.is_ok() { Outcome::Ok } else { Outcome::Fail };
        self.record(action, key.into(), answer, outcome, start_ns);
        result.ok()
    }

    /// Executes and records a write. `call` gets the idempotency key, and is retried while its outcome is
    /// unknown.
    pub async fn write<T, F: Future<Output = Result<T, Error>>>(
        &self,
        action: Action,
        key: impl Into<String>,
        call: impl Fn(String) -> F,
        answer: impl FnOnce(&T) -> Answer,
    ) -> Done<T> {
        let start_ns = self.recorder.now_ns();
        let done = self.retry(&action, call).await;
        self.record_write(&done, action, key.into(), answer, start_ns);
        done.into()
    }

    /// Executes a login, and attributes later operations to its session. Returns whether it succeeded.
    pub async fn login<F: Future<Output = Result<Session, Error>>>(
        &mut self,
        action: Action,
        key: impl Into<String>,
        call: impl Fn(String) -> F,
    ) -> bool {
        let start_ns = self.recorder.now_ns();
        let done = self.retry(&action, call).await;
        self.session = done.result.is_ok().then(|| self.recorder.new_session());
        let answer = |session: &Session| Answer::User { user_id: session.user_id };
        self.record_write(&done, action, key.into(), answer, start_ns);
        self.session.is_some()
    }

    async fn retry<T, F: Future<Output = Result<T, Error>>>(
        &self,
        action: &Action,
        call: impl Fn(String) -> F,
    ) -> Retried<T> {
        let give_up = Instant::now() + RETRY_FOR;
        // Half of the calls run in client sessions, so that both kinds of deduplication meet the faults.
        let numbered = rand::random_bool(0.5).then(|| self.client_sessions.begin());
        let idempotency_key = fresh_key(action, numbered.as_ref());
        let (mut unknown, mut attempts) = (false, 0);
        let result = loop {
            attempts += 1;
            let called = self.give_up.run_until_cancelled(call(idempotency_key.clone())).await;
            let Some(result) = called else {
                // The abandoned attempt may still take effect.
                unknown = true;
                break Err(abandoned(attempts, Some(idempotency_key)));
            };
            self.count_error(&result);
            unknown = match &result {
                Err(error) if error.is_the_one_answer() => false,
                Err(error) => unknown || error.may_have_happened(),
                Ok(_) => false,
            };
            let open = matches!(&result, Err(Error::OutcomeUnknown(_) | Error::BadAnswer(_)))
                || (unknown && matches!(&result, Err(Error::Unavailable(_))));
            if !open || Instant::now() >= give_up {
                break result;
            }
            self.give_up.run_until_cancelled(tokio::time::sleep(RETRY_DELAY)).await;
        };
        numbered.into_iter().for_each(SessionCall::acknowledge);
        Retried { unknown: unknown && result.is_err(), result }
    }

    fn record_write<T>(
        &self,
        done: &Retried<T>,
        action: Action,
        key: String,
        answer: impl FnOnce(&T) -> Answer,
        start_ns: u64,
    ) {
        let (outcome, answer) = match &done.result {
            Ok(result) => (Outcome::Ok, answer(result)),
            Err(error) => (if done.unknown { Outcome::Info } else { Outcome::Fail }, error_answer(error)),
        };
        self.record(action, key, answer, outcome, start_ns);
    }

    /// Counts unanswered calls, including refusals that leave the outcome unknown and `purchase_failed`,
    /// which no business rule causes.
    fn count_error<T>(&self, result: &Result<T, Error>) {
        // An abandoned call might still have been answered.
        if let Err(error) = result
            && !self.give_up.is_cancelled()
            && (error.code().is_none_or(|code| code == "purchase_failed") || error.may_have_happened())
        {
            self.recorder.add_error(error);
        }
    }

    fn record(&self, action: Action, key: String, answer: Answer, outcome: Outcome, start_ns: u64) {
        let end_ns = (outcome != Outcome::Info).then(|| self.recorder.now_ns());
        let Driver { client, session, .. } = *self;
        self.recorder.add(Event { client, session, action, key, answer, outcome, start_ns, end_ns });
    }
}

/// Half of the eligible keys get a purpose prefix, which takes another code path in the frontends.
fn fresh_key(action: &Action, numbered: Option<&SessionCall>) -> String {
    let purpose = match action {
        Action::LoginSeller | Action::LoginBuyer => Some(Purpose::Login),
        Action::LogoutSeller | Action::LogoutBuyer => Some(Purpose::Logout),
        Action::GiveFeedback(_) => Some(Purpose::Feedback),
        _ => None,
    };
    let random = uuid::Uuid::new_v4();
    let prefix = purpose.filter(|_| random.as_u128().is_multiple_of(2)).map_or("", Purpose::prefix);
    format!("{prefix}{}", numbered.map_or(random.to_string(), |call| call.sequence().new_key()))
}

/// The error for an abandoned call.
fn abandoned(attempts: u32, key: Option<String>) -> Error {
    let reason = "the run ended before the answer".to_owned();
    Error::OutcomeUnknown(Failure { reason, code: None, attempts, elapsed: Duration::ZERO, key })
}

fn error_answer(error: &Error) -> Answer {
    match error {
        Error::Refused { code, .. } => Answer::Refused { code: code.clone() },
        error => Answer::None { error: error.to_string() },
    }
}
