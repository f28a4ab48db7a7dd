//! The retry loop of a call: failover, backoff and hedging.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agora_proto::Currency;
use parking_lot::Mutex;
use rand::Rng;
use rand::seq::IteratorRandom;
use reqwest::header::HeaderMap;
use tokio::sync::{Notify, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::attempt::{Effect, Failed, Fault, Outcome, attempt, headers};
use super::backoff::Backoff;
use super::budget::Budget;
use super::frontends::Frontends;
use super::late::{InFlight, Late, Reply};
use super::request::{Answer, Request, TimeoutClass};
use crate::error::{Error, Failure};
use crate::options::{ClientOptions, Start};

/// The delay when a response has no `Retry-After`.
const BUSY_DEFAULT: Duration = Duration::from_millis(100);
/// A request is stalled after this fraction of its timeout without progress.
const STALL_DIVISOR: u32 = 5;
/// A long poll probes its frontend this many times less often than other calls, because silence is its normal state.
const LONG_POLL_PROBE_FACTOR: u32 = 10;

/// An HTTP client that fails over between frontends. Clones share all state.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    http: reqwest::Client,
    frontends: Arc<Frontends>,
    /// The frontend that this client sticks to.
    preferred: Arc<AtomicUsize>,
    budget: Arc<Budget>,
    options: Arc<ClientOptions>,
    /// The currency that the latest answer named.
    currency: Arc<Mutex<Currency>>,
}

