//! The command line.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use agora_checker::check::{Check, check_history};
use agora_checker::history::{self, Event};
use agora_runtime::Shutdown;
use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use tokio::runtime::Runtime;

use crate::arguments::{Extent, RunArguments};
use crate::faults::{Kind, Plan, Reach, disks};
use crate::report::{Ending, Report, print, print_checks};
use crate::search::Search;

const COULD_NOT_RUN: u8 = 2;

/// Inject faults into a cluster and check its guarantees.
#[derive(Parser)]
#[command(name = "chaos", version, max_term_width = 110)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a cluster, inject faults under client load, and check every guarantee
    #[command(
        after_help = "Examples:\n  agora chaos run --plan replica-kill --minutes 2\n  agora chaos run --plan \
            frontends --clients 100\n  agora chaos run --plan leaders --seconds 30 --seed 7 --history \
            history.jsonl --report out\n  agora chaos run --plan everything --cluster data\n\nExit \
            codes:\n  0  all guarantees held\n  1  a guarantee was violated\n  2  the run or its checks did \
            not complete\n\nCtrl-C ends the run, reverts its faults and stops the cluster if the run \
            started it. A second Ctrl-C skips the wait, but still cleans up."
    )]
    Run(Box<RunArguments>),
    /// Search for disk faults after which a write is lost that some copy still holds, as the plan `disks` does last
    Search(SearchArguments),
    /// Recheck histories saved with --history (only the checks that need no cluster)
    #[command(
        after_help = "Examples:\n  agora chaos check history.jsonl\n  agora chaos check runs/*.jsonl\n\nExit \
            codes:\n  0  all guarantees held\n  1  a guarantee was violated\n  2  a history is unreadable \
            or has nothing to check, or a check was undecided\n\nA truncated history can't be checked. A \
            history does not include the cluster's final state."
    )]
    Check(CheckArguments),
}

#[derive(Args)]
struct SearchArguments {
    #[command(flatten)]
    extent: Extent,
    /// Use TLS on every link
    #[arg(long)]
    tls: bool,
    /// Search another build of `agora`
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

#[derive(Args)]
struct CheckArguments {
    /// History files (JSON Lines)
    #[arg(required = true, value_name = "HISTORY")]
    histories: Vec<PathBuf>,
}

/// Output files, created up front so that a bad path can't lose a run's results.
struct Outputs {
    history: Option<File>,
    json: Vec<(PathBuf, File)>,
    page: Option<(PathBuf, File)>,
}

impl Outputs {
    fn open(arguments: &RunArguments) -> anyhow::Result<Self> {
        let RunArguments { history, report, json, .. } = arguments;
        if let Some(directory) = report {
            std::fs::create_dir_all(directory)
                .with_context(|| format!("can't create {}", directory.display()))?;
        }
        let in_report = |name: &str| report.as_ref().map(|directory| directory.join(name));
        let named = |path: PathBuf| create(&path).map(|file| (path, file));
        Ok(Outputs {
            history: history.as_deref().map(create).transpose()?,
            json: json
                .clone()
                .into_iter()
                .chain(in_report("report.json"))
                .map(named)
                .collect::<Result<_, _>>()?,
            page: in_report("report.html").map(named).transpose()?,
        })
    }

