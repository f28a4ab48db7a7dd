//! The results of all runs, in the form of `report.json`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use agora_workload::latency::Latencies;
use agora_workload::shoppers::{Function, Sample};
use agora_workload::timeline::{Timeline, longest_gap_ms, rounded};
use serde::{Deserialize, Serialize};

use super::scenario::{Scenario, Setting};
use crate::report::About;
use crate::runner::recorder::count_error;

/// The kernel's own threads, which write to the disk, count as other processes and stay below this.
const OTHERS_PERCENT_MIN: f64 = 10.0;

/// The raw observations of one run.
pub struct Trace {
    pub began: Instant,
    pub took: Duration,
    /// The victims, if any, and the time of the midpoint. `None` if the run ended earlier.
    pub failure: Option<(Vec<String>, Instant)>,
    /// When half of the clients had finished. Load is low from then on.
    pub half_done: Option<Instant>,
    /// The number of calls in all scripts.
    pub planned: usize,
    pub samples: Vec<Sample>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Optional in reports from other programs.
    #[serde(default)]
    pub about: About,
    pub runs: Vec<RunReport>,
    /// Latencies of the shown runs, by client count, scenario and function.
    #[serde(skip)]
    pub merged: BTreeMap<(usize, Scenario, Function), Latencies>,
}

/// A run with its full histograms, which can be merged with those of other runs.
#[derive(Debug, Serialize, Deserialize)]
pub struct Run {
    #[serde(rename = "run")]
    pub report: RunReport,
    pub latencies: BTreeMap<Function, Latencies>,
    /// The command that added it to an existing report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed_by: Option<String>,
}

/// Fields with a default are optional in reports from other programs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RunReport {
    #[serde(rename = "scenario")]
    pub number: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    pub clients: usize,
    pub run: usize,
    /// Successful calls per second.
    pub throughput: f64,
    #[serde(default)]
    pub seconds: f64,
    #[serde(default)]
    pub errors: u64,
    /// The longest time without a success, from the midpoint until half of the clients had finished.
    #[serde(default)]
    pub max_gap_ms: f64,
    #[serde(default)]
    pub died: Vec<String>,
    /// From the start. `None` if interrupted before the midpoint.
    #[serde(default)]
    pub died_at_s: Option<f64>,
    /// False if it was interrupted, or if no call began after the kills.
    #[serde(default = "complete")]
    pub complete: bool,
    #[serde(default)]
    pub steal_percent: Option<f64>,
    /// The share of the benchmark's CPUs that other processes took.
    #[serde(default)]
    pub others_percent: Option<f64>,
    /// Earlier attempts that exceeded `--steal-max`.
    #[serde(default)]
    pub discarded: u32,
    pub functions: BTreeMap<String, FunctionReport>,
    /// Errors by function and kind.
    #[serde(default)]
    pub error_kinds: BTreeMap<String, u64>,
    #[serde(default)]
    pub timeline: Timeline,
}

fn complete() -> bool {
    true
}

/// One function in one run. `count` includes failed calls; the latencies do not.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FunctionReport {
    pub count: u64,
    pub errors: u64,
    pub mean_ms: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

impl Run {
    pub fn new(setting: Setting, trace: &Trace) -> anyhow::Result<Self> {
        let mut latencies: BTreeMap<Function, Latencies> = BTreeMap::new();
        let mut errors: BTreeMap<Function, u64> = BTreeMap::new();
        let mut error_kinds: BTreeMap<String, u64> = BTreeMap::new();
        for sample in &trace.samples {
            let of_function = match latencies.entry(sample.function) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(Latencies::new()?),
            };
            let Some(error) = &sample.error else {
                of_function.record(sample.took);
                continue;
            };
            *errors.entry(sample.function).or_default() += 1;
            count_error(&mut error_kinds, &format!("{}: {error}", sample.function.name()));
        }
        let failed: u64 = errors.values().sum();
        let successes = trace.samples.len() as u64 - failed;
        let functions = latencies.iter().map(|(function, latencies)| {
            let errors = errors.get(function).copied().unwrap_or(0);
            (function.name().to_owned(), FunctionReport::new(latencies, errors))
        });
        let failure = trace.failure.as_ref();
        // The cost of a kill shows only in calls that began after it.
        let was_observed = |(died, at): &(Vec<String>, Instant)| {
            died.is_empty() || trace.samples.iter().any(|sample| sample.ended >= *at + sample.took)
        };
        let until = trace.half_done.unwrap_or(trace.began + trace.took);
        let timeline = failure.map(|(_, at)| Timeline::around(&trace.samples, trace.began, *at, until));
        let timeline = timeline.unwrap_or_default();
        let report = RunReport {
            number: setting.scenario.into(),
            variant: setting.scenario.variant().map(str::to_owned),
            clients: setting.clients,
            run: setting.run,
            throughput: rounded(successes as f64 / trace.took.as_secs_f64()),
            seconds: rounded(trace.took.as_secs_f64()),
            errors: failed,
            max_gap_ms: failure.map_or(0.0, |(_, at)| longest_gap_ms(&trace.samples, *at, until)),
            died: failure.map(|(died, _)| died.clone()).unwrap_or_default(),
            died_at_s: failure.map(|(_, at)| rounded((*at - trace.began).as_secs_f64())),
            complete: failure.is_some_and(was_observed) && trace.samples.len() >= trace.planned,
            steal_percent: None,
            others_percent: None,
            discarded: 0,
            functions: functions.collect(),
            error_kinds,
            timeline,
        };
        Ok(Run { report, latencies, resumed_by: None })
    }
}

