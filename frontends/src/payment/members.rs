//! Failover between the members of the financial service, by hedged requests: all its calls are idempotent.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use agora_proto::financial::Member;
use agora_runtime::DATABASE_NODES_MAX;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::PaymentError;

/// The next member is asked too after this many times the usual latency, so that overload causes few hedges.
const HEDGE_FACTOR: u32 = 4;
const HEDGE_AFTER_MIN: Duration = Duration::from_millis(100);
const HEDGE_AFTER_MAX: Duration = Duration::from_secs(1);
/// A sample's share in the moving average is the inverse.
const SMOOTHING: u32 = 16;

#[derive(Debug)]
pub(super) struct Members {
    /// The cluster file's base URLs, by member id.
    listed: BTreeMap<usize, String>,
    /// In the order of trying: the last to answer comes first.
    urls: Mutex<Vec<String>>,
    latency: Mutex<Duration>,
    /// Most members last said that their ledger is not the shop's.
    pub(super) is_foreign: AtomicBool,
}

impl Members {
    pub(super) fn new(listed: BTreeMap<usize, String>) -> Self {
        Members {
            urls: Mutex::new(listed.values().cloned().collect()),
            listed,
            latency: Mutex::default(),
            is_foreign: false.into(),
        }
    }

    /// Adopts the group's member list. A member in the cluster file keeps its address, which may be a route of this
    /// process's own.
    pub(super) fn learn(&self, members: Vec<Member>) {
        let scheme =
            self.listed.values().find_map(|url| url.split_once("://")).map_or("http", |(scheme, _)| scheme);
        let url =
            |it: Member| self.listed.get(&it.id).cloned().unwrap_or(format!("{scheme}://{}/", it.address));
        let current: Vec<String> = members.into_iter().take(DATABASE_NODES_MAX).map(url).collect();
        if current.is_empty() {
            return;
        }
        let mut urls = self.urls.lock();
        urls.retain(|url| current.contains(url));
        let added: Vec<String> = current.into_iter().filter(|url| !urls.contains(url)).collect();
        for url in added {
            tracing::info!(url, "a member was added to the financial service");
            urls.push(url);
        }
    }

    /// `None` for a member that the cluster file lacks.
    pub(super) fn id_of(&self, url: &str) -> Option<u32> {
        u32::try_from(*self.listed.iter().find(|(_, listed)| *listed == url)?.0).ok()
    }

    pub(super) fn record_latency(&self, sample: Duration) {
        let mut latency = self.latency.lock();
        *latency = (*latency * (SMOOTHING - 1) + sample) / SMOOTHING;
    }

    /// Calls one member after another, as soon as the previous one fails or is late, and returns the first answer.
    pub(super) async fn race<T, F>(&self, call: impl Fn(String) -> F) -> Result<T, PaymentError>
    where
        F: Future<Output = Result<T, PaymentError>>,
    {
        let hedge_after = (*self.latency.lock() * HEDGE_FACTOR).clamp(HEDGE_AFTER_MIN, HEDGE_AFTER_MAX);
        let (mut untried, mut in_flight) = (self.candidates().into_iter(), FuturesUnordered::new());
        let mut failure = None;
        loop {
            in_flight.extend(untried.next().map(|url| {
                let called = call(url.clone());
                async move { (url, called.await) }
            }));
            let ended = tokio::select! {
                ended = in_flight.next() => ended,
                () = sleep(hedge_after), if untried.len() > 0 => continue,
            };
            match ended {
                Some((url, Ok(answer))) => {
                    self.prefer(url);
                    return Ok(answer);
                }
                // Every member would refuse it.
                Some((_, Err(refused @ PaymentError::Refused(_)))) => return Err(refused),
                Some((_, Err(unknown @ PaymentError::Unknown(_)))) => failure = Some(unknown),
                Some((_, Err(not_done))) => failure = failure.or(Some(not_done)),
                None => return Err(failure.unwrap_or(PaymentError::NotDone("it has no members".into()))),
            }
        }
    }

    /// The cluster file's members are the last resort, since a restore may have replaced the group.
    fn candidates(&self) -> Vec<String> {
        let urls = self.urls.lock();
        urls.iter().chain(self.listed.values().filter(|url| !urls.contains(url))).cloned().collect()
    }

    /// Those that were tried before it go to the end.
    fn prefer(&self, url: String) {
        let mut urls = self.urls.lock();
        if let Some(position) = urls.iter().position(|other| *other == url) {
            urls.rotate_left(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    fn members(names: &[&str]) -> Members {
        Members::new(names.iter().map(|name| format!("https://{name}/")).enumerate().collect())
    }

    /// Each member behaves as its name says.
    async fn call(members: &Members) -> (Result<String, PaymentError>, u128) {
        let began = Instant::now();
        let outcome = members.race(async |url: String| match url.trim_start_matches("https://") {
            "frozen/" => std::future::pending().await,
            "dead/" => Err(PaymentError::NotDone(url)),
            "broken/" => Err(PaymentError::Unknown(url)),
            "refusing/" => Err(PaymentError::Refused(url)),
            _ => Ok(url),
        });
        let outcome = tokio::time::timeout(Duration::from_secs(60), outcome).await;
        (outcome.expect("the call waits for a frozen member instead of hedging"), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_member_costs_no_time_and_a_frozen_one_a_single_hedge() {
        let members = members(&["dead", "frozen", "well"]);
        assert_eq!(call(&members).await, (Ok("https://well/".into()), 100));
        assert_eq!(call(&members).await, (Ok("https://well/".into()), 0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_hedge_waits_longer_for_a_slow_service() {
        let members = members(&["frozen", "well"]);
        (0..200).for_each(|_| members.record_latency(Duration::from_millis(200)));
        assert!((790..=801).contains(&call(&members).await.1));
    }

    #[tokio::test(start_paused = true)]
    async fn one_unknown_outcome_makes_the_call_unknown_and_a_refusal_is_final() {
        for names in [["broken", "dead"], ["dead", "broken"]] {
            assert!(matches!(call(&members(&names)).await.0, Err(PaymentError::Unknown(_))));
        }
        assert!(matches!(call(&members(&["dead"])).await.0, Err(PaymentError::NotDone(_))));
        assert!(matches!(call(&members(&["refusing", "well"])).await.0, Err(PaymentError::Refused(_))));
    }

    #[test]
    fn the_groups_list_comes_first_and_the_files_addresses_win() {
        let members = members(&["removed", "proxy"]);
        let member = |id, address: &str| Member { id, name: String::new(), address: address.into() };
        members.learn(vec![member(1, "direct"), member(2, "added")]);
        assert_eq!(members.candidates(), ["https://proxy/", "https://added/", "https://removed/"]);
    }
}
