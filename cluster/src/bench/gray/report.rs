//! The gaps by database and fault, and their ratios to that of a freeze.

use std::fmt;

use serde::Serialize;

pub(super) const BASELINE: &str = "freeze";

/// One fault.
#[derive(Debug, Default, Serialize)]
pub(super) struct Sample {
    pub target: &'static str,
    pub fault: &'static str,
    pub victim: String,
    pub small_gap_us: u64,
    pub large_gap_us: u64,
    /// Whether writes resumed under the fault. If not, the gap is a lower bound.
    pub resumed: bool,
    /// Connections that stalled for good.
    pub stalls: usize,
}

/// All rounds of one fault.
#[derive(Debug, Serialize)]
struct Row {
    target: &'static str,
    fault: &'static str,
    median_us: u64,
    worst_us: u64,
    /// Of the medians.
    ratio: f64,
    resumed: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    faults: Vec<Row>,
    samples: Vec<Sample>,
}

impl Report {
    pub(super) fn of(samples: Vec<Sample>) -> Self {
        let rounds =
            |target, fault| samples.iter().filter(move |it| (it.target, it.fault) == (target, fault));
        let median_and_worst = |target, fault| {
            let mut gaps: Vec<u64> =
                rounds(target, fault).map(|it| it.small_gap_us.max(it.large_gap_us)).collect();
            gaps.sort_unstable();
            [gaps.get(gaps.len() / 2), gaps.last()].map(|gap| gap.copied().unwrap_or_default())
        };
        let mut faults: Vec<Row> = Vec::new();
        for &Sample { target, fault, .. } in &samples {
            if faults.iter().all(|row| (row.target, row.fault) != (target, fault)) {
                let [median_us, worst_us] = median_and_worst(target, fault);
                let ratio = median_us as f64 / median_and_worst(target, BASELINE)[0] as f64;
                let resumed = rounds(target, fault).all(|it| it.resumed);
                faults.push(Row { target, fault, median_us, worst_us, ratio, resumed });
            }
        }
        Report { faults, samples }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\n{:<28} {:>9} {:>9}  median / {BASELINE}", "longest gap in writes", "median", "max")?;
        for Row { target, fault, median_us, worst_us, ratio, resumed } in &self.faults {
            let (median, worst) = (median_us / 1000, worst_us / 1000);
            let remark = if *resumed { "" } else { NOT_RESUMED };
            write!(f, "\n{target:<9} {fault:<18} {median:>6} ms {worst:>6} ms  {ratio:>6.1}{remark}")?;
        }
        Ok(())
    }
}

const NOT_RESUMED: &str = "  (did not resume)";

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sample { victim, fault, stalls, .. } = self;
        let (small, large) = (self.small_gap_us / 1000, self.large_gap_us / 1000);
        let remark = if self.resumed { "" } else { NOT_RESUMED };
        write!(
            f,
            "{victim:<11} {fault:<18} small {small:>5} ms  large {large:>5} ms  {stalls:>3} stalls{remark}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worse_size_counts_against_the_freeze_of_the_same_database() {
        let samples = [
            ("customer", BASELINE, 10, 10),
            ("product", BASELINE, 100, 90),
            ("product", "black-hole", 5, 300),
            ("product", "black-hole", 900, 5),
            ("product", "black-hole", 5, 200),
        ];
        let samples = samples.map(|(target, fault, small_gap_us, large_gap_us)| Sample {
            target,
            fault,
            small_gap_us,
            large_gap_us,
            ..Sample::default()
        });
        let rows = Report::of(samples.into()).faults;
        let rows: Vec<_> = rows.iter().map(|row| (row.median_us, row.worst_us, row.ratio)).collect();
        assert_eq!(rows, [(10, 10, 1.0), (100, 100, 1.0), (300, 900, 3.0)]);
    }
}
