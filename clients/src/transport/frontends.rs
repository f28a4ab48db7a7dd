//! Frontend selection and passive health tracking. Sibling clients share it, and so learn from each other's
//! failures.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::Rng;
use rand::seq::IteratorRandom;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::attempt::Fault;
use super::detector::Detector;
use crate::error::Error;

/// How long a failed frontend is avoided. Doubles with each consecutive failure, up to [`AVOID_MAX`].
const AVOID_FIRST: Duration = Duration::from_millis(100);
const AVOID_MAX: Duration = Duration::from_secs(2);
/// Calls that may hedge a stalled request at a time. Under overload all requests look stalled.
const HEDGES_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct Frontends {
    members: Vec<Frontend>,
    pub hedges: Semaphore,
    /// The fault of the latest failed attempt.
    pub last_fault: Mutex<Option<Fault>>,
    /// The fault of the latest retryable refusal in the call that gave up last.
    pub last_refusal: Mutex<Option<Fault>>,
}

#[derive(Debug)]
struct Frontend {
    url: String,
    health: Mutex<Health>,
    detector: Arc<Detector>,
}

#[derive(Debug, Default)]
struct Health {
    consecutive_failures: u32,
    avoid_until: Option<Instant>,
}

/// The frontend to try, and the earliest time to try it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    pub index: usize,
    pub not_before: Option<Instant>,
}

