//! The retry budget: a token bucket refilled by time and by successes. Retries wait while it is empty, which
//! bounds a client's retry rate however many of its calls fail.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct Budget {
    size: f64,
    per_second: f64,
    per_success: f64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Negative while waiting retries have reserved future tokens.
    tokens: f64,
    at: Instant,
}

impl Budget {
    pub fn new(size: u32, per_second: f64, per_success: f64, now: Instant) -> Self {
        // With a zero rate, a retry could wait forever.
        let per_second = if per_second.is_finite() { per_second.max(0.1) } else { 0.1 };
        let size = f64::from(size.max(1));
        Budget { size, per_second, per_success, state: Mutex::new(State { tokens: size, at: now }) }
    }

    /// Reserves a token, which is usable after [`Token::wait`].
    pub fn take(&self, now: Instant) -> Token<'_> {
        let mut state = self.filled(now);
        state.tokens -= 1.0;
        let deficit = (-state.tokens).max(0.0);
        Token { budget: self, wait: Duration::from_secs_f64(deficit / self.per_second) }
    }

    fn refund(&self, now: Instant) {
        let mut state = self.filled(now);
        state.tokens = (state.tokens + 1.0).min(self.size);
    }

    pub fn succeeded(&self, now: Instant) {
        let mut state = self.filled(now);
        state.tokens = (state.tokens + self.per_success).min(self.size);
    }

    fn filled(&self, now: Instant) -> parking_lot::MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let passed = now.saturating_duration_since(state.at).as_secs_f64();
        state.tokens = (state.tokens + passed * self.per_second).min(self.size);
        state.at = state.at.max(now);
        state
    }
}

/// A reserved token. Dropping it refunds it, because a waiting call may be cancelled.
#[derive(Debug)]
pub(crate) struct Token<'a> {
    budget: &'a Budget,
    /// The time until it is usable.
    pub wait: Duration,
}

impl Token<'_> {
    pub fn spend(self) {
        std::mem::forget(self);
    }
}

impl Drop for Token<'_> {
    fn drop(&mut self) {
        self.budget.refund(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Spends a token and returns its delay.
    fn wait(budget: &Budget, now: Instant) -> Duration {
        let token = budget.take(now);
        let wait = token.wait;
        token.spend();
        wait
    }

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn retries_are_paced_after_a_burst() {
        let start = Instant::now();
        let budget = Budget::new(2, 10.0, 0.5, start);
        assert_eq!([wait(&budget, start), wait(&budget, start)], [Duration::ZERO; 2]);
        assert_eq!([wait(&budget, start), wait(&budget, start)], [ms(100), ms(200)]);
        assert_eq!(wait(&budget, start + ms(200)), ms(100));
    }

    #[test]
    fn successes_and_time_fill_it_but_not_beyond_its_size() {
        let start = Instant::now();
        let budget = Budget::new(1, 1.0, 0.5, start);
        budget.take(start).spend();
        budget.succeeded(start);
        budget.succeeded(start);
        assert_eq!(wait(&budget, start), Duration::ZERO);
        let later = start + Duration::from_secs(100);
        assert_eq!(wait(&budget, later), Duration::ZERO);
        assert!(wait(&budget, later) > Duration::ZERO);
    }

    #[test]
    fn an_unspent_token_is_refunded() {
        let start = Instant::now();
        let budget = Budget::new(1, 1.0, 0.0, start);
        drop(budget.take(start));
        assert_eq!(wait(&budget, start), Duration::ZERO);
    }
}
