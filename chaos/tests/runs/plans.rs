//! A short run of each plan, with all of its faults, on a correct cluster. `frontends` and `replica-kill`,
//! which work without the feature `sabotage`, are in `program.rs`.
//! `cargo test -p chaos --features sabotage --test runs plans:: -- --ignored`

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::Duration;

use agora_chaos::faults::{CustomerNodes, Fault, Kind, Plan, Reach, Target};
use serde_json::Value;

use crate::run::Run;
use crate::{chaos_run, seed, until_enough};

/// `seconds` must cover the plan's opening, which injects each of its faults once.
fn holds(plan: &str, seconds: u64, faults: &[&str], more: &[&str]) -> Value {
    until_enough(seconds, |seconds| holds_with(plan, seconds, seed(), faults, more))
}

/// Like [`holds`], with the first seed whose opening injects these faults into these targets.
fn holds_hitting(
    kind: Kind,
    plan: &str,
    seconds: u64,
    faults: &[&str],
    hits: &[(&[Fault], Target)],
    more: &[&str],
) {
    let report = until_enough(seconds, |seconds| {
        let length = Duration::from_secs(seconds);
        let begins_with_all = |seed: &u64| {
            let drawn = Plan::draw(kind, *seed, length, CustomerNodes::Spared, Reach::Everything);
            let opening: Vec<_> = drawn.steps.into_iter().filter(|step| step.patient).collect();
            hits.iter().all(|(faults, target)| {
                opening.iter().any(|step| faults.contains(&step.fault) && step.target == *target)
            })
        };
        let seed = (seed()..).take(1_000_000).find(begins_with_all).unwrap();
        holds_with(plan, seconds, seed, faults, more)
    });
    let begun: BTreeSet<&str> =
        timeline_entries(&report, "began").map(|entry| text(&entry["part"])).collect();
    for (_, target) in hits {
        assert!(begun.contains(target.to_string().as_str()), "{target} was not hit: {begun:?}");
    }
}

