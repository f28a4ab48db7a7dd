//! `bench scenarios`: sellers and buyers make every API call through the client library while processes die.
//!
//! `sweep` repeats `run` for each setting, and `series` persists the results. `report` is their JSON form,
//! `view` aggregates it, and `means`, `charts` and `render` present it.

mod charts;
mod directory;
mod means;
mod render;
mod report;
mod run;
mod scenario;
mod series;
mod sweep;
mod view;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use agora_admin::out;
use anyhow::Result;
use clap::Args;

use crate::report::{About, Output, write_json};
use crate::runner::{Rtt, Runner, other_program};
pub use report::Report;
pub use scenario::Scenario;
use scenario::Setting;
use series::{Header, Series};
use sweep::{Build, Sweep};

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
    /// Round-trip time to add between database nodes; a bare number is milliseconds.
    #[arg(long, value_name = "TIME", default_value_t)]
    rtt: Rtt,
    /// Random seed for the workload.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Directory for the report: Markdown, HTML, charts, CSV, JSON. An existing report moves to the subdirectory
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
    #[command(flatten)]
    output: Output,
    /// Interleave each run with one of another build's `agora` or `cluster` program, and write that build's
    /// report to the subdirectory `against`, for `agora bench compare`.
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
}

impl ScenariosArgs {
    pub async fn run(&self, runner: &Runner, commit: Option<&str>) -> Result<ExitCode> {
        let (settings, against) = (self.settings(), other_program(self.against.as_deref())?);
        let about = About { rtt_ms: self.rtt, ..About::here(commit) };
        let mut builds = vec![self.open(&self.report, None, about.clone())?];
        if let Some(program) = against {
            let about = About { version: program.display().to_string(), ..about };
            builds.push(self.open(&self.report.join(directory::AGAINST), Some(program), about)?);
        }
        let swept = Sweep::new(runner, self.steal_max, self.rtt).run(&settings, &mut builds).await;
        if runner.is_interrupted() {
            out::note("interrupted; all processes stopped; continue with --resume");
        }
        // Show the results before returning any error.
        let written = builds.iter().try_for_each(|build| build.series.write_report());
        let report = &builds[0].series.report;
        if !report.runs.is_empty() {
            self.output.print(&render::text(report));
            if !report.errors().is_empty() {
                self.output.print(&format!("\nerrors:{}", report.errors()));
            }
            written?;
            out::note(&format!("the report is in {}", self.report.join("report.html").display()));
            write_json(self.output.json.as_deref(), report)?;
        }
        swept?;
        Ok(if report.runs.iter().any(|run| run.errors > 0) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }

    /// Ordered by run number first, so that an interrupted sweep has some runs of everything.
    fn settings(&self) -> Vec<Setting> {
        let (numbers, sizes, runs): (&[u8], &[u32], _) = match self.quick {
            true => (&[1, 2, 3, 4], &[1, 10], 1),
            false => (&[1, 2, 3, 4, 5, 6, 7], &[1, 10, 100], 10),
        };
        let numbers = if self.scenarios.is_empty() { numbers } else { &self.scenarios };
        let sizes = if self.clients.is_empty() { sizes } else { &self.clients };
        let (calls, mut settings) = (self.calls(), Vec::new());
        for run in 1..=self.runs.unwrap_or(runs) as usize {
            // Every scenario gets the same calls. Each client adds its index to the seed.
            let seed = self.seed.wrapping_add(run as u64 * 1_000_000);
            for clients in sizes.iter().map(|clients| *clients as usize) {
                let scenarios = numbers.iter().copied().flat_map(Scenario::by_number);
                settings.extend(scenarios.map(|scenario| Setting { scenario, clients, run, calls, seed }));
            }
        }
        settings
    }

    fn calls(&self) -> usize {
        self.calls.unwrap_or(if self.quick { 300 } else { 1_000 }) as usize
    }

    /// Locks a build's report directory, and resumes or archives what is in it.
    fn open(&self, folder: &Path, program: Option<PathBuf>, about: About) -> Result<Build> {
        let header = Header::new(self.calls(), self.seed, program.as_deref(), about)?;
        let (_lock, path) = (directory::lock(folder)?, folder.display());
        if self.resume
            && let Some(series) = Series::resume(folder, &header, &self.settings())?
        {
            out::note(&format!("runs already in {path}: {}", series.report.runs.len()));
            return Ok(Build { program, series, _lock });
        }
        if let Some(archive) = directory::archive(folder)? {
            out::note(&format!("moved the previous report from {path} to {}", archive.display()));
        }
        Ok(Build { program, series: Series::begin(folder, &header)?, _lock })
    }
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
    fn all_scenarios_run_with_1_10_and_100_clients_by_default() {
        let all = settings("");
        assert_eq!(all.len(), 8 * 3 * 10, "there are two rates of message loss");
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
