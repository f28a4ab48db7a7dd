//! Executes and records one client's operations.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_checker::history::{Action, Answer, Event, Outcome, Recorder};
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
    client_sessions: SessionPool,
    recorder: Arc<Recorder>,
    pause_max: Duration,
    /// Abandons calls in flight.
    give_up: CancellationToken,
}

/// An operation's outcome.
#[derive(Debug, PartialEq)]
pub(super) enum Done {
    Ok(Answer),
    /// It had no effect.
    Failed,
    /// It may have taken effect, or still may.
    Unknown,
}

impl Done {
    pub fn is_ok(&self) -> bool {
        matches!(self, Done::Ok(_))
    }
}

/// The result of a call after all retries.
struct Retried {
    result: Result<Answer, Error>,
    /// It failed, but may have taken effect.
    unknown: bool,
}

/// One attempt at a call, with the response in the history's terms.
pub(super) trait Attempt: Future<Output = Result<Answer, Error>> {}

impl<F: Future<Output = Result<Answer, Error>>> Attempt for F {}

impl Driver {
    pub fn new(
        client: u32,
        seed: u64,
        recorder: Arc<Recorder>,
        pause_max: Duration,
        give_up: CancellationToken,
    ) -> Self {
        // One random stream per client, so that adding a client does not change the others' choices.
        let seed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(u64::from(client));
        let (rng, client_sessions) = (StdRng::seed_from_u64(seed), SessionPool::default());
        Driver { client, rng, session: None, client_sessions, recorder, pause_max, give_up }
    }

    /// Sleeps for a random think time. Returns false if the client should stop.
    pub(crate) async fn think(&mut self, stop: &CancellationToken) -> bool {
        let pause = self.pause_max.mul_f64(self.rng.random::<f64>());
        tokio::select! {
            () = stop.cancelled() => false,
            () = tokio::time::sleep(pause) => !stop.is_cancelled() && !self.recorder.full().is_cancelled(),
        }
    }

    /// Executes and records a read.
    pub async fn read(&self, action: Action, key: String, call: impl Attempt) -> Done {
        self.read_until(&self.give_up, action, key, call).await
    }

    /// Executes and records a read, which `stop` abandons. That counts as no error.
    pub async fn read_until(
        &self,
        stop: &CancellationToken,
        action: Action,
        key: String,
        call: impl Attempt,
    ) -> Done {
        let start_ns = self.recorder.now_ns();
        let result =
            stop.run_until_cancelled(call).await.inspect(|result| self.count_error(start_ns, result));
        let result = result.unwrap_or_else(|| Err(abandoned(1, None)));
        self.record(action, key, Retried { result, unknown: false }, start_ns)
    }

    /// Executes and records a write. `call` gets the idempotency key, and is retried while its outcome is
    /// unknown.
    pub async fn write<F: Attempt>(&self, action: Action, key: String, call: impl Fn(String) -> F) -> Done {
        let start_ns = self.recorder.now_ns();
        let retried = self.retry(&action, call).await;
        self.record(action, key, retried, start_ns)
    }

    /// Executes a login, and attributes it and later operations to its session. Returns whether it succeeded.
    pub async fn login<F: Attempt>(
        &mut self,
        action: Action,
        key: String,
        call: impl Fn(String) -> F,
    ) -> bool {
        let start_ns = self.recorder.now_ns();
        let retried = self.retry(&action, call).await;
        self.session = retried.result.is_ok().then(|| self.recorder.new_session());
        self.record(action, key, retried, start_ns).is_ok()
    }

    async fn retry<F: Attempt>(&self, action: &Action, call: impl Fn(String) -> F) -> Retried {
        let (give_up, start_ns) = (Instant::now() + RETRY_FOR, self.recorder.now_ns());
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
            self.count_error(start_ns, &result);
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
        Retried { result, unknown }
    }

    /// Counts unanswered calls, including refusals that leave the outcome unknown and `purchase_failed`,
    /// which no business rule causes.
    fn count_error(&self, start_ns: u64, result: &Result<Answer, Error>) {
        // An abandoned call might still have been answered.
        if let Err(error) = result
            && !self.give_up.is_cancelled()
            && (error.code().is_none_or(|code| code == "purchase_failed") || error.may_have_happened())
        {
            self.recorder.add_error(start_ns, error);
        }
    }

    fn record(&self, action: Action, key: String, retried: Retried, start_ns: u64) -> Done {
        let (outcome, answer, done) = match retried.result {
            Ok(answer) => (Outcome::Ok, answer.clone(), Done::Ok(answer)),
            Err(error) if retried.unknown => (Outcome::Info, error_answer(&error), Done::Unknown),
            Err(error) => (Outcome::Fail, error_answer(&error), Done::Failed),
        };
        let end_ns = (outcome != Outcome::Info).then(|| self.recorder.now_ns());
        let Driver { client, session, .. } = *self;
        self.recorder.add(Event { client, session, action, key, answer, outcome, start_ns, end_ns });
        done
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