impl Transport {
    pub fn new(servers: &[String], options: ClientOptions, ca_cert: Option<&Path>) -> Result<Self, Error> {
        // With a CA configured, a missing scheme must not mean plaintext.
        let secured = |server: &String| {
            if ca_cert.is_none() || server.contains("://") {
                server.clone()
            } else {
                format!("https://{server}")
            }
        };
        let frontends = Arc::new(Frontends::new(&servers.iter().map(secured).collect::<Vec<_>>())?);
        // Loading the system's roots takes longer than a call.
        let needs_roots = frontends.urls().any(|url| url.starts_with("https:"));
        let builder = if needs_roots { super::roots::trusting(ca_cert)? } else { reqwest::Client::builder() };
        // Ignore proxy variables, which are meant for Internet traffic.
        let http = builder
            .no_proxy()
            .connect_timeout(options.connect_timeout)
            .redirect(reqwest::redirect::Policy::none())
            .tcp_nodelay(true)
            .user_agent(concat!("agora-clients/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| Error::Configuration(format!("can't create an HTTP client: {error}")))?;
        Ok(Self::over(http, frontends, Arc::new(options)))
    }

    /// Shares the connections and the frontends' health, but has its own preferred frontend and retry budget.
    pub fn sibling(&self) -> Self {
        Self::over(self.http.clone(), Arc::clone(&self.frontends), Arc::clone(&self.options))
    }

    fn over(http: reqwest::Client, frontends: Arc<Frontends>, options: Arc<ClientOptions>) -> Self {
        let preferred = match options.start {
            Start::Random => rand::rng().random_range(0..frontends.len()),
            Start::At(index) => index % frontends.len(),
        };
        let budget =
            Budget::new(options.retry_burst, options.retry_rate, options.retry_share, Instant::now());
        Transport {
            http,
            frontends,
            preferred: Arc::new(preferred.into()),
            budget: Arc::new(budget),
            options,
            currency: Arc::default(),
        }
    }

    pub fn deadline(&self) -> Duration {
        self.options.deadline
    }

    pub fn urls(&self) -> impl Iterator<Item = &str> {
        self.frontends.urls()
    }

    /// The frontend that the next call tries first, if it is healthy.
    pub fn preferred_url(&self) -> &str {
        self.frontends.url(self.preferred.load(Ordering::Relaxed))
    }

    /// Sets the preferred frontend. Ignores an unknown URL.
    pub fn prefer(&self, url: &str) {
        if let Some(index) = self.frontends.position(url) {
            self.preferred.store(index, Ordering::Relaxed);
        }
    }

    #[cfg(feature = "cli")]
    pub fn refused_certificate(&self) -> bool {
        *self.frontends.last_fault.lock() == Some(Fault::Certificate)
    }

    #[cfg(feature = "cli")]
    pub fn found_payments_down(&self) -> bool {
        matches!(*self.frontends.last_refusal.lock(), Some(Fault::PaymentsDown { .. }))
    }

    #[cfg(feature = "cli")]
    pub fn currency(&self) -> Currency {
        *self.currency.lock()
    }

    /// Retries until a final response or the deadline.
    pub async fn call(
        &self,
        request: &Request,
        token: Option<&str>,
        deadline: Duration,
    ) -> Result<Answer, Error> {
        let (headers, progress) = (headers(request, token)?, Notify::new());
        let (mut run, mut late) = (Run::new(self, request, deadline), Late::default());
        let mut ended = loop {
            let step = tokio::select! {
                biased;
                Some(reply) = late.reply() => break Ok(reply),
                step = self.step(&mut run, request, &headers, &progress) => step,
            };
            run.deadline += std::mem::take(&mut run.wait).min(run.started.elapsed());
            match step {
                Ok(Step::Answered(reply)) => break Ok(reply),
                Ok(Step::Silent(index, attempt)) => late.add(index, attempt),
                Ok(Step::Failed) => {}
                Err(GiveUp) => break Err(GiveUp),
            }
        };
        // A hedge must not fail a call that an earlier attempt still serves.
        if !ended.as_ref().is_ok_and(|reply| run.key.is_none() || reply.is_conclusive()) {
            ended = late.reply().await.map_or(ended, Ok);
        }
        for refused in late.refused {
            run.in_doubt -= 1;
            run.note_refusal(&refused);
        }
        let Reply { frontend, status, body, currency } = ended.map_err(|GiveUp| run.error())?;
        *self.currency.lock() = currency;
        self.frontends.served(frontend);
        self.preferred.store(frontend, Ordering::Relaxed);
        self.budget.succeeded(Instant::now());
        let repeated = run.key.filter(|_| run.is_in_doubt()).map(str::to_owned);
        Ok(Answer { status, body, repeated })
    }

    /// Makes the next attempt of a call.
    async fn step<'a>(
        &'a self,
        run: &mut Run<'a>,
        request: &'a Request,
        headers: &'a HeaderMap,
        progress: &'a Notify,
    ) -> Result<Step<'a>, GiveUp> {
        let silent = (0..self.frontends.len()).filter(|index| self.frontends.detector(*index).is_silent());
        silent.for_each(|index| self.probe(index));
        let index = run.next_attempt().await?;
        let (limit, stalls) = match request.timeout {
            TimeoutClass::Default => (self.options.attempt_timeout, 1),
            TimeoutClass::Purchase => (self.options.purchase_timeout, 1),
            // Each hedge costs another hash, which lengthens the queues that made this request slow.
            TimeoutClass::Password => (self.options.attempt_timeout, STALL_DIVISOR - 1),
        };
        let left = run.deadline.saturating_duration_since(Instant::now());
        let url = self.frontends.url(index);
        let overdue = || format!("{url} does not answer in time");
        let wait = run.wait;
        let mut in_flight =
            Box::pin(attempt(&self.http, url, request, headers, wait, left.min(limit), progress));
        let probe_factor = if wait.is_zero() { 1 } else { LONG_POLL_PROBE_FACTOR };
        tokio::select! {
            biased;
            outcome = &mut in_flight => return match outcome {
                Outcome::Answered { status, body, currency } => {
                    Ok(Step::Answered(Reply { frontend: index, status, body, currency }))
                }
                Outcome::Failed(failed) => run.failed(index, failed).map(|()| Step::Failed),
            },
            () = self.until_hedge(index, self.options.check_every.saturating_mul(probe_factor)) => {
                run.failed(index, Failed { reason: overdue(), effect: Effect::Unknown, fault: Fault::Frontend })?;
            }
            () = run.until_stalled(index, wait + limit / STALL_DIVISOR * stalls, progress) => {
                // The frontend may only be waiting for a database, so other calls do not avoid it.
                (run.reason, run.free_retry) = (overdue(), run.attempts == 1);
                run.in_doubt += 1;
            }
        }
        run.hedged.insert(index);
        Ok(Step::Silent(index, in_flight))
    }