impl RunReport {
    /// `None` if this build does not know it.
    pub fn scenario(&self) -> Option<Scenario> {
        Scenario::by_number(self.number).find(|known| known.variant() == self.variant.as_deref())
    }

    /// Whether to discard the run as noise. Steal time never excuses errors.
    pub fn is_disturbed(&self, steal_percent_max: f64) -> bool {
        self.errors == 0 && self.steal_percent.is_some_and(|steal| steal > steal_percent_max)
    }

    pub(crate) fn throughput_without_hashing(&self) -> f64 {
        let others = Function::ALL.into_iter().filter(|function| !function.may_hash_password());
        let reports = others.filter_map(|function| self.functions.get(function.name()));
        let successes: u64 = reports.map(|report| report.count.saturating_sub(report.errors)).sum();
        rounded(successes as f64 / self.seconds)
    }
}

impl FunctionReport {
    fn new(latencies: &Latencies, errors: u64) -> Self {
        let ms = |us: f64| rounded(us / 1000.0);
        FunctionReport {
            count: latencies.count() + errors,
            errors,
            mean_ms: ms(latencies.mean_us()),
            p50_ms: ms(latencies.quantile_us(0.5) as f64),
            p99_ms: ms(latencies.quantile_us(0.99) as f64),
            max_ms: ms(latencies.max_us() as f64),
        }
    }
}

impl Report {
    pub fn add(&mut self, Run { report, latencies, resumed_by }: Run) {
        if let Some(command) = resumed_by.filter(|command| !self.about.command.ends_with(command)) {
            self.about.command = format!("{}\n{command}", self.about.command);
        }
        if report.complete && self.runs.iter().all(|run| !run.complete) {
            // The first complete run hides the incomplete ones.
            self.merged.clear();
        }
        if let Some(scenario) = report.scenario().filter(|_| self.shows(&report)) {
            for (function, latencies) in latencies {
                match self.merged.entry((report.clients, scenario, function)) {
                    Entry::Occupied(mut entry) => entry.get_mut().add(&latencies),
                    Entry::Vacant(entry) => drop(entry.insert(latencies)),
                }
            }
        }
        self.runs.push(report);
    }

    /// Incomplete runs are not comparable with complete ones, so they are shown only if there are no others.
    pub fn shows(&self, run: &RunReport) -> bool {
        run.complete || self.runs.iter().all(|run| !run.complete)
    }

    /// Caveats about incomplete runs, and about CPU time that went elsewhere.
    pub fn remarks(&self) -> impl Iterator<Item = String> {
        self.incomplete().map(str::to_owned).into_iter().chain(self.others()).chain(self.steal())
    }

    fn incomplete(&self) -> Option<&'static str> {
        let incomplete = self.runs.iter().find(|run| !run.complete)?;
        Some(if self.shows(incomplete) {
            "No run is complete: they were interrupted, or processes died only after the last call."
        } else {
            "Runs that were interrupted, or in which processes died only after the last call, are excluded."
        })
    }

    fn others(&self) -> Option<String> {
        let shown = Vec::from_iter(self.runs.iter().filter(|run| self.shows(run)));
        let shared =
            || shown.iter().filter_map(|run| run.others_percent).filter(|it| *it >= OTHERS_PERCENT_MIN);
        let (most, count, runs) = (shared().reduce(f64::max)?, shared().count(), shown.len());
        Some(format!(
            "Other processes took up to {most:.0} % of the CPU, in {count} of {runs} runs. Those runs may be much \
             slower for it: repeat on an idle machine before you compare the scenarios."
        ))
    }

    fn steal(&self) -> Option<String> {
        let shown = || self.runs.iter().filter(|run| self.shows(run));
        let steals: Vec<f64> = shown().filter_map(|run| run.steal_percent).collect();
        let most = steals.iter().copied().reduce(f64::max)?;
        let mean = steals.iter().sum::<f64>() / steals.len() as f64;
        let discarded = match shown().map(|run| run.discarded).sum::<u32>() {
            0 if most == 0.0 => return None,
            0 => String::new(),
            tries => format!(" Error-free attempts above --steal-max that were discarded: {tries}."),
        };
        Some(format!(
            "CPU steal time was {mean:.1} % on average, and {most:.1} % in the worst run.{discarded}"
        ))
    }

    /// A line for each kind of error in each run.
    pub fn errors(&self) -> String {
        let mut lines = String::new();
        for run in &self.runs {
            for (kind, count) in &run.error_kinds {
                let scenario =
                    run.scenario().map_or_else(|| run.number.to_string(), |known| known.to_string());
                lines.push_str(&format!("\n  {scenario}, {0} + {0} clients: {count} × {kind}", run.clients));
            }
        }
        lines
    }
}

