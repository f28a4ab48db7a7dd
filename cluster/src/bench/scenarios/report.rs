//! What the runs tell, with one entry for each run: the JSON.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Instant;

use agora_workload::latency::Latencies;
use agora_workload::timeline::{Timeline, longest_gap_ms, rounded};
use serde::{Deserialize, Serialize};

use super::run::Course;
use super::{About, Function, Scenario, Setting};

/// Of the errors of a run, so many kinds are told apart.
const KINDS_MAX: usize = 8;

/// All runs so far.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Absent in reports that others made.
    #[serde(default)]
    pub about: About,
    pub runs: Vec<RunReport>,
    /// The response times of all complete runs of a setting together: clients, scenario, function.
    #[serde(skip)]
    pub merged: BTreeMap<(usize, Scenario, Function), Latencies>,
}

/// One run with all its response times, from which those of several runs together are made.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    #[serde(rename = "run")]
    pub report: RunReport,
    pub latencies: BTreeMap<Function, Latencies>,
}

/// One run. What reports of others need not have has a default.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RunReport {
    #[serde(rename = "scenario")]
    pub number: u8,
    /// What tells scenarios of one number apart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    pub clients: usize,
    pub run: usize,
    /// Calls that were answered well, in a second, over all functions.
    pub throughput: f64,
    #[serde(default)]
    pub seconds: f64,
    #[serde(default)]
    pub errors: u64,
    /// The longest time in which no call at all was answered well, from the failure on (without one: from the middle) until half of
    /// the clients were done.
    #[serde(default)]
    pub max_gap_ms: f64,
    /// Who died.
    #[serde(default)]
    pub died: Vec<String>,
    /// When, after the beginning. None if it was interrupted before.
    #[serde(default)]
    pub died_at_s: Option<f64>,
    /// False if it was interrupted, or if nobody called any more when its processes died.
    #[serde(default = "complete")]
    pub complete: bool,
    /// How much of the processors' time the machine's host gave to others meanwhile, if that is known.
    #[serde(default)]
    pub steal_percent: Option<f64>,
    /// So many tries came before it, which were discarded for their steal time.
    #[serde(default)]
    pub discarded: u32,
    pub functions: BTreeMap<String, FunctionReport>,
    /// Errors by function and kind.
    #[serde(default)]
    pub error_kinds: BTreeMap<String, u64>,
    /// What was answered well around the failure.
    #[serde(default)]
    pub timeline: Timeline,
}

/// Who does not say that a run is not complete tells of complete ones.
fn complete() -> bool {
    true
}

/// One function in one run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FunctionReport {
    /// All calls.
    pub count: u64,
    /// Those that failed; the times are those of the others.
    pub errors: u64,
    pub mean_ms: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

impl Run {
    /// What it was, and how it went.
    pub fn new(setting: Setting, course: &Course) -> anyhow::Result<Self> {
        let mut latencies: BTreeMap<Function, Latencies> = BTreeMap::new();
        let mut errors: BTreeMap<Function, u64> = BTreeMap::new();
        let mut error_kinds: BTreeMap<String, u64> = BTreeMap::new();
        for sample in &course.samples {
            let of_function = match latencies.entry(sample.function) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(Latencies::new()?),
            };
            let Some(error) = &sample.error else {
                of_function.record(sample.took);
                continue;
            };
            *errors.entry(sample.function).or_default() += 1;
            let kind = format!("{}: {error}", sample.function.name());
            let is_told_apart = error_kinds.len() < KINDS_MAX || error_kinds.contains_key(&kind);
            *error_kinds.entry(if is_told_apart { kind } else { "others".into() }).or_default() += 1;
        }
        let failed: u64 = errors.values().sum();
        let well = course.samples.len() as u64 - failed;
        let functions = latencies.iter().map(|(function, latencies)| {
            let errors = errors.get(function).copied().unwrap_or(0);
            (function.name().to_owned(), FunctionReport::new(latencies, errors))
        });
        let struck = course.struck.as_ref();
        // Calls that all began before a death show nothing of what it costs.
        let has_shown = |(died, at): &(Vec<String>, Instant)| {
            died.is_empty() || course.samples.iter().any(|sample| sample.ended >= *at + sample.took)
        };
        let until = course.half_gone.unwrap_or(course.began + course.took);
        let timeline = struck.map(|(_, at)| Timeline::around(&course.samples, course.began, *at, until));
        let timeline = timeline.unwrap_or_default();
        let report = RunReport {
            number: setting.scenario.into(),
            variant: setting.scenario.variant().map(str::to_owned),
            clients: setting.clients,
            run: setting.run,
            throughput: rounded(well as f64 / course.took.as_secs_f64()),
            seconds: rounded(course.took.as_secs_f64()),
            errors: failed,
            max_gap_ms: struck.map_or(0.0, |(_, at)| longest_gap_ms(&course.samples, *at, until)),
            died: struck.map(|(died, _)| died.clone()).unwrap_or_default(),
            died_at_s: struck.map(|(_, at)| rounded((*at - course.began).as_secs_f64())),
            complete: struck.is_some_and(has_shown) && course.samples.len() >= course.planned,
            steal_percent: None,
            discarded: 0,
            functions: functions.collect(),
            error_kinds,
            timeline,
        };
        Ok(Run { report, latencies })
    }
}