    /// Tries every file, then returns the first error.
    fn write(&self, report: &Report) -> anyhow::Result<()> {
        let json = self.json.iter().map(|(path, file)| (path, report.write(file)));
        let page = self.page.iter().map(|(path, file)| (path, report.write_page(file)));
        let all: Vec<_> = json.chain(page).collect();
        all.into_iter().try_for_each(|(path, written)| {
            written.with_context(|| format!("can't write {}", path.display()))
        })
    }
}

fn create(path: &Path) -> anyhow::Result<File> {
    File::create(path).with_context(|| format!("can't create {}", path.display()))
}

/// Runs the CLI with this process's arguments.
pub fn run() -> ExitCode {
    run_from(std::env::args_os())
}

/// The command line's definition, for help and completions.
#[must_use]
pub fn command() -> clap::Command {
    <Arguments as clap::CommandFactory>::command()
}

/// Runs a command line whose first word is the program's name.
pub fn run_from(args: impl IntoIterator<Item = std::ffi::OsString>) -> ExitCode {
    let command = Arguments::parse_from(args).command;
    // Logging is opt-in, because the timeline is the main output.
    if std::env::var_os("AGORA_LOG").is_some() {
        agora_runtime::init_logging();
    }
    let done = match &command {
        Command::Run(arguments) => execute(arguments),
        Command::Search(arguments) => search_only(arguments),
        Command::Check(arguments) => Ok(check_files(arguments)),
    };
    match done {
        Ok(code) => code,
        Err(error) => {
            print_error(&error);
            ExitCode::from(COULD_NOT_RUN)
        }
    }
}

fn execute(arguments: &RunArguments) -> anyhow::Result<ExitCode> {
    let (name, reach) = (arguments.plan, arguments.reach());
    anyhow::ensure!(
        reach == Reach::Everything || !name.has_own_steps(),
        "the plan `{name}` must start its own cluster: leave out --cluster"
    );
    if name == Kind::Power {
        // Before the runtime starts its threads, which inherit the namespace.
        disks::unshare_mounts()?;
    }
    let plan =
        Plan::draw(name, arguments.extent.seed(), arguments.length(), arguments.customer_nodes(), reach);
    let mut outputs = Outputs::open(arguments)?;
    let history = outputs.history.take();
    // Each client has connections of its own.
    agora_runtime::raise_open_files();
    let runtime = Runtime::new().context("can't start a runtime")?;
    let report = runtime.block_on(crate::run::run(arguments, &plan, history));
    runtime.shutdown_background();
    let mut report = report?;
    if plan.ends_with_search() && report.ending == Ending::Held {
        report.checks.push(search(None, arguments.tls, plan.seed, plan.length)?);
        report.ending = Ending::of(&report.checks, None, true, &[]);
    }
    print(&report);
    match outputs.write(&report) {
        // A write error must not hide a violation's exit code.
        Err(error) if report.ending == Ending::Violation => print_error(&error),
        written => written?,
    }
    Ok(ExitCode::from(report.ending.exit_code()))
}

fn search_only(SearchArguments { extent, tls, program }: &SearchArguments) -> anyhow::Result<ExitCode> {
    let checks = [search(program.as_deref(), *tls, extent.seed(), extent.length())?];
    let ending = Ending::of(&checks, None, true, &[]);
    print_checks(&checks);
    say!("{}", ending.tell());
    Ok(ExitCode::from(ending.exit_code()))
}

fn search(program: Option<&Path>, tls: bool, seed: u64, length: Duration) -> anyhow::Result<Check> {
    let runtime = Runtime::new().context("can't start a runtime")?;
    let shutdown = runtime.block_on(async { Shutdown::listen() }).context("can't listen for signals")?;
    Ok(Search::new(program, tls, runtime.handle().clone(), shutdown.stop)?.run(seed, length))
}

/// Checks every history, continuing after failures.
fn check_files(arguments: &CheckArguments) -> ExitCode {
    let mut endings = Vec::new();
    for path in &arguments.histories {
        match history::read(path) {
            Ok(events) => endings.push(check_file(path, &events)),
            Err(error) => {
                print_error(&anyhow::Error::new(error).context(format!("can't read {}", path.display())));
                endings.push(Ending::Failed);
            }
        }
    }
    // A violation takes precedence over other exit codes.
    let codes = || endings.iter().map(|ending| ending.exit_code());
    let code = codes().find(|code| *code == Ending::Violation.exit_code()).or(codes().max());
    ExitCode::from(code.unwrap_or_default())
}

fn check_file(path: &Path, history: &[Event]) -> Ending {
    let checks = check_history(history);
    let empty = checks.iter().all(|check| check.examined == 0);
    let doubts: Vec<String> = empty.then(|| "there is nothing to check".to_owned()).into_iter().collect();
    let ending = Ending::of(&checks, None, true, &doubts);
    say!("{}: {} operations", path.display(), history.len());
    print_checks(&checks);
    say!("{} (history checks only)", ending.tell());
    ending
}

fn print_error(error: &anyhow::Error) {
    agora_admin::out::error(&format!("{error:#}"));
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }
}
