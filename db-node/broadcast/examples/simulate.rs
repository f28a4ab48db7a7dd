//! Runs random fault schedules, and shrinks the first that fails.
//!
//! `cargo run --release -p agora-broadcast --example simulate -- --seeds 100000`

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[cfg(test)]
#[path = "../tests/simulated/mod.rs"]
mod simulated;
#[allow(dead_code, reason = "the scenarios use more of it")]
#[path = "../tests/world/mod.rs"]
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use agora_broadcast::Rule;
use clap::Parser;
use world::plan::Plan;
use world::schedule::{prepare, run_plan};
use world::shrink::{shrink, try_plan};
use world::trace::Detail;

/// Simulates groups under faults in virtual time, and checks every invariant at every step.
///
/// The first failing schedule is shrunk and printed step by step. It is safe to interrupt.
#[derive(Parser)]
struct Arguments {
    /// Number of schedules.
    #[arg(long, default_value_t = 10_000)]
    seeds: u64,
    /// The first of the consecutive seeds; random by default.
    #[arg(long)]
    first: Option<u64>,
    /// Just this schedule: `--seeds 1 --first SEED`.
    #[arg(long, conflicts_with_all = ["seeds", "first"])]
    seed: Option<u64>,
    /// Number of threads; one per core by default.
    #[arg(long)]
    threads: Option<usize>,
    /// A safety rule to disable, by its name in `rules.rs`.
    #[arg(long, value_parser = rule)]
    broken: Option<Rule>,
    /// Run schedules in which the group grows and shrinks.
    #[arg(long)]
    resizing: bool,
    /// Also print message deliveries and disk operations.
    #[arg(long)]
    everything: bool,
}

impl Arguments {
    fn plan(&self, seed: u64) -> Plan {
        if self.resizing { Plan::resizing(seed) } else { Plan::of(seed) }
    }
}

fn rule(name: &str) -> Result<Rule, String> {
    let names = || Rule::ALL.map(|rule| format!("{rule:?}")).join(", ");
    let found = Rule::ALL.into_iter().find(|rule| format!("{rule:?}") == name);
    found.ok_or_else(|| format!("the rules are {}", names()))
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let (first, seeds) = match arguments.seed {
        Some(seed) => (seed, 1),
        None => (arguments.first.unwrap_or_else(|| rand::random::<u64>() >> 16), arguments.seeds),
    };
    // Silence panics until the final replay of the shrunk schedule.
    let panic_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    eprintln!("schedules of the seeds {first} to {}", first.saturating_add(seeds.saturating_sub(1)));
    let Some(failing) = find_failing(&arguments, first, seeds) else { return ExitCode::SUCCESS };
    println!("seed {failing} fails; shrinking its schedule");
    let plan = arguments.plan(failing);
    let Some(shrunk) = shrink(&plan, arguments.broken) else {
        println!("it does not fail when it is run again: the simulator is not deterministic");
        return ExitCode::FAILURE;
    };
    println!(
        "shrunk {} actions to {}, with {} random faults left, after {} schedules:\n\n{}",
        plan.actions.len(),
        shrunk.plan.actions.len(),
        shrunk.plan.faults.iter().flatten().count(),
        shrunk.tried,
        shrunk.plan,
    );
    std::panic::set_hook(panic_hook);
    let detail = if arguments.everything { Detail::Everything } else { Detail::Protocol };
    let mut world = prepare(&shrunk.plan, detail, arguments.broken);
    let _ = catch_unwind(AssertUnwindSafe(|| run_plan(&mut world, &shrunk.plan)));
    ExitCode::FAILURE
}

/// Runs the schedules on all cores until one fails.
fn find_failing(arguments: &Arguments, first: u64, seeds: u64) -> Option<u64> {
    const NONE: u64 = u64::MAX;
    let (next, done, failing) = (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(NONE));
    let start = Instant::now();
    let work = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= seeds || failing.load(Ordering::Relaxed) != NONE {
                break;
            }
            let seed = first.wrapping_add(index);
            if try_plan(&arguments.plan(seed), arguments.broken).0.is_some() {
                failing.fetch_min(seed, Ordering::Relaxed);
            }
            done.fetch_add(1, Ordering::Relaxed);
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers: Vec<_> =
            (0..arguments.threads.unwrap_or(cores).max(1)).map(|_| scope.spawn(work)).collect();
        let mut last_report = Instant::now();
        while workers.iter().any(|worker| !worker.is_finished()) {
            std::thread::sleep(Duration::from_millis(20));
            if last_report.elapsed() > Duration::from_secs(5) {
                last_report = Instant::now();
                print_progress(done.load(Ordering::Relaxed), start);
            }
        }
    });
    print_progress(done.load(Ordering::Relaxed), start);
    Some(failing.into_inner()).filter(|seed| *seed != NONE)
}

fn print_progress(done: u64, start: Instant) {
    let per_minute = done as f64 * 60.0 / start.elapsed().as_secs_f64();
    eprintln!("{done} schedules, {per_minute:.0} a minute");
}