impl RunReport {
    /// Which one it was; none if this program does not know it.
    pub fn scenario(&self) -> Option<Scenario> {
        Scenario::by_number(self.number).find(|known| known.variant() == self.variant.as_deref())
    }

    /// Whether it tells more of the machine's neighbours than of the cluster. One with errors tells of the cluster in any case.
    pub fn is_disturbed(&self, steal_percent_max: f64) -> bool {
        self.errors == 0 && self.steal_percent.is_some_and(|steal| steal > steal_percent_max)
    }

    /// Calls that were answered well, in a second, but for those that may hash a password.
    pub fn throughput_without_hashing(&self) -> f64 {
        let others = Function::ALL.into_iter().filter(|function| !function.may_hash_password());
        let reports = others.filter_map(|function| self.functions.get(function.name()));
        let well: u64 = reports.map(|report| report.count.saturating_sub(report.errors)).sum();
        rounded(well as f64 / self.seconds)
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
    /// Takes in a run.
    pub fn add(&mut self, Run { report, latencies }: Run) {
        if report.complete && self.runs.iter().all(|run| !run.complete) {
            // Those before it are not shown any more.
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

    /// Whether a run is in the tables and charts. One that is not complete tells of something else than the others, so it is
    /// there only if there is nothing else.
    pub fn shows(&self, run: &RunReport) -> bool {
        run.complete || self.runs.iter().all(|run| !run.complete)
    }

    /// What is to be said of the runs as a whole, in sentences.
    pub fn remarks(&self) -> impl Iterator<Item = String> {
        self.incomplete().map(str::to_owned).into_iter().chain(self.steal())
    }

    /// Says what became of runs that are not complete, if there are any.
    fn incomplete(&self) -> Option<&'static str> {
        let incomplete = self.runs.iter().find(|run| !run.complete)?;
        Some(if self.shows(incomplete) {
            "No run is complete: they were interrupted, or processes died only after the last call."
        } else {
            "Runs that were interrupted, or in which processes died only after the last call, are excluded."
        })
    }

    /// Says how much the machine's neighbours have disturbed, if they have.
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

    /// What went wrong, for people: empty if nothing did.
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
pub(crate) mod tests {
    use std::time::Duration;

    use agora_workload::shoppers::Sample;

    use super::*;

    /// A run of one buyer, who searched three times, once in vain.
    pub(crate) fn run(scenario: Scenario) -> Run {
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
        let struck = Some((vec!["product-3".to_owned()], began + Duration::from_millis(160)));
        let (took, half_gone) = (Duration::from_secs(1), Some(began + Duration::from_millis(900)));
        let course = Course { began, took, struck, half_gone, planned: samples.len(), samples };
        let setting = Setting { scenario, clients: 1, run: 1, calls: 2, seed: 0 };
        Run::new(setting, &course).unwrap()
    }

    pub(crate) fn report() -> Report {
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
    fn steal_time_is_told_and_excuses_no_error() {
        let mut report = report();
        assert_eq!(report.remarks().count(), 0);
        let run = &mut report.runs[0];
        (run.steal_percent, run.discarded) = (Some(7.5), 2);
        assert!(!run.is_disturbed(5.0));
        run.errors = 0;
        assert!(run.is_disturbed(5.0) && !run.is_disturbed(7.5));
        let told: String = report.remarks().collect();
        assert!(told.contains("7.5 % in the worst") && told.ends_with("discarded: 2."), "{told}");
    }

    #[test]
    fn errors_are_told_by_what_they_said() {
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
    fn a_run_is_complete_only_if_somebody_called_after_the_death_if_there_was_one() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let is_complete = |died: &[&str], struck_ms| {
            let died = died.iter().map(|name| (*name).to_owned()).collect();
            let (struck, took) = (Some((died, at(struck_ms))), Duration::from_millis(20));
            let samples = vec![Sample { function: Function::SearchItems, took, ended: at(100), error: None }];
            let course = Course { began, took: 5 * took, struck, half_gone: None, planned: 1, samples };
            let scenario = Scenario::ProductLeader;
            let setting = Setting { scenario, clients: 1, run: 1, calls: 1, seed: 0 };
            Run::new(setting, &course).unwrap().report.complete
        };
        assert!(is_complete(&["product-1"], 80));
        assert!(!is_complete(&["product-1"], 81), "the only call had begun");
        assert!(is_complete(&[], 81), "nobody was to die");
    }

    #[test]
    fn a_run_that_ended_before_its_middle_has_no_time_of_death() {
        let began = Instant::now();
        let (took, samples) = (Duration::from_secs(1), Vec::new());
        let course = Course { began, took, struck: None, half_gone: None, planned: 9, samples };
        let setting = Setting { scenario: Scenario::ProductLeader, clients: 1, run: 1, calls: 2, seed: 0 };
        let run = Run::new(setting, &course).unwrap().report;
        assert_eq!((run.complete, run.died_at_s, run.timeline), (false, None, Timeline::default()));
    }
}
