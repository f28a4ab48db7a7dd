//! Tests the checkers: each injected bug must be detected within a stated time. The bugs exist only with the
//! feature `sabotage`:
//! `cargo test -p chaos --features sabotage --test runs injected_bugs:: -- --ignored`.

use std::process::Command;
use std::time::Duration;

use agora_chaos::faults::{CustomerNodes, Fault, Kind, Plan, Reach};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::cpu::Permit;
use crate::run::{Run, violations};
use crate::seed;

/// The readiness timeout of each attempt. It grows, or a busy machine would miss it every time.
const READY_WITHIN_S: [u64; 3] = [15, 30, 60];

#[derive(Clone, Copy, Debug)]
struct Attempt {
    seed: u64,
    ready_within_s: u64,
}

fn attempts(seeds: impl Iterator<Item = u64>) -> impl Iterator<Item = Attempt> {
    seeds.zip(READY_WITHIN_S).map(|(seed, ready_within_s)| Attempt { seed, ready_within_s })
}

/// Asserts that one of the checks in `by` detects the bug.
fn assert_detected(bug: &str, plan: &str, seconds: u64, by: &[&str]) {
    assert_detected_with(bug, plan, seconds, seed().., &[], by);
}

/// Tries up to three seeds: on a busy machine a run may do too little, or report only late processes.
fn assert_detected_with(
    bug: &str,
    plan: &str,
    seconds: u64,
    seeds: impl Iterator<Item = u64>,
    more: &[&str],
    by: &[&str],
) {
    let mut runs = attempts(seeds).map(|attempt| run(bug, plan, seconds, attempt, more, by));
    let is_found = runs.any(|found| found.inspect_err(|text| println!("{text}")).is_ok());
    assert!(is_found, "{bug} was not found in {} runs by any of {by:?}", READY_WITHIN_S.len());
}

/// Fails with the run's output if none of the checks in `by` detects the bug.
fn run(
    bug: &str,
    plan: &str,
    seconds: u64,
    attempt: Attempt,
    more: &[&str],
    by: &[&str],
) -> Result<(), String> {
    let (code, text, report) = run_sabotaged(Some(bug), plan, seconds, attempt, more);
    let seed = attempt.seed;
    match code {
        Some(1) => {}
        Some(0) => return Err(format!("{bug} was not found with seed {seed}: {text}")),
        // The bug may fail the clients' setup, before any fault.
        Some(2) => return Err(format!("{bug}, seed {seed}: chaos could not run: {text}")),
        other => panic!("{bug}, seed {seed}: chaos ended with {other:?}: {text}"),
    }
    let found = broken_checks(&report);
    match by.iter().any(|expected| found.contains(expected)) {
        true => Ok(()),
        false => Err(format!("{bug}, seed {seed}: only {found:?} found something: {text}")),
    }
}

fn broken_checks(report: &Value) -> Vec<&str> {
    let checks = report["checks"].as_array().unwrap().iter();
    let broken = checks.filter(|check| check["violations"] != Value::from([0; 0]));
    broken.map(|check| check["name"].as_str().unwrap()).collect()
}