    /// Waits until this frontend is silent while another one is worth trying.
    async fn until_hedge(&self, index: usize, probe_every: Duration) {
        let detector = self.frontends.detector(index);
        sleep(probe_every).await;
        while !(detector.is_silent() && self.frontends.any_healthy(Instant::now())) {
            self.probe(index);
            let _ = timeout(probe_every, detector.went_silent()).await;
        }
    }

    fn probe(&self, index: usize) {
        self.frontends.detector(index).probe(&self.http, self.frontends.url(index), &self.options);
    }
}

/// How the wait for one attempt ended.
enum Step<'a> {
    Answered(Reply),
    Failed,
    Silent(usize, InFlight<'a>),
}

/// No further attempt is worth making.
struct GiveUp;

/// The attempts of one call.
struct Run<'a> {
    transport: &'a Transport,
    started: Instant,
    deadline: Instant,
    /// The wait of a long poll until its first attempt ends, and then zero. The time waited extends the deadline.
    wait: Duration,
    key: Option<&'a str>,
    backoff: Backoff,
    attempts: u32,
    /// Attempts that may have taken effect.
    in_doubt: usize,
    /// The frontends at which an attempt was left in flight.
    hedged: BTreeSet<usize>,
    hedging: Option<SemaphorePermit<'a>>,
    server_errors: usize,
    /// Frontends whose certificate was refused. Once that is all of them, retrying does not help.
    untrusted: BTreeSet<usize>,
    /// The next attempt is the call's first failover, and is exempt from the retry budget: all calls in
    /// flight at a failed frontend need one, and none gets two.
    free_retry: bool,
    not_before: Option<Instant>,
    reason: String,
    /// The reason, code and fault of the latest retryable refusal.
    refusal: Option<(String, &'static str, Fault)>,
}

impl<'a> Run<'a> {
    fn new(transport: &'a Transport, request: &'a Request, deadline: Duration) -> Self {
        let started = Instant::now();
        Run {
            transport,
            started,
            deadline: started + deadline,
            wait: request.wait,
            key: request.key.as_deref(),
            backoff: Backoff::new(transport.options.backoff_first, transport.options.backoff_max),
            attempts: 0,
            in_doubt: 0,
            hedged: BTreeSet::new(),
            hedging: None,
            server_errors: 0,
            untrusted: BTreeSet::new(),
            free_retry: false,
            not_before: None,
            reason: "the deadline passed before the first attempt".into(),
            refusal: None,
        }
    }

    /// Waits for the backoff and the budget, and picks a frontend. Gives up if the wait would pass the
    /// deadline.
    async fn next_attempt(&mut self) -> Result<usize, GiveUp> {
        let now = Instant::now();
        let mut preferred = self.transport.preferred.load(Ordering::Relaxed);
        if self.hedged.contains(&preferred) {
            let others = (0..self.transport.frontends.len()).filter(|index| !self.hedged.contains(index));
            let healthy = others.filter(|index| self.transport.frontends.is_healthy(*index, now));
            preferred = healthy.choose(&mut rand::rng()).unwrap_or(preferred);
        }
        let choice = self.transport.frontends.choose(preferred, now, &mut rand::rng());
        let mut at = now.max(self.not_before.unwrap_or(now)).max(choice.not_before.unwrap_or(now));
        let repeat = self.attempts > 0;
        let paid_with = (repeat && !self.free_retry).then(|| self.transport.budget.take(now));
        if let Some(token) = &paid_with {
            at = at.max(now + token.wait);
        }
        if at >= self.deadline && repeat {
            return Err(GiveUp);
        }
        // Always make a first attempt, since the health records may be stale.
        let at = if at >= self.deadline { now } else { at };
        if at > now {
            sleep_until(at).await;
        }
        if let Some(token) = paid_with {
            token.spend();
        }
        self.attempts += 1;
        Ok(choice.index)
    }

