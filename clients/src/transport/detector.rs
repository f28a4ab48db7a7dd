//! The failure detector of one frontend. It tells a silent frontend from a slow one by probing `/healthz`,
//! which bypasses admission control. All calls share one probe at a time.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use agora_proto::{smoothed_rtt, until_silent_for};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep};

use crate::options::ClientOptions;

/// Keeps an outage from inflating the estimate of the round-trip time.
const RTT_SAMPLE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Detector {
    silent: AtomicBool,
    went_silent: Notify,
    answers: AtomicU64,
    /// The smoothed round-trip time of probes. Locked by the probe in flight.
    rtt: Arc<Mutex<Duration>>,
}

impl Detector {
    pub fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    /// Waits for the next probe that times out.
    pub async fn went_silent(&self) {
        self.went_silent.notified().await;
    }

    /// Records a sign of life.
    pub fn heard(&self) {
        self.answers.fetch_add(1, Ordering::Relaxed);
        self.silent.store(false, Ordering::Relaxed);
    }

    /// Starts a probe in the background, unless one is in flight or has just ended.
    pub fn probe(self: &Arc<Self>, http: &reqwest::Client, frontend: &str, options: &ClientOptions) {
        let Ok(mut rtt) = Arc::clone(&self.rtt).try_lock_owned() else { return };
        let request = http.get(format!("{frontend}/healthz")).timeout(options.attempt_timeout);
        let (detector, interval) = (Arc::clone(self), options.check_every);
        tokio::spawn(async move {
            let began = Instant::now();
            match detector.send(request, interval.saturating_add(2 * *rtt)).await {
                Ok(_) => {
                    *rtt = smoothed_rtt(*rtt, began.elapsed().min(RTT_SAMPLE_MAX));
                    detector.heard();
                }
                Err(error) if error.is_timeout() => detector.suspect(),
                // During a graceful shutdown it refuses connections, but finishes the calls in flight.
                Err(_) => detector.heard(),
            }
            sleep(interval / 2).await;
            drop(rtt);
        });
    }

    async fn send(
        &self,
        probe: reqwest::RequestBuilder,
        timeout: Duration,
    ) -> reqwest::Result<reqwest::Response> {
        let mut response = pin!(probe.send());
        loop {
            tokio::select! {
                biased;
                response = &mut response => return response,
                () = until_silent_for(timeout, || self.answers.load(Ordering::Relaxed), sleep) => self.suspect(),
            }
        }
    }

    fn suspect(&self) {
        self.silent.store(true, Ordering::Relaxed);
        self.went_silent.notify_waiters();
    }
}
