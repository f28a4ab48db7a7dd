//! Per-client rate limiting with the generic cell rate algorithm (GCRA, ITU-T I.371).
//!
//! Each client has a theoretical arrival time. A request advances it by one interval, and is rejected if that
//! puts it more than `BURST` ahead of the clock. The `governor` crate offers neither refunds, which admission
//! control needs, nor a bounded table.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const BURST: Duration = Duration::from_secs(1);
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

pub struct RateLimiter {
    /// The cost of one request.
    interval: Duration,
    arrivals: Mutex<HashMap<Client, Instant>>,
}

impl RateLimiter {
    pub fn new(per_second: u32) -> Self {
        RateLimiter { interval: BURST / per_second.max(1), arrivals: Mutex::default() }
    }

    /// Admits a request, or returns how long to wait.
    pub fn check(&self, client: Client, now: Instant) -> Result<(), Duration> {
        let mut arrivals = self.arrivals.lock();
        if arrivals.len() >= CLIENTS_MAX && !arrivals.contains_key(&client) {
            arrivals.retain(|_, until| *until > now);
        }
        let full = arrivals.len() >= CLIENTS_MAX;
        let client = if full && !arrivals.contains_key(&client) { Client::OVERFLOW } else { client };
        let arrival = arrivals.entry(client).or_insert(now);
        let until = (*arrival).max(now) + self.interval;
        let ahead = until.saturating_duration_since(now);
        if ahead > BURST {
            return Err(ahead - BURST);
        }
        *arrival = until;
        Ok(())
    }

    /// Undoes one successful [`Self::check`].
    pub fn refund(&self, client: Client) {
        if let Some(arrival) = self.arrivals.lock().get_mut(&client) {
            *arrival = arrival.checked_sub(self.interval).unwrap_or(*arrival);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_burst_of_one_second_is_followed_by_the_steady_rate() {
        let (rates, start) = (RateLimiter::new(10), Instant::now());
        let client = Client::of("one");
        assert!((0..10).all(|_| rates.check(client, start).is_ok()));
        assert_eq!(rates.check(client, start), Err(100 * MS));
        assert_eq!(rates.check(client, start + 99 * MS), Err(MS));
        assert_eq!(rates.check(client, start + 100 * MS), Ok(()));
        assert_eq!(rates.check(client, start + 100 * MS), Err(100 * MS));
        assert!((0..10).all(|_| rates.check(client, start + 2_000 * MS).is_ok()), "the burst is bounded");
        assert!(rates.check(client, start + 2_000 * MS).is_err());
    }

    #[test]
    fn clients_are_independent() {
        let (rates, start) = (RateLimiter::new(1), Instant::now());
        assert!(rates.check(Client::of("one"), start).is_ok());
        assert!(rates.check(Client::of("one"), start).is_err());
        assert!(rates.check(Client::of("other"), start).is_ok());
    }

    #[test]
    fn a_refund_can_be_spent_again() {
        let (rates, start) = (RateLimiter::new(1), Instant::now());
        let client = Client::of("one");
        rates.refund(client);
        assert!(rates.check(client, start).is_ok());
        rates.refund(client);
        assert!(rates.check(client, start).is_ok());
        assert!(rates.check(client, start).is_err());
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
        let (rates, start) = (RateLimiter::new(1), Instant::now());
        for n in 0..CLIENTS_MAX {
            assert!(rates.check(Client::of(n), start).is_ok());
        }
        assert!(rates.check(Client::of("first to overflow"), start).is_ok());
        assert!(rates.check(Client::of("second to overflow"), start).is_err());
        assert!(rates.arrivals.lock().len() <= CLIENTS_MAX + 1);
        assert!(rates.check(Client::of("late"), start + 2 * BURST).is_ok());
        assert_eq!(rates.arrivals.lock().len(), 1);
    }
}
