//! Retries of calls to the financial service.

use std::time::{Duration, Instant};

use crate::payment::PaymentError;

/// Initial and maximum backoff between calls to the financial service.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Exponential backoff with jitter, up to a deadline.
pub struct Backoff {
    deadline: Instant,
    pause: Duration,
}

impl Backoff {
    pub fn until(deadline: Instant) -> Self {
        Backoff { deadline, pause: BACKOFF.0 }
    }

    /// Sleeps before the next attempt, or returns false if there is no time for one.
    pub async fn wait(&mut self, error: &PaymentError) -> bool {
        if Instant::now() + self.pause >= self.deadline {
            tracing::warn!(%error, "giving up on the financial service");
            return false;
        }
        tracing::debug!(%error, "retrying the call to the financial service");
        tokio::time::sleep(self.pause.mul_f64(rand::random_range(0.5..1.0))).await;
        self.pause = (self.pause * 2).min(BACKOFF.1);
        true
    }
}
