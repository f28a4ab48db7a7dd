//! Timeouts and retry policy.

use std::time::Duration;

/// Which frontend a new client tries first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// A random one, which spreads clients over the frontends.
    #[default]
    Random,
    /// The one at this index, modulo the number of servers.
    At(usize),
}

/// Timeouts and retry policy of a [`Client`](crate::Client). The defaults suit interactive and batch use.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientOptions {
    /// Time limit for a call, including all retries. Default: 30 s.
    pub deadline: Duration,
    /// Time limit for one attempt. Default: 5 s.
    ///
    /// After a fifth of this without progress, the request is hedged: also sent on another connection. One
    /// with a password, which may queue for its hash, gets four fifths.
    pub attempt_timeout: Duration,
    /// Time limit for one attempt at a purchase. Default: 11 s.
    ///
    /// A frontend may take 10 s, because it waits for the payment. A shorter timeout may abandon a healthy
    /// frontend.
    pub purchase_timeout: Duration,
    /// Interval between health probes of a frontend while a request is unanswered. Default: 200 ms.
    ///
    /// If a probe gets no response within this interval plus two round trips, the request is hedged to
    /// another frontend. A call that waits for [events](crate::Client::events) probes a tenth as often.
    pub check_every: Duration,
    /// Time limit for connecting, including the TLS handshake. Default: 4 s.
    ///
    /// Failover does not wait for it. A shorter timeout wastes handshakes that a busy frontend has half done.
    pub connect_timeout: Duration,
    /// The frontend to try first. Default: a random one.
    pub start: Start,
    /// Initial bound of the exponential backoff. Default: 20 ms.
    ///
    /// A retry waits for a random fraction of the bound, which then doubles.
    pub backoff_first: Duration,
    /// Maximum bound of the exponential backoff. Default: 1 s.
    pub backoff_max: Duration,
    /// Cap on the delay that a server can request with `Retry-After`. Default: 2 s.
    pub retry_after_max: Duration,
    /// Capacity of the retry budget, a token bucket that prevents retry storms. A retry costs one token.
    /// Default: 20.
    pub retry_burst: u32,
    /// Tokens added to the retry budget per second. Default: 4.
    pub retry_rate: f64,
    /// Tokens added to the retry budget per successful call. Default: 0.1.
    pub retry_share: f64,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions {
            deadline: Duration::from_secs(30),
            attempt_timeout: Duration::from_secs(5),
            purchase_timeout: Duration::from_secs(11),
            check_every: Duration::from_millis(200),
            connect_timeout: Duration::from_secs(4),
            start: Start::Random,
            backoff_first: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            retry_after_max: Duration::from_secs(2),
            retry_burst: 20,
            retry_rate: 4.0,
            retry_share: 0.1,
        }
    }
}
