//! Tests the checkers: each injected bug must be detected. The bugs exist only with the
//! feature `sabotage`:
//! `cargo test -p chaos --features sabotage --test runs injected_bugs:: -- --ignored`.

use std::time::Duration;

use agora_chaos::faults::{CustomerNodes, Fault, Kind, Plan, Reach};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::run::{Run, violations};
use crate::{chaos_run, seed, until_enough};

/// Asserts that one of the checks in `by` detects the bug. Each longer run has another seed.
fn assert_detected(bug: &str, plan: &str, seconds: u64, more: &[&str], by: &[&str]) {
    let mut seeds = seed()..;
    until_enough(seconds, |seconds| detect(bug, plan, seconds, seeds.next()?, more, by));
}

/// `None` if none of the checks in `by` detects the bug.
fn detect(bug: &str, plan: &str, seconds: u64, seed: u64, more: &[&str], by: &[&str]) -> Option<()> {
    let (code, report) = run_sabotaged(Some(bug), plan, seconds, seed, more);
    // The bug may fail the clients' setup, before any fault.
    assert!(matches!(code, Some(0..=2)), "{bug}, seed {seed}: chaos ended with {code:?}");
    (code == Some(1) && broken_checks(&report).iter().any(|check| by.contains(check))).then_some(())
}

fn broken_checks(report: &Value) -> Vec<&str> {
    let checks = report["checks"].as_array().unwrap().iter();
    let broken = checks.filter(|check| check["violations"] != Value::from([0; 0]));
    broken.map(|check| check["name"].as_str().unwrap()).collect()
}

/// Returns the run's exit code and report.
fn run_sabotaged(
    bug: Option<&str>,
    plan: &str,
    seconds: u64,
    seed: u64,
    more: &[&str],
) -> (Option<i32>, Value) {
    let directory = tempfile::tempdir().unwrap();
    let output = chaos_run()
        .env("AGORA_SABOTAGE", bug.unwrap_or_default())
        .args([
            "--plan",
            plan,
            "--seconds",
            &seconds.to_string(),
            "--seed",
            &seed.to_string(),
            "--rivals",
            "6",
        ])
        .args(more)
        .arg("--data")
        .arg(directory.path().join("data"))
        .arg("--report")
        .arg(directory.path().join("report"))
        .output()
        .unwrap();
    println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let report = std::fs::read(directory.path().join("report/report.json")).unwrap_or_default();
    (output.status.code(), serde_json::from_slice(&report).unwrap_or_default())
}

#[test]
#[ignore = "slow"]
fn stale_reads_are_found() {
    assert_detected("stale-reads", "leaders", 20, &[], &["prices", "units", "votes"]);
}

#[test]
#[ignore = "slow"]
fn stale_reads_of_customer_nodes_are_found() {
    assert_detected("stale-customer-reads", "sequencers", 20, &[], &["carts", "sessions"]);
}

#[test]
#[ignore = "slow"]
fn acks_before_the_fsync_are_found_by_power_cuts() {
    let killed_together = |plan: &Plan| plan.steps.iter().filter(|step| is_power_cut(step.fault)).count();
    let by = ["prices", "units", "votes", "carts", "sessions", "items", "purchases"];
    let mut seeds = seed()..;
    until_enough(15, |seconds| {
        let length = Duration::from_secs(seconds);
        let draw = |seed| Plan::draw(Kind::Disks, seed, length, CustomerNodes::Killed, Reach::Everything);
        let seed = seeds.find(|seed| killed_together(&draw(*seed)) >= 3)?;
        detect("no-fsync", "disks", seconds, seed, &[], &by)
    });
}

#[test]
#[ignore = "slow"]
fn missing_deduplication_is_found() {
    // A logout with a lost response shows it too: its retry finds no session.
    assert_detected(
        "no-dedup",
        "frontends",
        20,
        &[],
        &["units", "carts", "books", "items", "purchases", "sessions"],
    );
}

#[test]
#[ignore = "slow"]
fn leaked_reservations_are_found() {
    // No final restart: a node that loads unbalanced books exits, and the checker could not read them.
    assert_detected("no-release", "frontends", 10, &["--no-power-cut"], &["books"]);
}

/// The bug needs no fault, only a seller with five events.
#[test]
#[ignore = "slow"]
fn skipped_events_are_found_by_the_checks_of_the_feeds_and_by_no_other() {
    let broken = until_enough(4, |seconds| {
        let more = ["--no-power-cut", "--sellers", "1"];
        let (code, report) = run_sabotaged(Some("skip-events"), "frontends", seconds, seed(), &more);
        (code == Some(1)).then(|| broken_checks(&report).join(", "))
    });
    assert_eq!(broken, "events, feeds");
}

/// The second mishap empties a store, and this seed picks a database, whose wrong answers the history alone shows.
#[test]
#[ignore = "slow"]
fn an_ignored_shop_identity_is_found_by_health_and_by_wrong_answers() {
    let mut run = Run::start("--plan mishaps --seconds 5 --no-power-cut", 21, Some("ignore-shop-identity"));
    // The final state is not needed, and the purchases that the bug has broken may never settle.
    run.tool.wait_for_output("-1: fault ended");
    run.tool.signal(Signal::SIGINT);
    let found = violations(&run.ends_with(1));
    let has = |words: &str| found.iter().any(|violation| violation.contains(words));
    assert!(has("empty-store: while it lasts, `health` exits 0"), "{found:#?}");
    assert!(has("sessions: ") || has("prices: "), "{found:#?}");
}

/// The third mishap corrupts two members of three, which no majority can grant a repair.
#[test]
#[ignore = "slow"]
fn a_repair_without_the_grant_is_found() {
    let mut run = Run::start("--plan mishaps --seconds 5 --no-power-cut", seed(), Some("skip-repair-grant"));
    let found = violations(&run.ends_with(1));
    let is_cause =
        |it: &String| it.contains("two-of-three: ") && it.ends_with("although no majority is sound");
    assert!(found.iter().any(is_cause), "{found:#?}");
}

fn is_power_cut(fault: Fault) -> bool {
    matches!(fault, Fault::KillAll | Fault::KillEverything)
}

/// Members that know a slot is committed can't follow a coordinator whose log lacks it, so the group stalls
/// forever. Other causes look the same, so the same seed must also pass without the bug.
#[test]
#[ignore = "slow"]
fn an_epoch_started_from_a_partial_log_is_found() {
    let by = ["processes", "recovery", "carts", "sessions", "purchases"];
    let mut seeds = seed()..;
    let (seconds, seed) = until_enough(20, |seconds| {
        let seed = seeds.next()?;
        detect("half-epochs", "sequencers", seconds, seed, &[], &by).map(|()| (seconds, seed))
    });
    Run::holds("--plan sequencers --rivals 6", seconds, seed, None);
}