impl Frontends {
    /// Accepts `http://host:port`, `https://host:port`, and `host:port`, which is plain HTTP only on loopback.
    pub fn new(servers: &[String]) -> Result<Self, Error> {
        let mut members: Vec<Frontend> = Vec::new();
        for server in servers {
            let url = base_url(server)?;
            if members.iter().all(|known| known.url != url) {
                members.push(Frontend { url, health: Mutex::default(), detector: Arc::default() });
            }
        }
        if members.is_empty() {
            return Err(Error::Configuration("no server is given".into()));
        }
        Ok(Frontends {
            members,
            hedges: Semaphore::new(HEDGES_MAX),
            last_fault: Mutex::default(),
            last_refusal: Mutex::default(),
        })
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn url(&self, index: usize) -> &str {
        &self.members[index % self.members.len()].url
    }

    pub fn detector(&self, index: usize) -> &Arc<Detector> {
        &self.members[index].detector
    }

    pub fn urls(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(|member| member.url.as_str())
    }

    pub fn position(&self, url: &str) -> Option<usize> {
        self.members.iter().position(|member| member.url == url)
    }

    /// Picks the preferred frontend if it is healthy, else a random healthy one, else the one available
    /// soonest.
    ///
    /// Taking the next in order would send all clients of a dead frontend to the same neighbour, and a
    /// rolling restart would herd every client onto one frontend.
    pub fn choose(&self, preferred: usize, now: Instant, rng: &mut impl Rng) -> Choice {
        let choice = |index| Choice { index, not_before: self.avoided_until(index, now) };
        let preferred = choice(preferred % self.members.len());
        let responds = |choice: &Choice| !self.detector(choice.index).is_silent();
        let is_healthy = |choice: &Choice| choice.not_before.is_none() && responds(choice);
        if is_healthy(&preferred) {
            return preferred;
        }
        // Waiting for a busy frontend beats calling a silent one; waiting for a dead one does not.
        let is_up = |member: &Frontend| {
            !member.detector.is_silent() && member.health.lock().consecutive_failures == 0
        };
        let any_up = self.members.iter().any(is_up);
        let all = || (0..self.members.len()).map(choice).filter(|choice| !any_up || responds(choice));
        let healthy = all().filter(is_healthy).choose(rng);
        healthy.or_else(|| all().min_by_key(|choice| choice.not_before)).unwrap_or(preferred)
    }

    pub fn any_healthy(&self, now: Instant) -> bool {
        (0..self.members.len()).any(|index| self.is_healthy(index, now))
    }

    pub fn is_healthy(&self, index: usize, now: Instant) -> bool {
        self.avoided_until(index, now).is_none() && !self.detector(index).is_silent()
    }

    fn avoided_until(&self, index: usize, now: Instant) -> Option<Instant> {
        self.members[index].health.lock().avoid_until.filter(|until| *until > now)
    }

    pub fn served(&self, index: usize) {
        *self.members[index].health.lock() = Health::default();
        self.detector(index).heard();
    }

    /// Records that it is down or hung.
    pub fn failed(&self, index: usize, now: Instant, rng: &mut impl Rng) {
        let mut health = self.members[index].health.lock();
        let doublings = health.consecutive_failures.min(10);
        health.consecutive_failures = health.consecutive_failures.saturating_add(1);
        let bound = (AVOID_FIRST * 2_u32.pow(doublings)).min(AVOID_MAX);
        // Jitter, or clients that failed together come back together.
        health.avoid_until = Some(now + bound.mul_f64(rng.random_range(0.5..=1.0)));
    }

    /// Records that it is up, but asked for a delay.
    pub fn busy(&self, index: usize, until: Instant) {
        self.detector(index).heard();
        self.members[index].health.lock().avoid_until = Some(until);
    }
}

fn base_url(server: &str) -> Result<String, Error> {
    let wrong = |why: &str| {
        Error::Configuration(format!(
            "\"{server}\" is not a server address: {why} (example: http://127.0.0.1:8201)"
        ))
    };
    let has_port =
        server.rsplit_once(':').is_some_and(|(_, port)| port.trim_end_matches('/').parse::<u16>().is_ok());
    if !server.contains("://") && !has_port {
        return Err(wrong("a port is missing"));
    }
    let host = server.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    let is_loopback =
        host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let scheme = if is_loopback { "http" } else { "https" };
    let text = if server.contains("://") { server.to_owned() } else { format!("{scheme}://{server}") };
    let url = reqwest::Url::parse(&text).map_err(|error| wrong(&error.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(wrong("only http and https are supported"));
    }
    if url.host_str().is_none_or(str::is_empty) || url.query().is_some() || url.fragment().is_some() {
        return Err(wrong("it must be a host and a port"));
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Frontends {
        Frontends::new(&["a:1".into(), "http://b:2/".into(), "c:3".into()]).unwrap()
    }

    #[test]
    fn addresses_are_validated_and_deduplicated() {
        let frontends = Frontends::new(&["127.0.0.1:8201".into(), "http://127.0.0.1:8201/".into()]).unwrap();
        assert_eq!((frontends.len(), frontends.url(0)), (1, "http://127.0.0.1:8201"));
        assert_eq!(frontends.position("http://127.0.0.1:8201"), Some(0));
        assert_eq!(frontends.position("http://127.0.0.1:8202"), None);
        for wrong in ["", "https://", "ftp://a", "http://", "a b", "http://a?b", "nonsense", "a:b", "a:99999"]
        {
            assert!(matches!(Frontends::new(&[wrong.into()]), Err(Error::Configuration(_))), "{wrong:?}");
        }
        assert!(Frontends::new(&[]).is_err());
    }

    #[test]
    fn a_bare_address_is_plain_only_on_loopback() {
        for (host, scheme) in
            [("localhost", "http"), ("[::1]", "http"), ("shop", "https"), ("192.0.2.1", "https")]
        {
            assert_eq!(base_url(&format!("{host}:1")).unwrap(), format!("{scheme}://{host}:1"));
        }
        assert_eq!(base_url("http://shop:1").unwrap(), "http://shop:1");
    }

    #[test]
    fn selection_is_sticky_and_failover_is_random() {
        let (frontends, now, mut rng) = (three(), Instant::now(), rand::rng());
        assert_eq!(frontends.choose(1, now, &mut rng), Choice { index: 1, not_before: None });
        frontends.failed(1, now, &mut rng);
        let mut clients = [0_i32; 3];
        for _ in 0..1_000 {
            clients[frontends.choose(1, now, &mut rng).index] += 1;
        }
        assert!(clients[1] == 0 && clients[0].abs_diff(clients[2]) < 300, "{clients:?}");
        frontends.failed(2, now, &mut rng);
        assert_eq!(frontends.choose(1, now, &mut rng).index, 0);
        assert_eq!(frontends.choose(1, now + AVOID_MAX, &mut rng).index, 1, "avoidance expires");
        frontends.served(1);
        assert_eq!(frontends.choose(1, now, &mut rng).index, 1);
    }

    #[test]
    fn without_a_healthy_frontend_the_soonest_available_is_chosen() {
        let (frontends, now) = (three(), Instant::now());
        for (index, ms) in [(0, 300), (1, 100), (2, 200)] {
            frontends.busy(index, now + Duration::from_millis(ms));
        }
        assert!(!frontends.any_healthy(now));
        let choice = frontends.choose(0, now, &mut rand::rng());
        assert_eq!(choice, Choice { index: 1, not_before: Some(now + Duration::from_millis(100)) });
    }

    #[test]
    fn avoidance_grows_with_failures_up_to_a_cap() {
        let (frontends, now, mut rng) =
            (Frontends::new(&["a:1".into()]).unwrap(), Instant::now(), rand::rng());
        let mut waits = Vec::new();
        for _ in 0..40 {
            frontends.failed(0, now, &mut rng);
            waits.push(frontends.choose(0, now, &mut rng).not_before.unwrap() - now);
        }
        assert!(
            waits[0] <= AVOID_FIRST
                && waits[39] >= AVOID_MAX / 2
                && waits.iter().all(|wait| *wait <= AVOID_MAX)
        );
    }
}
