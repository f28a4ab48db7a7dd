//! Per-client rate limiting with `governor`. A client may burst one second's worth of requests.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::num::NonZero;
use std::sync::Arc;

use governor::Quota;
use governor::clock::{Clock, MonotonicClock};
use governor::middleware::NoOpMiddleware;
use governor::nanos::Nanos;
use governor::state::StateStore;
use parking_lot::Mutex;

/// Further clients share one bucket until others go idle.
const CLIENTS_MAX: usize = 65_536;

/// The key that limits apply to: the hash of an address or a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Client(u64);

impl Client {
    pub fn of(key: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        Client(hasher.finish())
    }

    /// IPv6 addresses are grouped by /64, because one host usually controls a whole prefix.
    pub fn at(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Client::of(address),
            IpAddr::V6(address) => Client::of(&address.segments()[..4]),
        }
    }

    /// This address's bucket for tokens that are not in the session cache.
    pub fn with_unknown_sessions(self) -> Self {
        Client::of(("unknown sessions", self))
    }

    /// As the owner of an anonymous call's deduplication record.
    pub fn owner(self) -> u64 {
        self.0
    }

    /// Shared by the clients that do not fit in the table.
    const OVERFLOW: Client = Client(0);
}

pub struct RateLimiter<C: Clock = MonotonicClock> {
    limiter: governor::RateLimiter<Client, Buckets, C, NoOpMiddleware<C::Instant>>,
    buckets: Buckets,
}

impl<C: Clock + Default> RateLimiter<C> {
    pub fn new(per_second: u32) -> Self {
        let quota = Quota::per_second(NonZero::new(per_second).unwrap_or(NonZero::<u32>::MIN));
        let buckets = Buckets { cost: quota.replenish_interval().into(), full_at: Arc::default() };
        RateLimiter { limiter: governor::RateLimiter::new(quota, buckets.clone(), C::default()), buckets }
    }

    /// Charges a request, unless the client is over its limit.
    pub fn admit(&self, client: Client) -> bool {
        self.limiter.check_key(&client).is_ok()
    }

    /// Undoes one successful [`Self::admit`].
    pub fn refund(&self, client: Client) {
        let Buckets { cost, full_at } = &self.buckets;
        full_at.lock().entry(client).and_modify(|at| *at = at.saturating_sub(*cost));
    }
}

/// Unlike governor's own stores, this one is bounded and allows refunds.
#[derive(Clone)]
struct Buckets {
    /// The time that it takes to earn one request.
    cost: Nanos,
    full_at: Arc<Mutex<HashMap<Client, Nanos>>>,
}

impl StateStore for Buckets {
    type Key = Client;

    fn measure_and_replace<T, F, E>(&self, client: &Client, charge: F) -> Result<T, E>
    where
        F: Fn(Option<Nanos>) -> Result<(T, Nanos), E>,
    {
        let mut full_at = self.full_at.lock();
        let fits = |table: &HashMap<_, _>| table.len() < CLIENTS_MAX || table.contains_key(client);
        if !fits(&full_at) {
            // A new bucket, charged once, is full again one cost from now.
            let now = charge(None)?.1.saturating_sub(self.cost);
            full_at.retain(|_, at| *at > now);
        }
        let client = if fits(&full_at) { *client } else { Client::OVERFLOW };
        let (outcome, at) = charge(full_at.get(&client).copied())?;
        full_at.insert(client, at);
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use governor::clock::FakeRelativeClock;

    use super::*;

    type Rates = RateLimiter<FakeRelativeClock>;

    impl RateLimiter {
        pub fn exhaust_for_an_hour(&self, client: Client) {
            self.buckets.full_at.lock().insert(client, Duration::from_secs(3600).into());
        }
    }

    /// Advances the clock, and counts the requests that then pass.
    fn burst_after(rates: &Rates, ms: u64, client: &str) -> usize {
        rates.limiter.clock().advance(Duration::from_millis(ms));
        (0..1000).take_while(|_| rates.admit(Client::of(client))).count()
    }

    #[test]
    fn a_burst_of_one_second_is_followed_by_the_steady_rate() {
        let rates = Rates::new(10);
        assert_eq!([0, 99, 1, 99, 1, 2_000].map(|ms| burst_after(&rates, ms, "one")), [10, 0, 1, 0, 1, 10]);
    }

    #[test]
    fn clients_are_independent() {
        let rates = Rates::new(1);
        assert_eq!(["one", "other"].map(|client| burst_after(&rates, 0, client)), [1, 1]);
    }

    #[test]
    fn a_refund_can_be_spent_again() {
        let rates = Rates::new(1);
        for _ in 0..2 {
            rates.refund(Client::of("one"));
            assert_eq!(burst_after(&rates, 0, "one"), 1);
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
        let rates = Rates::new(1);
        assert!((0..CLIENTS_MAX).all(|n| rates.admit(Client::of(n))));
        assert_eq!(burst_after(&rates, 0, "first to overflow"), 1);
        assert_eq!(burst_after(&rates, 999, "second to overflow"), 0);
        assert_eq!(rates.buckets.full_at.lock().len(), CLIENTS_MAX + 1);
        assert_eq!(burst_after(&rates, 1, "late"), 1);
        assert_eq!(rates.buckets.full_at.lock().len(), 1);
    }
}
