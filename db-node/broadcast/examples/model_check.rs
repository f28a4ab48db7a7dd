//! Checks a group of three exhaustively, within configurable bounds.
//!
//! `cargo run --release -p agora-broadcast --example model_check -- --proposals 1 --crashes 1 --suspicions 1 --epochs 2`

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[allow(dead_code, reason = "the tests use more of it")]
#[path = "../tests/model/mod.rs"]
mod model;
#[cfg(test)]
#[path = "../tests/model_check.rs"]
mod model_check;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_broadcast::Rule;
use clap::Parser;
use model::{Bounds, Group, Setup, Start, Targets};
use stateright::{Checker, HasDiscoveries, Model};

/// Explores every interleaving of messages, disk writes, crashes, suspicions and competing epochs in a group
/// of three.
///
/// Each bound limits one kind of spontaneous event. Each event multiplies the state count by about 100, and a
/// state takes about 150 bytes, so start small. It is safe to interrupt.
#[derive(Parser)]
struct Arguments {
    /// Proposals.
    #[arg(long, default_value_t = 1)]
    proposals: u8,
    /// Reads.
    #[arg(long, default_value_t = 0)]
    reads: u8,
    /// Crashes, each followed by a restart from durable state.
    #[arg(long, default_value_t = 0)]
    crashes: u8,
    /// Times that one member suspects another.
    #[arg(long, default_value_t = 0)]
    suspicions: u8,
    /// Epochs prepared, concurrently or in sequence.
    #[arg(long, default_value_t = 0)]
    epochs: u8,
    /// Times that a member's timers fire.
    #[arg(long, default_value_t = 0)]
    waits: u8,
    /// Requests to retire a member.
    #[arg(long, default_value_t = 0)]
    retirements: u8,
    /// Start with two voters and a learner whose promotion is due.
    #[arg(long)]
    learner: bool,
    /// Members that may propose, or be asked to retire a member.
    #[arg(long, value_delimiter = ',', default_value = "0,1,2", value_parser = clap::value_parser!(u8).range(0..3))]
    proposing: Vec<u8>,
    /// Members that may crash.
    #[arg(long, value_delimiter = ',', default_value = "0,1,2", value_parser = clap::value_parser!(u8).range(0..3))]
    crashing: Vec<u8>,
    /// Members that may be suspected.
    #[arg(long, value_delimiter = ',', default_value = "0,1,2", value_parser = clap::value_parser!(u8).range(0..3))]
    suspected: Vec<u8>,
    /// A safety rule to disable, by its name in `rules.rs`.
    #[arg(long, value_parser = rule)]
    broken: Option<Rule>,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

fn rule(name: &str) -> Result<Rule, String> {
    let names = || Rule::ALL.map(|rule| format!("{rule:?}")).join(", ");
    let found = Rule::ALL.into_iter().find(|rule| format!("{rule:?}") == name);
    found.ok_or_else(|| format!("the rules are {}", names()))
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let Arguments { proposals, reads, crashes, suspicions, epochs, waits, retirements, broken, .. } =
        arguments;
    let bounds = Bounds { proposals, reads, crashes, suspicions, epochs, waits, retirements };
    let bits = |members: &[u8]| members.iter().fold(0, |bits, member| bits | 1 << member);
    let targets = Targets {
        proposing: bits(&arguments.proposing),
        crashing: bits(&arguments.crashing),
        suspected: bits(&arguments.suspected),
        ..model::EVERYONE
    };
    let start = if arguments.learner { Start::TwoVotersAndALearner } else { Start::ThreeVoters };
    let group = Group::new(bounds, targets, Setup { start, broken, broken_resize: None });
    let checker =
        group.checker().threads(arguments.threads).finish_when(HasDiscoveries::AnyFailures).spawn_bfs();
    let start = Instant::now();
    let mut last_report = start;
    while !checker.is_done() {
        std::thread::sleep(Duration::from_millis(20));
        if last_report.elapsed() > Duration::from_secs(10) {
            last_report = Instant::now();
            eprintln!(
                "{} different states so far, up to {} steps",
                checker.unique_state_count(),
                checker.max_depth()
            );
        }
    }
    let checker = checker.join();
    println!(
        "{bounds:?}, {targets:?}: {} unique states, {} transitions, depth {}, in {:.0?}",
        checker.unique_state_count(),
        checker.state_count(),
        checker.max_depth(),
        start.elapsed()
    );
    let counterexamples = model::counterexamples(&checker);
    counterexamples.iter().for_each(|path| println!("{path}"));
    let discoveries = checker.discoveries();
    let unreached: Vec<_> = checker
        .model()
        .properties()
        .into_iter()
        .filter(|property| {
            !property.expectation.discovery_is_failure() && !discoveries.contains_key(property.name)
        })
        .map(|property| property.name)
        .collect();
    if counterexamples.is_empty() {
        println!("no invariant is violated");
        unreached.iter().for_each(|name| println!("not reached within these bounds: {name}"));
    }
    if counterexamples.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
