//! Per-client rate limiting with token buckets. A client may burst one second's worth of requests.
//!
//! A bucket is stored as the time at which it will be full again, so nothing has to refill it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use agora_runtime::http::Client;
use parking_lot::Mutex;

/// Further clients share one bucket until others go idle.
const CLIENTS_MAX: usize = 65_536;

pub struct RateLimiter {
    /// The time that it takes to earn one request.
    cost: Duration,
    /// The time that it takes to fill an empty bucket.
    capacity: Duration,
    /// The times in `full_at` count from here.
    started: Instant,
    full_at: Mutex<HashMap<Client, Duration>>,
}

impl RateLimiter {
    pub fn new(per_second: u32) -> Self {
        let per_second = per_second.max(1);
        let cost = Duration::from_secs(1) / per_second;
        RateLimiter { cost, capacity: cost * per_second, started: Instant::now(), full_at: Mutex::default() }
    }

    /// Charges a request, unless the client is over its limit.
    pub fn admit(&self, client: Client) -> bool {
        self.admit_at(client, || self.started.elapsed())
    }

    fn admit_at(&self, client: Client, clock: impl FnOnce() -> Duration) -> bool {
        let mut full_at = self.full_at.lock();
        // Read under the lock, so that time never goes back from one request to the next.
        let now = clock();
        let fits = |table: &HashMap<_, _>| table.len() < CLIENTS_MAX || table.contains_key(&client);
        if !fits(&full_at) {
            full_at.retain(|_, at| *at > now);
        }
        let client = if fits(&full_at) { client } else { Client::of("overflow") };
        let at = full_at.entry(client).or_default();
        let charged = now.max(*at) + self.cost;
        let is_admitted = charged <= now + self.capacity;
        if is_admitted {
            *at = charged;
        }
        is_admitted
    }

    /// Undoes one successful [`Self::admit`].
    pub fn refund(&self, client: Client) {
        self.full_at.lock().entry(client).and_modify(|at| *at = at.saturating_sub(self.cost));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl RateLimiter {
        pub(crate) fn exhaust_for_an_hour(&self, client: Client) {
            self.full_at.lock().insert(client, Duration::from_secs(3600));
        }
    }

    /// Counts the requests that pass at this time.
    fn burst_at(rates: &RateLimiter, ms: u64, client: impl std::hash::Hash) -> usize {
        (0..1000).take_while(|_| rates.admit_at(Client::of(&client), || Duration::from_millis(ms))).count()
    }

    #[test]
    fn the_burst_equals_any_rate() {
        assert_eq!(
            [0, 3, 7, u32::MAX].map(|rate| burst_at(&RateLimiter::new(rate), 5, "one")),
            [1, 3, 7, 1000]
        );
    }

    #[test]
    fn a_burst_of_one_second_is_followed_by_the_steady_rate() {
        let rates = RateLimiter::new(10);
        assert_eq!([0, 99, 100, 199, 200, 2_200].map(|ms| burst_at(&rates, ms, "one")), [10, 0, 1, 0, 1, 10]);
    }

    #[test]
    fn clients_are_independent() {
        let rates = RateLimiter::new(1);
        assert_eq!(["one", "other"].map(|client| burst_at(&rates, 0, client)), [1, 1]);
    }

    #[test]
    fn a_refund_can_be_spent_again() {
        let rates = RateLimiter::new(1);
        for _ in 0..2 {
            rates.refund(Client::of("one"));
            assert_eq!(burst_at(&rates, 0, "one"), 1);
        }
    }

    #[test]
    fn one_client_is_one_ipv4_address_or_one_ipv6_network() {
        let at = |address: &str| Client::at(address.parse().unwrap());
        assert_eq!(at("10.0.0.1"), at("::ffff:10.0.0.1"));
        assert_ne!(at("10.0.0.1"), at("10.0.0.2"));
        assert_eq!(at("2001:db8:0:1::1"), at("2001:db8:0:1:ffff::2"));
        assert_ne!(at("2001:db8:0:1::1"), at("2001:db8:0:2::1"));
    }

    #[test]
    fn the_table_is_bounded_and_overflow_shares_a_bucket() {
        let rates = RateLimiter::new(1);
        assert!((0..CLIENTS_MAX).all(|n| burst_at(&rates, 0, n) == 1));
        assert_eq!(burst_at(&rates, 0, "first to overflow"), 1);
        assert_eq!(burst_at(&rates, 999, "second to overflow"), 0);
        assert_eq!(rates.full_at.lock().len(), CLIENTS_MAX + 1);
        assert_eq!(burst_at(&rates, 1_000, "late"), 1);
        assert_eq!(rates.full_at.lock().len(), 1);
    }
}
