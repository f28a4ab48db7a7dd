//! `bench scenarios`: every call of sellers and buyers, while processes die.

mod sitting;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;

use self::sitting::{OfBuild, Sitting};
use crate::bench::rtt::Rtt;
use crate::bench::scenarios::written::{AGAINST, hold, put_aside};
use crate::bench::scenarios::{Report, Scenario, Series, Setting, Terms, tables};
use crate::cli::{INTERRUPTED, listen, out};

const SCENARIOS: [u8; 7] = [1, 2, 3, 4, 5, 6, 7];
const QUICK_SCENARIOS: [u8; 4] = [1, 2, 3, 4];
const RUNS: u32 = 10;
const CLIENTS: [u32; 3] = [1, 10, 100];
const QUICK_CLIENTS: [u32; 2] = [1, 10];
const CALLS: u32 = 1_000;
const QUICK_CALLS: u32 = 300;

#[derive(Debug, Args)]
pub struct ScenariosArgs {
    /// A short run of under two minutes: scenarios 1 to 4, 1 and 10 clients, 300 calls each, one run.
    #[arg(long)]
    quick: bool,
    /// 1: no failure. 2: a frontend of each kind dies. 3: a product follower dies. 4: the product leader
    /// dies. 5: the customer sequencer dies. 6: two nodes of each database die, including the leaders. 7:
    /// messages between customer nodes are lost, 1 % and 5 %. [default: all; --quick: 1 2 3 4]
    #[arg(long, value_name = "NUMBER", num_args = 1.., value_parser = clap::value_parser!(u8).range(1..=7))]
    scenarios: Vec<u8>,
    /// Number of concurrent sellers, and of buyers [default: 1 10 100]
    #[arg(long, value_name = "N", num_args = 1.., value_parser = clap::value_parser!(u32).range(1..=1_000))]
    clients: Vec<u32>,
    /// Runs per scenario and client count, each on a fresh cluster [default: 10; --quick: 1]
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    runs: Option<u32>,
    /// Calls per client per run [default: 1000; --quick: 300]
    #[arg(long, value_name = "C", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    calls: Option<u32>,
    /// Round-trip time to add between database nodes, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t)]
    rtt: Rtt,
    /// Random seed for the workload.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Directory for the report: Markdown, HTML, charts, JSON. An existing report moves to the subdirectory
    /// `earlier`.
    #[arg(long, value_name = "DIR", default_value = "report")]
    report: PathBuf,
    /// Keep the runs in the report directory and run only the missing ones: after an interruption, or to add
    /// scenarios, clients or runs. If none is missing, regenerates the report.
    #[arg(long)]
    resume: bool,
    /// Retry a run, up to ten times, if CPU steal time exceeds this. A run with errors always counts, and the
    /// report says how many were discarded.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    steal_max: Option<u8>,
    /// Also write the results as JSON to this file (- for standard output).
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Interleave each run with one of another build's `agora` or `cluster` program, and write that build's
    /// report to the subdirectory `against`, for `agora bench compare`.
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
}

impl ScenariosArgs {
    /// All runs. The first one of everything comes before the second of anything, so that whoever ends early has some of each.
    fn settings(&self) -> Vec<Setting> {
        let numbers: &[u32] = match (self.clients.is_empty(), self.quick) {
            (false, _) => &self.clients,
            (true, true) => &QUICK_CLIENTS,
            (true, false) => &CLIENTS,
        };
        let chosen: &[u8] = match (self.scenarios.is_empty(), self.quick) {
            (false, _) => &self.scenarios,
            (true, true) => &QUICK_SCENARIOS,
            (true, false) => &SCENARIOS,
        };
        let scenarios: Vec<Scenario> = chosen.iter().flat_map(|n| Scenario::by_number(*n)).collect();
        let runs = self.runs.unwrap_or(if self.quick { 1 } else { RUNS });
        let mut settings = Vec::new();
        for run in 1..=runs as usize {
            for clients in numbers {
                for scenario in &scenarios {
                    // The same calls in each scenario, whichever others are chosen. Each client adds its number.
                    let seed = self.seed.wrapping_add(run as u64 * 1_000_000);
                    settings.push(Setting {
                        scenario: *scenario,
                        clients: *clients as usize,
                        run,
                        calls: self.calls(),
                        seed,
                    });
                }
            }
        }
        settings
    }

    fn calls(&self) -> usize {
        self.calls.unwrap_or(if self.quick { QUICK_CALLS } else { CALLS }) as usize
    }

