//! Which complaints about one peer are worth a line of the log.
//!
//! A leader asks again many times a second, so to say each would fill the disk; to say only the first would hide a graver one.

use std::time::Duration;

use tokio::time::Instant;

/// After so long all is news again.
const PERIOD: Duration = Duration::from_secs(60);
/// So many different ones are said in a period, and further ones not: they name indexes and terms, which may differ each time.
const SAID_MAX: usize = 8;

/// What has been said about one peer lately.
#[derive(Debug, Default)]
pub(crate) struct Complaints {
    said: Vec<(Instant, String)>,
}

impl Complaints {
    /// Whether this one is to be said now. If so, it is taken for said.
    pub(crate) fn is_news(&mut self, complaint: &str) -> bool {
        self.said.retain(|(at, _)| at.elapsed() < PERIOD);
        let is_news = self.said.len() < SAID_MAX && self.said.iter().all(|(_, said)| said != complaint);
        if is_news {
            self.said.push((Instant::now(), complaint.into()));
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_is_said_once_in_a_period_and_not_too_many() {
        let mut complaints = Complaints::default();
        for _ in 0..2 {
            assert_eq!(
                ["one", "one", "two", "one"].map(|it| complaints.is_news(it)),
                [true, false, true, false]
            );
            let more = (0..100).filter(|number| complaints.is_news(&number.to_string())).count();
            assert_eq!(more, SAID_MAX - 2);
            tokio::time::advance(PERIOD).await;
        }
    }
}