/// Returns the run's exit code, output and report.
fn run_sabotaged(
    bug: Option<&str>,
    plan: &str,
    seconds: u64,
    attempt: Attempt,
    more: &[&str],
) -> (Option<i32>, String, Value) {
    let directory = tempfile::tempdir().unwrap();
    // Beside another cluster, the clients make too few calls to meet a follower while it lags.
    let _permit = if bug == Some("stale-reads") { Permit::exclusive() } else { Permit::shared() };
    let output = Command::new(env!("CARGO_BIN_EXE_chaos"))
        .env("AGORA_SABOTAGE", bug.unwrap_or_default())
        .args([
            "run",
            "--plan",
            plan,
            "--seconds",
            &seconds.to_string(),
            "--seed",
            &attempt.seed.to_string(),
            "--rivals",
            "6",
            "--ready-within",
            &attempt.ready_within_s.to_string(),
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
#[ignore = "slow"]
fn stale_reads_are_found_within_twenty_seconds() {
    assert_detected("stale-reads", "leaders", 20, &["prices", "units", "votes"]);
}

#[test]
#[ignore = "slow"]
fn stale_reads_of_customer_nodes_are_found_within_twenty_seconds() {
    assert_detected("stale-customer-reads", "sequencers", 20, &["carts", "sessions"]);
}

#[test]
#[ignore = "slow"]
fn acks_before_the_fsync_are_found_within_fifteen_seconds_of_power_cuts() {
    let (seconds, killed_together) =
        (15, |plan: &Plan| plan.steps.iter().filter(|step| is_power_cut(step.fault)).count());
    let length = Duration::from_secs(seconds);
    let draw = |seed| Plan::draw(Kind::Disks, seed, length, CustomerNodes::Killed, Reach::Everything);
    let seeds = (seed()..).filter(|seed| killed_together(&draw(*seed)) >= 3);
    let by = ["prices", "units", "votes", "carts", "sessions", "items", "purchases"];
    assert_detected_with("no-fsync", "disks", seconds, seeds, &[], &by);
}

#[test]
#[ignore = "slow"]
fn missing_deduplication_is_found_within_twenty_seconds() {
    // A logout with a lost response shows it too: its retry finds no session.
    assert_detected(
        "no-dedup",
        "frontends",
        20,
        &["units", "carts", "books", "items", "purchases", "sessions"],
    );
}

#[test]
#[ignore = "slow"]
fn leaked_reservations_are_found_within_ten_seconds() {
    // No final restart: a node that loads unbalanced books exits, and the checker could not read them.
    assert_detected_with("no-release", "frontends", 10, seed().., &["--no-power-cut"], &["books"]);
}

/// The bug needs no fault, only a seller with five events. A busy machine may sell less, or fail another check.
#[test]
#[ignore = "slow"]
fn skipped_events_are_found_by_the_checks_of_the_feeds_and_by_no_other() {
    let is_found = attempts(seed()..).zip([4, 8, 16]).any(|(attempt, seconds)| {
        let more = ["--no-power-cut", "--sellers", "1"];
        let (code, text, report) = run_sabotaged(Some("skip-events"), "frontends", seconds, attempt, &more);
        println!("{text}");
        code == Some(1) && broken_checks(&report) == ["events", "feeds"]
    });
    assert!(is_found, "in no run did exactly `events` and `feeds` find it");
}

/// The plan begins by emptying a store, and this seed picks a database, whose wrong answers the history alone shows.
#[test]
#[ignore = "slow"]
fn an_ignored_shop_identity_is_found_by_health_and_by_wrong_answers() {
    let mut run = Run::start("--plan mishaps --seconds 5 --no-power-cut", 21, Some("ignore-shop-identity"));
    // The final state is not needed, and the purchases that the bug has broken may never settle.
    run.tool.wait_for_output("fault ended");
    run.tool.signal(Signal::SIGINT);
    let found = violations(&run.ends_with(1));
    let has = |words: &str| found.iter().any(|violation| violation.contains(words));
    assert!(has("empty-store: while it lasts, `health` exits 0"), "{found:#?}");
    assert!(has("sessions: ") || has("prices: "), "{found:#?}");
}

fn is_power_cut(fault: Fault) -> bool {
    matches!(fault, Fault::KillAll | Fault::KillEverything)
}

/// Members that know a slot is committed can't follow a coordinator whose log lacks it, so the group stalls
/// forever. A slow machine looks the same, so the same seed must also pass without the bug.
#[test]
#[ignore = "slow"]
fn an_epoch_started_from_a_partial_log_is_found_within_twenty_seconds() {
    let (plan, seconds) = ("sequencers", 20);
    let fails_only_with_the_bug = |attempt: Attempt| {
        let by = ["processes", "recovery", "carts", "sessions", "purchases"];
        if let Err(text) = run("half-epochs", plan, seconds, attempt, &[], &by) {
            println!("{text}");
            return false;
        }
        let (code, text, _) = run_sabotaged(None, plan, seconds, attempt, &[]);
        println!("without the bug, seed {} ends with {code:?}", attempt.seed);
        if code != Some(0) {
            println!("{text}");
        }
        code == Some(0)
    };
    assert!(attempts(seed()..).any(fails_only_with_the_bug), "or found without it, too");
}
