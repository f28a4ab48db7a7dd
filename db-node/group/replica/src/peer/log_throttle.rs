//! Deduplicates and rate-limits log messages about one peer.
//!
//! A leader retries many times a second. Logging every error would fill the disk, and logging only the first
//! could hide a worse one.

use std::time::Duration;

use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(60);
/// Distinct messages per period. They contain indexes and terms, so all of them may differ.
const MESSAGES_MAX: usize = 8;

#[derive(Debug, Default)]
pub struct LogThrottle {
    logged: Vec<(Instant, String)>,
}

impl LogThrottle {
    /// Whether to log this message now. If so, it counts as logged.
    pub fn allows(&mut self, message: &str) -> bool {
        self.logged.retain(|(at, _)| at.elapsed() < PERIOD);
        let allows =
            self.logged.len() < MESSAGES_MAX && self.logged.iter().all(|(_, logged)| logged != message);
        if allows {
            self.logged.push((Instant::now(), message.into()));
        }
        allows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn messages_are_deduplicated_and_bounded_per_period() {
        let mut log_throttle = LogThrottle::default();
        for _ in 0..2 {
            assert_eq!(
                ["one", "one", "two", "one"].map(|it| log_throttle.allows(it)),
                [true, false, true, false]
            );
            let more = (0..100).filter(|number| log_throttle.allows(&number.to_string())).count();
            assert_eq!(more, MESSAGES_MAX - 2);
            tokio::time::advance(PERIOD).await;
        }
    }
}