/// Returns the report, or `None` if a check had nothing to examine.
fn holds_with(plan: &str, seconds: u64, seed: u64, faults: &[&str], more: &[&str]) -> Option<Value> {
    let directory = tempfile::tempdir().unwrap();
    let seed = seed.to_string();
    let output = chaos_run()
        .envs(crate::HISTORY_ON_DISK)
        .args(["--plan", plan, "--seconds", &seconds.to_string(), "--seed", &seed])
        .args(more)
        .arg("--data")
        .arg(directory.path().join("data"))
        .arg("--json")
        .arg(directory.path().join("report.json"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let log = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(2) && text.contains("Inconclusive") {
        println!("{plan} had too little time: {text}");
        return None;
    }
    if output.status.code() != Some(0) {
        // Keep the process logs for debugging.
        println!("kept: {}", directory.keep().display());
        panic!("{plan} with seed {seed} ended with {}: {text}{log}", output.status);
    }
    assert!(text.contains("All guarantees held"), "{text}");
    let report = directory.path().join("report.json");
    let report: Value = serde_json::from_slice(&std::fs::read(report).unwrap()).unwrap();
    assert_quorums_remained(&report);
    assert_injected(&report, faults, &text);
    Some(report)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn note_of<'a>(report: &'a Value, check: &str) -> &'a str {
    text(&report["checks"].as_array().unwrap().iter().find(|it| it["name"] == check).unwrap()["note"])
}

fn timeline_entries<'a>(report: &'a Value, what: &'a str) -> impl DoubleEndedIterator<Item = &'a Value> {
    report["timeline"].as_array().unwrap().iter().filter(move |entry| entry["what"] == what)
}

/// Except for whole-group faults, each database kept a quorum and each role a frontend. Minority faults hit
/// two nodes.
fn assert_quorums_remained(report: &Value) {
    let whole = |part: &str| part.starts_with("all ") || part == "everything";
    let bars: Vec<(&str, &str, u64, u64)> = report["bars"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|bar| !whole(text(&bar["part"])))
        .map(|bar| {
            let ns = |field: &str| bar[field].as_u64().unwrap();
            (text(&bar["process"]), text(&bar["part"]), ns("from_ns"), ns("ready_ns"))
        })
        .collect();
    for (process, part, from, until) in &bars {
        let kind = process.split('-').next().unwrap();
        let out: BTreeSet<&str> = bars
            .iter()
            .filter(|(other, _, begun, ready)| other.starts_with(kind) && begun <= from && from < ready)
            .map(|(other, ..)| *other)
            .collect();
        let most = BTreeMap::from([("customer", 2), ("product", 2), ("buyer", 3), ("seller", 3)]);
        assert!(out.len() <= most.get(kind).copied().unwrap_or(1), "out at {from} ns: {out:?}");
        if part.starts_with("a minority") {
            // The next fault waits for full recovery, so overlapping bars belong to one fault.
            let together =
                bars.iter().filter(|(_, other, begun, ready)| other == part && begun < until && from < ready);
            assert_eq!(together.count(), 2, "{part} at {from} ns");
        }
    }
}

/// Exactly these faults and the final power cut were injected, and every target recovered.
fn assert_injected(report: &Value, faults: &[&str], output: &str) {
    let hits = |what: &'static str| {
        let mut hits: Vec<(&str, &str)> = timeline_entries(report, what)
            .map(|entry| (text(&entry["fault"]), text(&entry["process"])))
            .collect();
        hits.sort_unstable();
        hits
    };
    let began: BTreeSet<&str> = hits("began").into_iter().map(|(fault, _)| fault).collect();
    let expected: BTreeSet<&str> = faults.iter().copied().chain(["kill-everything"]).collect();
    assert_eq!(began, expected, "{output}");
    assert_eq!(hits("began"), hits("ready"), "{output}");
    let power_cut =
        timeline_entries(report, "began").rev().take_while(|entry| entry["fault"] == "kill-everything");
    assert!(power_cut.count() >= 19, "everything was killed at the end: {output}");
}

#[test]
#[ignore = "slow"]
fn raft_leaders_may_die() {
    holds("leaders", 12, &["kill", "terminate", "pause"], &["--customer-nodes"]);
}

#[test]
#[ignore = "slow"]
fn sequencers_may_die() {
    let report = holds("sequencers", 12, &["kill", "terminate", "pause"], &[]);
    let note = note_of(&report, "events");
    let (followed, _) = note.strip_prefix("followers saw ").unwrap().split_once(' ').unwrap();
    assert!(followed.parse::<u64>().unwrap() > 0, "{note}");
}

#[test]
#[ignore = "slow"]
fn links_may_break() {
    let faults = ["isolate", "disconnect", "deafen", "mute", "slow", "cut-link", "cut-one-way", "bad-links"];
    let minority: &[Fault] = &[Fault::Isolate, Fault::Disconnect];
    holds_hitting(Kind::Partitions, "partitions", 15, &faults, &[(minority, Target::CustomerMinority)], &[]);
}

#[test]
#[ignore = "slow"]
fn disks_may_be_slow_or_full_or_gone() {
    let faults =
        ["wipe", "kill", "kill-all", "roll", "kill-everything", "slow-disk", "stuck-disk", "full-disk"];
    let hits = [(&[Fault::KillAll][..], Target::ProductGroup)];
    holds_hitting(Kind::Disks, "disks", 25, &faults, &hits, &[]);
}

#[test]
#[ignore = "slow"]
fn clocks_may_be_wrong() {
    holds("clocks", 10, &["clock-ahead", "clock-behind"], &[]);
}

#[test]
#[ignore = "slow"]
fn backups_under_load_and_faults_balance_and_restore() {
    let report = holds("backup", 8, &["kill", "pause"], &[]);
    let note = note_of(&report, "backups");
    assert!(note.starts_with("restored 1 of "), "{note}");
}