    /// The runs of one build that there are already, or none.
    fn open(&self, folder: &Path, program: Option<&Path>, settings: &[Setting]) -> anyhow::Result<OfBuild> {
        let terms = Terms::new(self.calls(), self.seed, self.rtt, program)?;
        let held = hold(folder)?;
        let kept = if self.resume { Series::resume(folder, &terms, settings)? } else { None };
        let series = match kept {
            Some(series) => {
                out::note(&format!("runs already in {}: {}", folder.display(), series.report.runs.len()));
                series
            }
            None => {
                if let Some(place) = put_aside(folder)? {
                    out::note(&format!(
                        "moved the previous report from {} to {}",
                        folder.display(),
                        place.display()
                    ));
                }
                Series::begin(folder, &terms)?
            }
        };
        Ok(OfBuild { program: program.map(Path::to_owned), series, _held: held })
    }
}

/// Fails, after it has told all, when a client saw an error.
pub async fn scenarios(mut args: ScenariosArgs) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    let settings = args.settings();
    args.against = args.against.as_deref().map(super::program).transpose()?;
    let mut builds = vec![args.open(&args.report, None, &settings)?];
    if let Some(program) = &args.against {
        builds.push(args.open(&args.report.join(AGAINST), Some(program), &settings)?);
    }
    let sitting = Sitting::new(&settings, &builds, args.steal_max, args.rtt, &shutdown);
    let made = sitting.make(&settings, &mut builds).await;
    drop(sitting);
    let is_interrupted = shutdown.stop.is_cancelled();
    if is_interrupted {
        out::note("interrupted; all processes stopped; continue with --resume");
    }
    // The runs are safe; what fails now fails after they were told.
    let written = builds.iter().try_for_each(|build| build.series.write_report());
    let mut has_errors = false;
    if let Some(OfBuild { series: Series { report, .. }, .. }) = builds.first()
        && !report.runs.is_empty()
    {
        has_errors = report.runs.iter().any(|run| run.errors > 0);
        tell(&args, report);
        written?;
        out::note(&format!("the report is in {}", args.report.join("report.html").display()));
        super::write_json(args.json.as_deref(), report)?;
    }
    match made {
        _ if is_interrupted => Ok(ExitCode::from(INTERRUPTED)),
        Err(error) => Err(error),
        Ok(()) if has_errors => Ok(ExitCode::FAILURE),
        Ok(()) => Ok(ExitCode::SUCCESS),
    }
}

/// Tells what there is, be it all or not.
fn tell(args: &ScenariosArgs, report: &Report) {
    let mut text = tables(report);
    let errors = report.errors();
    if !errors.is_empty() {
        text.push_str("\n\nerrors:");
        text.push_str(&errors);
    }
    super::say(args.json.as_deref(), &text);
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: ScenariosArgs,
    }

    fn settings(line: &str) -> Vec<(u8, usize, usize, usize)> {
        let line = Line::parse_from(std::iter::once("x").chain(line.split_whitespace()));
        let tuple = |s: Setting| (s.scenario.into(), s.clients, s.run, s.calls);
        line.args.settings().into_iter().map(tuple).collect()
    }

    #[test]
    fn all_scenarios_run_with_1_10_and_100_clients_unless_told_otherwise() {
        let all = settings("");
        assert_eq!(all.len(), 8 * 3 * 10, "lost messages come in two degrees");
        assert_eq!((all[0], all[239]), ((1, 1, 1, 1000), (7, 100, 10, 1000)));
    }

    #[test]
    fn the_quick_form_has_two_sizes_and_few_calls() {
        let quick = settings("--quick");
        assert_eq!(quick.len(), 8);
        assert!(quick.iter().all(|(_, clients, _, calls)| *clients <= 10 && *calls == 300));
    }

    #[test]
    fn a_run_has_the_same_seed_in_all_scenarios_whichever_are_chosen() {
        let seeds = |line: &str| {
            let settings = Line::parse_from(line.split_whitespace()).args.settings();
            settings.into_iter().map(|setting| setting.seed).collect::<Vec<_>>()
        };
        let alone = seeds("x --scenarios 4 --clients 1 --runs 2");
        assert_ne!(alone[0], alone[1]);
        assert_eq!(seeds("x --scenarios 1 4 --clients 1 --runs 2"), [alone[0], alone[0], alone[1], alone[1]]);
    }

    #[test]
    fn scenarios_sizes_runs_and_calls_can_be_chosen() {
        let chosen = settings("--scenarios 1 4 --clients 5 --runs 2 --calls 9");
        assert_eq!(chosen, [(1, 5, 1, 9), (4, 5, 1, 9), (1, 5, 2, 9), (4, 5, 2, 9)]);
    }
}
