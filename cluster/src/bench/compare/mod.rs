//! Two results side by side: the ratio of each figure, how sure it is, and a verdict.
//!
//! Runs of the same case, number of clients and run number are pairs, made one right after the other. The mean of the logarithms of
//! their ratios has Student's t distribution (Student, "The probable error of a mean", 1908), which gives the interval.

mod figures;

use serde::Serialize;
use statrs::distribution::{ContinuousCDF, StudentsT};

pub(crate) use figures::Figures;
use figures::{Figure, Measure};

/// What the pairs of runs say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    Better,
    Worse,
    /// The interval holds 1.
    NoDifferenceShown,
    /// One pair, or none.
    TooFewRuns,
}

/// A figure of the second result by that of the first.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Comparison {
    #[serde(flatten)]
    pub figure: Figure,
    pub pairs: usize,
    /// The geometric mean of the pairs' ratios.
    pub ratio: f64,
    /// Where the true ratio lies, with the confidence asked for.
    pub interval: Option<(f64, f64)>,
    pub verdict: Verdict,
}

/// Every figure that both results have, with intervals of this confidence (0 to 1).
pub(crate) fn compare(first: &Figures, second: &Figures, confidence: f64) -> Vec<Comparison> {
    let both = first.values.iter().filter_map(|(figure, runs)| {
        let others = second.values.get(figure)?;
        let ratios: Vec<f64> =
            runs.iter().filter_map(|(run, value)| Some((others.get(run)? / value).ln())).collect();
        (!ratios.is_empty()).then(|| comparison(figure.clone(), &ratios, confidence))
    });
    both.collect()
}

fn comparison(figure: Figure, logarithms: &[f64], confidence: f64) -> Comparison {
    let count = logarithms.len() as f64;
    let mean = logarithms.iter().sum::<f64>() / count;
    let interval = half_width(logarithms, mean, confidence)
        .map(|half_width| ((mean - half_width).exp(), (mean + half_width).exp()));
    let (below, above) = match figure.measure {
        Measure::Throughput => (Verdict::Worse, Verdict::Better),
        _ => (Verdict::Better, Verdict::Worse),
    };
    let verdict = match interval {
        None => Verdict::TooFewRuns,
        Some((_, high)) if high < 1.0 => below,
        Some((low, _)) if low > 1.0 => above,
        Some(_) => Verdict::NoDifferenceShown,
    };
    Comparison { figure, pairs: logarithms.len(), ratio: mean.exp(), interval, verdict }
}

/// Half of the interval's width, on the logarithms' scale.
fn half_width(logarithms: &[f64], mean: f64, confidence: f64) -> Option<f64> {
    let freedom = logarithms.len().checked_sub(1).filter(|freedom| *freedom > 0)? as f64;
    let squares: f64 = logarithms.iter().map(|value| (value - mean).powi(2)).sum();
    let error_of_mean = (squares / freedom / logarithms.len() as f64).sqrt();
    let student = StudentsT::new(0.0, 1.0, freedom).ok()?;
    Some(student.inverse_cdf(0.5 + confidence / 2.0) * error_of_mean)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::figures::Case;
    use super::*;

    fn figure(function: Option<&str>) -> Figure {
        let case = Case::Scenario { scenario: 1, variant: None };
        let measure = function.map_or(Measure::Throughput, |_| Measure::Mean);
        Figure { clients: 1, case, function: function.map(str::to_owned), measure }
    }

    fn of(function: Option<&str>, ratios: &[f64]) -> Comparison {
        let logarithms: Vec<f64> = ratios.iter().map(|ratio| ratio.ln()).collect();
        comparison(figure(function), &logarithms, 0.95)
    }

    #[test]
    fn a_steady_ratio_is_a_verdict_and_its_direction_depends_on_the_figure() {
        let shorter = [0.5, 0.52, 0.48, 0.5];
        assert_eq!(of(Some("search_items"), &shorter).verdict, Verdict::Better);
        assert_eq!(of(None, &shorter).verdict, Verdict::Worse);
        let longer = [2.0, 2.1, 1.9];
        assert_eq!(of(Some("search_items"), &longer).verdict, Verdict::Worse);
        assert_eq!(of(None, &longer).verdict, Verdict::Better);
    }

    #[test]
    fn noise_is_no_verdict_and_one_pair_is_none_at_all() {
        assert_eq!(of(None, &[0.7, 1.5, 1.1, 0.8]).verdict, Verdict::NoDifferenceShown);
        let one = of(None, &[0.1]);
        assert_eq!((one.verdict, one.interval), (Verdict::TooFewRuns, None));
    }

    #[test]
    fn the_interval_is_students() {
        // Two pairs: one degree of freedom, whose 97.5 % point is 12.706 (any table of t).
        let comparison = of(None, &[1.0_f64.exp(), 3.0_f64.exp()]);
        let (low, high) = comparison.interval.unwrap();
        assert!((comparison.ratio.ln() - 2.0).abs() < 1e-9);
        assert!((low.ln() - (2.0 - 12.706)).abs() < 0.01 && (high.ln() - (2.0 + 12.706)).abs() < 0.01);
    }

    #[test]
    fn runs_are_paired_by_their_numbers() {
        let report = |run: usize, throughput: f64| {
            let run =
                json!({"scenario": 4, "clients": 1, "run": run, "throughput": throughput, "functions": {}});
            Figures::read(json!({"runs": [run]})).unwrap()
        };
        let compared = compare(&report(1, 3.0), &report(1, 6.0), 0.95);
        assert!((compared[0].ratio - 2.0).abs() < 1e-9 && compared[0].pairs == 1);
        assert!(compare(&report(1, 3.0), &report(7, 6.0), 0.95).is_empty());
    }

    #[test]
    fn a_node_is_compared_with_itself_whichever_others_were_measured() {
        let at = |node: &str| json!({"target": "customer", "op": "write", "clients": 1, "node": node, "ops_per_s": 9, "p50_us": 0, "p99_us": 0, "errors": 0});
        let [all, one] = [json!([at("a"), at("b")]), at("b")].map(|json| Figures::read(json).unwrap());
        let cases: Vec<_> = compare(&all, &one, 0.95).iter().map(|row| row.figure.case.to_string()).collect();
        assert_eq!(cases, ["customer write at b"]);
    }

    #[test]
    fn runs_of_a_load_are_paired_by_their_places() {
        let run = |op: &str, ops_per_s: f64, p99_us: u64| json!({"target": "product", "op": op, "clients": 8, "ops_per_s": ops_per_s, "p50_us": 90, "p99_us": p99_us, "errors": 0});
        let first = Figures::read(json!([run("write", 100.0, 500), run("write", 900.0, 700)])).unwrap();
        let second = Figures::read(json!([run("write", 200.0, 1500), run("write", 1800.0, 2100)])).unwrap();
        let compared = compare(&first, &second, 0.95);
        let verdicts: Vec<_> = compared.iter().map(|row| (row.figure.name(), row.verdict)).collect();
        let expected =
            [("calls/s", Verdict::Better), ("p50", Verdict::NoDifferenceShown), ("p99", Verdict::Worse)];
        assert_eq!(verdicts, expected);
        assert!(compare(&first, &Figures::read(run("read", 100.0, 500)).unwrap(), 0.95).is_empty());
    }
}
