//! A time series of operation outcomes.

use agora_checker::history::{Answer, Event, Outcome};
use serde::Serialize;

/// The target number of buckets, whatever the run's length.
const STEPS: u64 = 1_200;
const STEP_NS_MIN: u64 = 100_000_000;

/// Operation counts in equal time buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Course {
    /// The width of a bucket.
    pub step_ns: u64,
    /// The buckets.
    pub steps: Vec<Counts>,
}

/// The counts of one bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Successes, by response time.
    pub ok: u64,
    /// Business-rule refusals, by call time.
    pub refused: u64,
    /// Failures and unknown outcomes, by call time.
    pub failed: u64,
}

impl Course {
    /// Buckets a history up to `end_ns`.
    #[must_use]
    pub fn of(history: &[Event], end_ns: u64) -> Self {
        let step_ns = (end_ns / STEPS).max(STEP_NS_MIN);
        let count = usize::try_from(end_ns / step_ns + 1).unwrap_or(usize::MAX);
        let mut steps = vec![Counts::default(); count];
        for event in history {
            let at_ns = event.end_ns.filter(|_| event.is_ok()).unwrap_or(event.start_ns);
            let step = usize::try_from(at_ns / step_ns).ok().and_then(|step| steps.get_mut(step));
            let Some(step) = step else { continue };
            match (event.outcome, &event.answer) {
                (Outcome::Ok, _) => step.ok += 1,
                (Outcome::Fail, Answer::Refused { .. }) => step.refused += 1,
                (Outcome::Fail | Outcome::Info, _) => step.failed += 1,
            }
        }
        Course { step_ns, steps }
    }
}