#[cfg(test)]
pub mod tests {

    use super::*;

    /// One buyer and three searches, of which one fails.
    pub fn run(scenario: Scenario) -> Run {
        let began = Instant::now();
        let sample = |function, ms, error: Option<&str>| Sample {
            function,
            took: Duration::from_millis(2),
            ended: began + Duration::from_millis(ms),
            error: error.map(str::to_owned),
        };
        let samples = vec![
            sample(Function::CreateBuyer, 100, None),
            sample(Function::SearchItems, 150, None),
            sample(Function::SearchItems, 500, Some("unavailable")),
            sample(Function::SearchItems, 900, None),
        ];
        let failure = Some((vec!["product-3".to_owned()], began + Duration::from_millis(160)));
        let (took, half_done) = (Duration::from_secs(1), Some(began + Duration::from_millis(900)));
        let trace = Trace { began, took, failure, half_done, planned: samples.len(), samples };
        let setting = Setting { scenario, clients: 1, run: 1, calls: 2, seed: 0 };
        Run::new(setting, &trace).unwrap()
    }

    pub fn incomplete() -> Run {
        let mut run = run(Scenario::ProductLeader);
        run.report.complete = false;
        run
    }

    pub fn report() -> Report {
        let mut report = Report::default();
        report.add(run(Scenario::ProductLeader));
        report
    }

    #[test]
    fn the_json_has_the_documented_shape() {
        let json = serde_json::to_value(report()).unwrap();
        let run = &json["runs"][0];
        assert_eq!((&run["scenario"], &run["clients"], &run["run"]), (&4.into(), &1.into(), &1.into()));
        assert_eq!(run["throughput"], 3.0);
        assert_eq!(run["max_gap_ms"], 740.0, "from the death at 160 ms to the next success at 900 ms");
        let search = &run["functions"]["search_items"];
        assert_eq!((&search["count"], &search["errors"]), (&3.into(), &1.into()));
        for field in ["mean_ms", "p50_ms", "p99_ms", "max_ms"] {
            let ms = search[field].as_f64().unwrap();
            assert!((ms - 2.0).abs() < 0.01, "{field}: {ms}");
        }
    }

    #[test]
    fn steal_time_is_reported_and_excuses_no_error() {
        let mut report = report();
        assert_eq!(report.remarks().count(), 0);
        let run = &mut report.runs[0];
        (run.steal_percent, run.discarded) = (Some(7.5), 2);
        assert!(!run.is_disturbed(5.0));
        run.errors = 0;
        assert!(run.is_disturbed(5.0) && !run.is_disturbed(7.5));
        let remarks: String = report.remarks().collect();
        assert!(remarks.contains("7.5 % in the worst") && remarks.ends_with("discarded: 2."), "{remarks}");
    }

    #[test]
    fn other_processes_are_named_once_they_take_a_tenth_of_the_cpu() {
        let mut report = report();
        report.runs[0].others_percent = Some(9.9);
        assert_eq!(report.remarks().count(), 0);
        report.runs[0].others_percent = Some(61.2);
        assert!(String::from_iter(report.remarks()).contains("up to 61 % of the CPU, in 1 of 1 runs"));
    }

    #[test]
    fn errors_are_listed_by_kind() {
        assert_eq!(
            report().errors(),
            "\n  4: product leader dies, 1 + 1 clients: 1 × search_items: unavailable"
        );
    }

    #[test]
    fn calls_that_hash_a_password_are_counted_apart() {
        let report = report();
        assert_eq!((report.runs[0].throughput, report.runs[0].throughput_without_hashing()), (3.0, 2.0));
    }

    #[test]
    fn a_run_with_kills_is_complete_only_if_a_call_began_after_them() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let is_complete = |died: &[&str], failure_ms| {
            let died = died.iter().map(|name| (*name).to_owned()).collect();
            let (failure, took) = (Some((died, at(failure_ms))), Duration::from_millis(20));
            let samples = vec![Sample { function: Function::SearchItems, took, ended: at(100), error: None }];
            let trace = Trace { began, took: 5 * took, failure, half_done: None, planned: 1, samples };
            let scenario = Scenario::ProductLeader;
            let setting = Setting { scenario, clients: 1, run: 1, calls: 1, seed: 0 };
            Run::new(setting, &trace).unwrap().report.complete
        };
        assert!(is_complete(&["product-1"], 80));
        assert!(!is_complete(&["product-1"], 81), "the only call had begun");
        assert!(is_complete(&[], 81), "there was no kill");
    }

    #[test]
    fn a_run_that_ends_before_its_midpoint_has_no_kill_time() {
        let began = Instant::now();
        let (took, samples) = (Duration::from_secs(1), Vec::new());
        let trace = Trace { began, took, failure: None, half_done: None, planned: 9, samples };
        let setting = Setting { scenario: Scenario::ProductLeader, clients: 1, run: 1, calls: 2, seed: 0 };
        let run = Run::new(setting, &trace).unwrap().report;
        assert_eq!((run.complete, run.died_at_s, run.timeline), (false, None, Timeline::default()));
    }
}
