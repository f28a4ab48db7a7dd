//! The two targets under overload: goodput stays near its peak, and the excess is refused.

use std::fmt;

use serde::Serialize;

use super::step::Step;
use crate::report::ms;

/// The targets apply from this multiple of the capacity on.
pub const OVERLOAD: f64 = 3.0;
pub const SHARE_OF_PEAK_MIN: f64 = 0.8;
/// A load generator that lags by more makes calls late by itself.
const LAG_P99_US_MAX: u64 = 10_000;
/// The share of excess calls that may be late or fail instead of being refused.
const UNREFUSED_SHARE_MAX: f64 = 0.01;

/// The verdict on one target, with the figure of the worst step.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum Verdict {
    Kept(Figure),
    NotKept(Figure),
    NotJudged,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Figure {
    Goodput { multiple: f64, share_of_peak: f64 },
    RefusalLatency { multiple: f64, p99_us: u64 },
    Unrefused { multiple: f64, untold_share: f64 },
}

/// Skips steps that served over half of their load: there the capacity was underestimated.
fn overloaded(steps: &[Step]) -> impl Iterator<Item = &Step> {
    steps.iter().filter(|step| step.multiple >= OVERLOAD && step.goodput_per_s <= step.offered_per_s / 2.0)
}

impl Verdict {
    pub fn goodput(steps: &[Step]) -> Self {
        let worst = overloaded(steps).min_by(|a, b| a.share_of_peak.total_cmp(&b.share_of_peak));
        let Some(&Step { multiple, share_of_peak, .. }) = worst else { return Verdict::NotJudged };
        match (Figure::Goodput { multiple, share_of_peak }) {
            figure if share_of_peak < SHARE_OF_PEAK_MIN => Verdict::NotKept(figure),
            // Only a step near the capacity shows the real peak.
            figure if steps.iter().any(|it| (1.0..OVERLOAD).contains(&it.multiple)) => Verdict::Kept(figure),
            _ => Verdict::NotJudged,
        }
    }

    pub fn refusals(steps: &[Step]) -> Self {
        // A generator that lags can show that the target is met, but not that it is missed.
        let is_conclusive =
            |step: &Step| step.untold_share <= UNREFUSED_SHARE_MAX || step.behind_p99_us <= LAG_P99_US_MAX;
        let conclusive = || overloaded(steps).filter(|step| is_conclusive(step));
        let worst = conclusive().max_by(|a, b| a.untold_share.total_cmp(&b.untold_share));
        if let Some(&Step { multiple, untold_share, .. }) = worst
            && untold_share > UNREFUSED_SHARE_MAX
        {
            return Verdict::NotKept(Figure::Unrefused { multiple, untold_share });
        }
        let worst = conclusive().filter(|it| it.refused_per_s > 0.0).max_by_key(|it| it.refused_p99_us);
        match worst.filter(|_| overloaded(steps).all(is_conclusive)) {
            Some(&Step { multiple, refused_p99_us: p99_us, .. }) => {
                Verdict::Kept(Figure::RefusalLatency { multiple, p99_us })
            }
            None => Verdict::NotJudged,
        }
    }
}

/// A sentence for each target.
pub fn explain(goodput: Verdict, refusals: Verdict) -> [String; 2] {
    let line = |verdict, name: &str, target: &str, obstacle: &str| match verdict {
        Verdict::Kept(figure) => format!("met: {figure}"),
        Verdict::NotKept(figure) => format!("not met: {figure}"),
        Verdict::NotJudged => format!(
            "not evaluated: the {name} target is {target} at {OVERLOAD} × capacity; no load was that high, \
             or {obstacle}"
        ),
    };
    let share = percent(SHARE_OF_PEAK_MIN) + " of peak";
    [
        line(goodput, "goodput", &share, &format!("none from 1 × to {OVERLOAD} × established the peak")),
        line(refusals, "refusal", "to refuse the excess", "the load generator lagged"),
    ]
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (multiple, found, target) = match *self {
            Figure::Goodput { multiple, share_of_peak: share } => {
                (multiple, format!("goodput is {} of peak", percent(share)), percent(SHARE_OF_PEAK_MIN))
            }
            Figure::RefusalLatency { multiple, p99_us } => {
                let p99 = ms(p99_us, 1);
                return write!(
                    f,
                    "at {multiple} × capacity, the excess is refused, with a p99 latency of {p99}"
                );
            }
            Figure::Unrefused { multiple, untold_share: share } => {
                let found = percent(share) + " of the excess calls are late or fail instead of being refused";
                (multiple, found, format!("at most {} %", UNREFUSED_SHARE_MAX * 100.0))
            }
        };
        write!(f, "at {multiple} × capacity, {found}; the target is {target}")
    }
}

fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}
