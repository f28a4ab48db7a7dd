//! Aggregates the runs with one client count, for tables and charts.

use std::collections::BTreeSet;

use agora_workload::latency::Latencies;
use agora_workload::shoppers::Function;

use super::report::{Report, RunReport};
use super::scenario::Scenario;

/// A figure of a run in milliseconds, with its name.
pub type Wait = (&'static str, fn(&RunReport) -> f64);

/// How long clients had to wait.
pub const WAITS: [Wait; 3] = [
    ("gap at the failure", |run| run.timeline.gap_ms()),
    ("slowest call at the failure", |run| run.timeline.slowest_call_ms),
    ("longest gap", |run| run.max_gap_ms),
];

#[derive(Clone, Copy)]
pub struct View<'a> {
    report: &'a Report,
    pub clients: usize,
}

impl<'a> View<'a> {
    /// One for each client count, ascending.
    pub fn all(report: &'a Report) -> Vec<Self> {
        let shown = report.runs.iter().filter(|run| report.shows(run));
        let sizes: BTreeSet<usize> = shown.map(|run| run.clients).collect();
        sizes.into_iter().map(|clients| View { report, clients }).collect()
    }

    pub fn title(self) -> String {
        let s = if self.clients == 1 { "" } else { "s" };
        format!("{0} seller{s} and {0} buyer{s}", self.clients)
    }

    pub fn runs(self, scenario: Scenario) -> impl Iterator<Item = &'a RunReport> {
        let wanted = move |run: &&RunReport| {
            self.report.shows(run) && run.clients == self.clients && run.scenario() == Some(scenario)
        };
        self.report.runs.iter().filter(wanted)
    }

    pub fn scenarios(self) -> Vec<Scenario> {
        Scenario::ALL.into_iter().filter(|scenario| self.runs(*scenario).next().is_some()).collect()
    }

    pub fn functions(self) -> Vec<Function> {
        let called = |function: &Function| {
            self.scenarios().iter().any(|scenario| self.latencies(*scenario, *function).is_some())
        };
        Function::ALL.into_iter().filter(called).collect()
    }

    /// The successful calls of all runs. `None` if the function was never called.
    pub fn latencies(self, scenario: Scenario, function: Function) -> Option<&'a Latencies> {
        self.report.merged.get(&(self.clients, scenario, function))
    }

    /// Mean latency relative to the no-failure scenario, if both were measured.
    pub(crate) fn slowdown(self, scenario: Scenario, function: Function) -> Option<f64> {
        let mean = |scenario| self.latencies(scenario, function).map(Latencies::mean_us);
        let (baseline, mean) = (mean(Scenario::NoFailure)?, mean(scenario)?);
        (scenario != Scenario::NoFailure && baseline > 0.0 && mean > 0.0).then(|| mean / baseline)
    }

    pub fn mean(self, scenario: Scenario, figure: fn(&RunReport) -> f64) -> f64 {
        self.runs(scenario).map(figure).sum::<f64>() / self.runs(scenario).count().max(1) as f64
    }

    pub fn worst(self, scenario: Scenario, figure: fn(&RunReport) -> f64) -> f64 {
        self.runs(scenario).map(figure).fold(0.0, f64::max)
    }

    /// The function's smallest sample size in any scenario.
    pub fn calls(self, function: Function) -> u64 {
        let latencies =
            self.scenarios().into_iter().filter_map(|scenario| self.latencies(scenario, function));
        latencies.map(Latencies::count).min().unwrap_or(0)
    }

    pub fn errors(self, scenario: Scenario) -> u64 {
        self.runs(scenario).map(|run| run.errors).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::{incomplete, report, run};
    use super::*;

    #[test]
    fn incomplete_runs_are_shown_only_without_complete_ones() {
        let mut report = report();
        report.add(incomplete());
        let view = View::all(&report)[0];
        assert_eq!((report.runs.len(), view.runs(Scenario::ProductLeader).count()), (2, 1));
        assert_eq!(view.latencies(Scenario::ProductLeader, Function::SearchItems).unwrap().count(), 2);
        let mut report = Report::default();
        assert!(View::all(&report).is_empty());
        let searches = |report: &Report| {
            View::all(report)[0].latencies(Scenario::ProductLeader, Function::SearchItems).unwrap().count()
        };
        report.add(incomplete());
        assert_eq!(searches(&report), 2);
        report.add(run(Scenario::ProductLeader));
        assert_eq!(searches(&report), 2, "the incomplete run no longer counts");
    }

    #[test]
    fn means_are_compared_with_those_without_a_failure() {
        let mut report = report();
        let slowdown =
            |report: &Report, scenario| View::all(report)[0].slowdown(scenario, Function::SearchItems);
        assert_eq!(slowdown(&report, Scenario::ProductLeader), None);
        report.add(run(Scenario::NoFailure));
        assert_eq!(slowdown(&report, Scenario::ProductLeader), Some(1.0));
        assert_eq!(slowdown(&report, Scenario::NoFailure), None);
    }
}
