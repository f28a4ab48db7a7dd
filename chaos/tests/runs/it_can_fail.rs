//! Chaos can fail: databases that break one promise each are found out, within a stated time of faults. Needs the feature
//! `sabotage`, without which no process breaks a promise on demand:
//! `cargo test -p chaos --features sabotage --test runs it_can_fail::`.

use std::process::Command;
use std::time::Duration;

use agora_chaos::faults::{CustomerNodes, Fault, Kind, Plan, Reach};
use serde_json::Value;

use crate::seed;

/// So many runs there are before a breach counts as overlooked, and for so long processes may take to be ready again in each of them.
/// With the same patience each time a machine that is busy otherwise would be too late each time.
const READY_WITHIN_S: [u64; 3] = [15, 30, 60];

/// One of these runs.
#[derive(Clone, Copy, Debug)]
struct Try {
    /// Each has its own.
    seed: u64,
    ready_within_s: u64,
}

fn tries(seeds: impl Iterator<Item = u64>) -> impl Iterator<Item = Try> {
    seeds.zip(READY_WITHIN_S).map(|(seed, ready_within_s)| Try { seed, ready_within_s })
}

/// Runs chaos on a sabotaged cluster for so many seconds. One of these checks must find the breach.
fn is_found(breach: &str, plan: &str, seconds: u64, by: &[&str]) {
    is_found_with(breach, plan, seconds, seed().., &[], by);
}

/// On a machine that is busy otherwise too little may happen in the time, or nothing may be found but that processes
/// are late: then another seed has its turn, up to three.
fn is_found_with(
    breach: &str,
    plan: &str,
    seconds: u64,
    seeds: impl Iterator<Item = u64>,
    more: &[&str],
    by: &[&str],
) {
    let mut runs = tries(seeds).map(|this| run(breach, plan, seconds, this, more, by));
    let is_found = runs.any(|found| found.inspect_err(|text| println!("{text}")).is_ok());
    assert!(is_found, "{breach} was not found in {} runs by any of {by:?}", READY_WITHIN_S.len());
}

/// An error, with what chaos said, if none of these checks found it.
fn run(breach: &str, plan: &str, seconds: u64, this: Try, more: &[&str], by: &[&str]) -> Result<(), String> {
    let (code, text, report) = run_sabotaged(Some(breach), plan, seconds, this, more);
    let seed = this.seed;
    match code {
        Some(1) => {}
        Some(0) => return Err(format!("{breach} was not found with seed {seed}: {text}")),
        // With the promise broken, the clients may not even get so far that faults can begin.
        Some(2) => return Err(format!("{breach}, seed {seed}: chaos could not run: {text}")),
        other => panic!("{breach}, seed {seed}: chaos ended with {other:?}: {text}"),
    }
    let broken = report["checks"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|check| check["violations"] != Value::from([0; 0]));
    let found: Vec<&str> = broken.map(|check| check["name"].as_str().unwrap()).collect();
    match by.iter().any(|expected| found.contains(expected)) {
        true => Ok(()),
        false => Err(format!("{breach}, seed {seed}: only {found:?} found something: {text}")),
    }
}

/// Runs chaos on a cluster that breaks this promise, or none: its exit status, what it said, and its report.
fn run_sabotaged(
    breach: Option<&str>,
    plan: &str,
    seconds: u64,
    this: Try,
    more: &[&str],
) -> (Option<i32>, String, Value) {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_chaos"))
        .env("AGORA_SABOTAGE", breach.unwrap_or_default())
        .args([
            "run",
            "--plan",
            plan,
            "--seconds",
            &seconds.to_string(),
            "--seed",
            &this.seed.to_string(),
            "--rivals",
            "6",
            "--ready-within",
            &this.ready_within_s.to_string(),
        ])
        .args(more)
        .arg("--data")
        .arg(directory.path().join("data"))
        .arg("--report")
        .arg(directory.path().join("report"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let text = text + &String::from_utf8_lossy(&output.stderr);
    let report = std::fs::read(directory.path().join("report/report.json")).unwrap_or_default();
    (output.status.code(), text, serde_json::from_slice(&report).unwrap_or_default())
}

#[test]
fn stale_reads_are_found_within_twenty_seconds() {
    is_found("stale-reads", "leaders", 20, &["prices", "units", "votes"]);
}

#[test]
fn stale_reads_of_customer_nodes_are_found_within_twenty_seconds() {
    is_found("stale-customer-reads", "sequencers", 20, &["carts", "sessions"]);
}

#[test]
fn answers_before_the_fsync_are_found_within_fifteen_seconds_of_power_cuts() {
    let (seconds, killed_together) =
        (15, |plan: &Plan| plan.steps.iter().filter(|step| is_power_cut(step.fault)).count());
    let length = Duration::from_secs(seconds);
    let draw = |seed| Plan::draw(Kind::Disks, seed, length, CustomerNodes::Killed, Reach::Everything);
    let seeds = (seed()..).filter(|seed| killed_together(&draw(*seed)) >= 3);
    let by = ["prices", "units", "votes", "carts", "sessions", "items", "purchases"];
    is_found_with("no-fsync", "disks", seconds, seeds, &[], &by);
}

#[test]
fn repeats_that_take_effect_again_are_found_within_twenty_seconds() {
    // A logout whose answer was lost shows it, too: its repeat is told that there is no such session.
    is_found("no-dedup", "frontends", 20, &["units", "carts", "books", "items", "purchases", "sessions"]);
}

#[test]
fn units_that_are_not_given_back_are_found_within_ten_seconds() {
    // A node that starts with such books notices itself, and ends: these are to be read by the checker.
    is_found_with("no-release", "frontends", 10, seed().., &["--no-power-cut"], &["books"]);
}

fn is_power_cut(fault: Fault) -> bool {
    matches!(fault, Fault::KillAll | Fault::KillEverything)
}

/// Who leads the next epoch with half of the last one can't be followed by those who know that the other half was committed: the
/// group stands still for good. A machine that is too slow would look the same: so with one of the seeds the breach must be found,
/// and all must be well without it.
#[test]
fn epochs_that_are_claimed_without_their_log_are_found_within_twenty_seconds_and_fifteen_to_recover() {
    let (plan, seconds) = ("sequencers", 20);
    let is_found_and_nothing_else = |this: Try| {
        let by = ["processes", "recovery", "carts", "sessions", "purchases"];
        if let Err(text) = run("half-epochs", plan, seconds, this, &[], &by) {
            println!("{text}");
            return false;
        }
        let (code, text, _) = run_sabotaged(None, plan, seconds, this, &[]);
        println!("without the breach, seed {} ends with {code:?}", this.seed);
        if code != Some(0) {
            println!("{text}");
        }
        code == Some(0)
    };
    assert!(tries(seed()..).any(is_found_and_nothing_else), "or found without it, too");
}