    /// Waits until a request has made no progress for this long, and may be hedged. Probes miss that: they are
    /// small, take another connection, and need no database.
    async fn until_stalled(&mut self, index: usize, limit: Duration, progress: &Notify) {
        if self.hedged.contains(&index) {
            return std::future::pending().await;
        }
        while timeout(limit, progress.notified()).await.is_ok() {}
        if self.hedging.is_none() {
            self.hedging = self.transport.frontends.hedges.acquire().await.ok();
        }
    }

    fn is_in_doubt(&self) -> bool {
        self.key.is_some() && self.in_doubt > 0
    }

    fn note_refusal(&mut self, failed: &Failed) {
        let code = match (failed.fault, failed.effect) {
            (Fault::RateLimited { .. }, _) => Some("rate_limited"),
            (Fault::Busy { .. } | Fault::PaymentsDown { .. }, Effect::None) => Some("unavailable"),
            _ => None,
        };
        if let Some(code) = code {
            self.refusal = Some((failed.reason.clone(), code, failed.fault));
        }
    }

    fn failed(&mut self, index: usize, failed: Failed) -> Result<(), GiveUp> {
        let frontends = &self.transport.frontends;
        tracing::debug!(reason = failed.reason, effect = ?failed.effect, attempt = self.attempts, "an attempt failed");
        self.note_refusal(&failed);
        self.reason = failed.reason;
        *frontends.last_fault.lock() = Some(failed.fault);
        self.in_doubt += usize::from(failed.effect == Effect::Unknown);
        self.free_retry = false;
        let (now, mut rng) = (Instant::now(), rand::rng());
        let bounded =
            |wait: Option<Duration>| wait.map(|wait| wait.min(self.transport.options.retry_after_max));
        match failed.fault {
            Fault::Frontend | Fault::Certificate => {
                if failed.fault == Fault::Certificate
                    && self.untrusted.insert(index)
                    && self.untrusted.len() == frontends.len()
                {
                    return Err(GiveUp);
                }
                frontends.failed(index, now, &mut rng);
                // Fail over without backoff: this failure says nothing about the other frontends.
                let at_once = frontends.any_healthy(now);
                self.free_retry = at_once && self.attempts == 1;
                self.not_before = if at_once { None } else { Some(now + self.backoff.next(&mut rng)) };
            }
            Fault::Busy { retry_after } | Fault::PaymentsDown { retry_after } => {
                frontends.busy(index, now + bounded(retry_after).unwrap_or(BUSY_DEFAULT));
                self.not_before = Some(now + self.backoff.next(&mut rng));
            }
            Fault::RateLimited { retry_after } => {
                let asked = bounded(retry_after).unwrap_or(BUSY_DEFAULT);
                self.not_before = Some(now + asked + self.backoff.next(&mut rng));
            }
            Fault::Internal => {
                self.server_errors += 1;
                if self.server_errors >= frontends.len().max(2) {
                    return Err(GiveUp);
                }
                frontends.busy(index, now + BUSY_DEFAULT);
                self.not_before = Some(now + self.backoff.next(&mut rng));
            }
        }
        Ok(())
    }

    fn error(&self) -> Error {
        *self.transport.frontends.last_refusal.lock() = self.refusal.as_ref().map(|(.., fault)| *fault);
        // An earlier refusal is more informative than a last attempt cut short by the deadline.
        let (reason, code) = match &self.refusal {
            Some((reason, code, _)) if !self.is_in_doubt() => (reason.clone(), Some(*code)),
            Some((reason, ..)) if *reason != self.reason => (format!("{reason}; then {}", self.reason), None),
            _ => (self.reason.clone(), None),
        };
        let failure = Failure {
            reason,
            code,
            attempts: self.attempts,
            elapsed: self.started.elapsed(),
            key: self.key.map(str::to_owned),
        };
        if self.is_in_doubt() { Error::OutcomeUnknown(failure) } else { Error::Unavailable(failure) }
    }
}
