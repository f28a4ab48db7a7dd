//! Traffic as the frontends count it, from the increase of their Prometheus counters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_runtime::Role;
use futures::future::join_all;

use crate::backend::{Observer, Target};
use crate::board::{Board, Point, now_ms};

const SCRAPE_INTERVAL: Duration = Duration::from_secs(2);

pub async fn run(observer: Arc<dyn Observer>, board: Arc<Board>) {
    loop {
        board.watched().await;
        let (mut since, mut before) = (Instant::now(), scrape(&*observer).await);
        while board.is_watched() {
            tokio::time::sleep_until((since + SCRAPE_INTERVAL).into()).await;
            let (at, now) = (Instant::now(), scrape(&*observer).await);
            let mut increase = None::<Counters>;
            for (new, old) in now.iter().filter_map(|(name, new)| Some((new, before.get(name)?))) {
                increase.get_or_insert_default().add_increase(old, new);
            }
            // If all scrapes failed, plot a gap rather than zero.
            increase.into_iter().for_each(|increase| board.plot(increase.point(at - since)));
            (since, before) = (at, now);
        }
    }
}

async fn scrape(observer: &dyn Observer) -> BTreeMap<String, Counters> {
    let mut scrapes = Vec::new();
    for target in Target::all(&observer.config()) {
        if matches!(target.role, Role::Buyer | Role::Seller) {
            scrapes.push(async move {
                observer.metrics(&target).await.map(|text| (target.name, Counters::parse(&text)))
            });
        }
    }
    join_all(scrapes).await.into_iter().flatten().collect()
}

/// API requests, over all routes.
#[derive(Default)]
struct Counters {
    served: u64,
    errors: u64,
    /// Cumulative counts by upper bound in microseconds; `u64::MAX` for `+Inf`.
    buckets: BTreeMap<u64, u64>,
}

impl Counters {
    fn parse(text: &str) -> Self {
        let mut counters = Counters::default();
        for line in text.lines() {
            counters.add_line(line);
        }
        counters
    }

    fn add_line(&mut self, line: &str) -> Option<()> {
        let (name, rest) = line.strip_prefix("agora_frontend_")?.split_once('{')?;
        let (labels, count) = rest.rsplit_once("} ")?;
        let label = |key| labels.rsplit(',').find_map(|pair| pair.strip_prefix(key)?.strip_suffix('"'));
        let (route, count) = (label("route=\"")?, count.parse::<u64>().ok()?);
        let is_api = route.starts_with("/v1/");
        let is_error = || label("status=\"").is_some_and(|status| status == "429" || status.starts_with('5'));
        let counter = match name {
            // Admission control refuses before routing.
            "requests_total" if (is_api || route == "none") && is_error() => &mut self.errors,
            "requests_total" if is_api => &mut self.served,
            "request_seconds_bucket" if is_api => {
                let seconds: f64 = label("le=\"")?.parse().ok()?;
                self.buckets.entry((seconds * 1e6).round() as u64).or_default()
            }
            _ => return None,
        };
        *counter = counter.saturating_add(count);
        Some(())
    }

    fn add_increase(&mut self, old: &Counters, new: &Counters) {
        // A restart resets the counters.
        let old = if new.served < old.served { &Counters::default() } else { old };
        self.served += new.served - old.served;
        self.errors += new.errors.saturating_sub(old.errors);
        for (bound, count) in &new.buckets {
            *self.buckets.entry(*bound).or_default() +=
                count.saturating_sub(*old.buckets.get(bound).unwrap_or(&0));
        }
    }

    /// Interpolates within a bucket, like Prometheus's `histogram_quantile`.
    fn quantile_ms(&self, share: f64) -> Option<f64> {
        let rank = share * *self.buckets.get(&u64::MAX).filter(|all| **all > 0)? as f64;
        let (mut low_ms, mut below) = (0.0, 0.0);
        for (bound, count) in self.buckets.range(..u64::MAX) {
            let (high_ms, count) = (*bound as f64 / 1e3, *count as f64);
            if count >= rank {
                return Some(low_ms + (high_ms - low_ms) * (rank - below) / (count - below));
            }
            (low_ms, below) = (high_ms, count);
        }
        Some(low_ms)
    }

    fn point(&self, interval: Duration) -> Point {
        Point {
            at: now_ms(),
            calls_per_s: self.served as f64 / interval.as_secs_f64(),
            errors: self.errors,
            p50_ms: self.quantile_ms(0.5),
            p99_ms: self.quantile_ms(0.99),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_api_traffic_counts_and_a_restart_loses_none() {
        let new = Counters::parse(
            r#"# TYPE agora_frontend_requests_total counter
agora_frontend_requests_total{route="/v1/items/{item_id}",status="404"} 10
agora_frontend_requests_total{route="/readyz",status="503"} 99
agora_frontend_requests_total{route="none",status="429"} 3
agora_frontend_request_seconds_bucket{role="buyer",route="/v1/items",le="0.001"} 1
agora_frontend_request_seconds_bucket{role="buyer",route="/v1/items",le="0.003"} 9
agora_frontend_request_seconds_bucket{role="buyer",route="/v1/items",le="+Inf"} 10"#,
        );
        let mut increase = Counters::default();
        increase.add_increase(&new, &new);
        assert_eq!((increase.served, increase.quantile_ms(0.5)), (0, None));
        increase.add_increase(&Counters { served: 500, ..Counters::default() }, &new);
        let Point { calls_per_s, errors, p50_ms, p99_ms, .. } = increase.point(SCRAPE_INTERVAL);
        assert_eq!((calls_per_s, errors, p50_ms, p99_ms), (5.0, 3, Some(2.0), Some(3.0)));
    }
}