#[test]
#[ignore = "slow"]
fn groups_may_be_resized_while_members_fail() {
    let printed = Run::holds("--plan membership", 15, seed(), None).0.tool.output();
    assert!(printed.contains("All guarantees held"), "{printed}");
    for group in ["customer", "product", "financial"] {
        for change in ["added", "removed"] {
            assert!(printed.contains(&format!("{change} {group}")), "{printed}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn mishaps_are_noticed_and_give_no_wrong_answer() {
    let report = Run::holds("--plan mishaps --tls", 20, seed(), None).1;
    let wiped = timeline_entries(&report, "began").filter(|entry| entry["fault"] == "wipe");
    let (groups, mishaps): (BTreeSet<_>, BTreeSet<_>) =
        wiped.map(|entry| text(&entry["part"]).split_once(", ").unwrap()).unzip();
    assert_eq!((groups.len(), mishaps.len()), (3, 14), "{groups:?}, {mishaps:?}");
}

#[test]
#[ignore = "slow"]
fn links_may_break_with_tls() {
    let faults = ["isolate", "disconnect", "deafen", "mute", "slow", "cut-link", "cut-one-way", "bad-links"];
    holds("partitions", 15, &faults, &["--tls"]);
}

#[test]
#[ignore = "slow"]
fn backups_restore_with_tls() {
    holds("backup", 8, &["kill", "pause"], &["--tls"]);
}

#[test]
#[ignore = "slow"]
fn everything_may_happen() {
    everything_holds(&["--tls"]);
}

#[test]
#[ignore = "slow"]
fn without_tls_everything_may_happen() {
    everything_holds(&[]);
}

fn everything_holds(more: &[&str]) {
    let processes = ["kill", "terminate", "pause", "wipe", "kill-all", "kill-everything", "roll"];
    let links = ["isolate", "disconnect", "deafen", "mute", "slow", "cut-link", "cut-one-way", "bad-links"];
    let machines = ["clock-ahead", "clock-behind", "slow-disk", "stuck-disk", "full-disk"];
    let hits: [(&[Fault], Target); 3] = [
        (&[Fault::Kill, Fault::Terminate, Fault::Pause], Target::Financial),
        (&[Fault::Kill, Fault::Pause, Fault::Isolate], Target::ProductMinority),
        (&[Fault::KillAll], Target::CustomerGroup),
    ];
    let faults = [&processes[..], &links, &machines].concat();
    holds_hitting(Kind::Everything, "everything", 45, &faults, &hits, more);
}

/// A fault that can't be injected fails the run, but says nothing about the cluster.
#[test]
#[ignore = "slow"]
fn a_failed_injection_is_not_a_violation() {
    let directory = tempfile::tempdir().unwrap();
    let (data, report) = (directory.path().join("data"), directory.path().join("report.json"));
    let mut chaos = chaos_run()
        .args(["--plan", "clocks", "--seconds", "4", "--seed", "21"])
        .arg("--data")
        .arg(&data)
        .arg("--json")
        .arg(&report)
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    // While the cluster starts, put a file where the directory for machine faults belongs.
    while !data.join("logs").exists() && chaos.try_wait().unwrap().is_none() {
        std::thread::sleep(Duration::from_millis(10));
    }
    std::fs::write(data.join("sabotage"), "no directory").unwrap();
    assert_eq!(chaos.wait().unwrap().code(), Some(2));
    let report: Value = serde_json::from_slice(&std::fs::read(report).unwrap()).unwrap();
    assert_eq!(report["ending"], "failed");
    assert!(
        report["failure"].as_str().unwrap().contains("can't inject a machine fault"),
        "{}",
        report["failure"]
    );
    let checks = report["checks"].as_array().unwrap();
    assert!(checks.iter().all(|check| check["violations"].as_array().unwrap().is_empty()), "{checks:#?}");
}
