//! Hedged connection attempts.
//!
//! No single timeout suits a handshake. A short one discards the work that a starved peer has half done, and the
//! retries starve it further. A long one keeps waiting on a connection that a partition has swallowed.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{sleep, timeout};

/// How long either side keeps an unfinished handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bounds the attempts in flight to five.
const INTERVAL_MIN: Duration = Duration::from_secs(2);

/// Starts an attempt every `interval`, but at most every 2 s, and returns the first success. Earlier attempts
/// continue for [`HANDSHAKE_TIMEOUT`].
///
/// # Errors
/// The latest attempt failed. Timeouts are retried forever.
pub async fn hedged<T, E, F>(interval: Duration, mut attempt: impl FnMut() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let (mut in_flight, mut latest) = (FuturesUnordered::new(), 0_u64);
    loop {
        latest += 1;
        let started = timeout(HANDSHAKE_TIMEOUT.max(interval), attempt());
        in_flight.push(async move { (latest, started.await) });
        let mut next = std::pin::pin!(sleep(interval.max(INTERVAL_MIN)));
        loop {
            tokio::select! {
                biased;
                Some((number, ended)) = in_flight.next() => match ended {
                    Ok(outcome) if outcome.is_ok() || number == latest => return outcome,
                    _ => {}
                },
                () = &mut next => break,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// The script gives each attempt's seconds and outcome; further attempts hang. Returns the outcome and
    /// its time.
    async fn run(script: &[(u64, Result<u8, u8>)]) -> (Result<u8, u8>, u64) {
        let (mut script, began) = (script.iter().copied(), Instant::now());
        let outcome = hedged(Duration::ZERO, || {
            let (seconds, outcome) = script.next().unwrap_or((999, Err(0)));
            async move { (sleep(Duration::from_secs(seconds)).await, outcome).1 }
        });
        let outcome =
            timeout(Duration::from_secs(60), outcome).await.expect("no attempt decided the outcome");
        (outcome, began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_attempt_finishes_and_a_lost_one_is_overtaken() {
        assert_eq!(run(&[(9, Ok(1))]).await, (Ok(1), 9));
        assert_eq!(run(&[(999, Ok(1)), (0, Ok(2))]).await, (Ok(2), 2));
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_latest_failure_counts() {
        assert_eq!(run(&[(3, Err(1)), (5, Ok(2))]).await, (Ok(2), 7));
        assert_eq!(run(&[(999, Ok(1)), (0, Err(2))]).await, (Err(2), 2));
    }
}
