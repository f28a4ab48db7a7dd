//! End-to-end runs of `chaos`: exit codes, reports and histories.

use std::path::Path;
use std::process::{Command, Output};

use agora_admin::Ports;
use agora_launcher::StartOptions;
use nix::sys::signal::Signal;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::tool::{TIMEOUT, Tool, force_shutdown};
use crate::{chaos_run, until_enough};

fn chaos(args: &[&str]) -> Output {
    chaos_run().args(args).output().unwrap()
}

/// A short run that gave every check something to examine. If it passed, it also `has_done_enough`.
fn run_conclusively(run: impl Fn(&str) -> Output, has_done_enough: impl Fn() -> bool) -> Output {
    until_enough(6, |seconds| {
        let output = run(&seconds.to_string());
        let is_vacuous = String::from_utf8_lossy(&output.stdout).contains("Inconclusive");
        let is_too_short = is_vacuous || output.status.success() && !has_done_enough();
        (!is_too_short).then_some(output)
    })
}

fn json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

#[test]
#[ignore = "slow"]
fn guarantees_hold_while_frontends_and_product_nodes_are_killed() {
    let directory = tempfile::tempdir().unwrap();
    let (history, reports) = (directory.path().join("history.jsonl"), directory.path().join("reports"));
    let seed = seed();
    let run = |seconds: &str| {
        chaos(&[
            "--plan",
            "replica-kill",
            "--seconds",
            seconds,
            "--seed",
            &seed,
            "--history",
            history.to_str().unwrap(),
            "--report",
            reports.to_str().unwrap(),
            "--data",
            directory.path().join(format!("data-{seconds}")).to_str().unwrap(),
        ])
    };
    let output = run_conclusively(run, || {
        let lines = std::fs::read_to_string(&history).unwrap();
        let has_fulfilled_an_order = lines.contains(r#""key":"line:"#);
        has_fulfilled_an_order && lines.lines().count() > 100
    });
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.contains("All guarantees held") && text.contains(&format!("Seed {seed}")), "{text}");

    let report = json(&reports.join("report.json"));
    assert_eq!(report["ending"], "held");
    let happened = |what: &str| {
        report["timeline"].as_array().unwrap().iter().filter(|entry| entry["what"] == what).count()
    };
    assert!(happened("began") > 0 && happened("began") == happened("ready"), "{report:#}");
    let checks = report["checks"].as_array().unwrap();
    assert!(
        checks.len() == 18 && checks.iter().all(|check| check["examined"].as_u64().unwrap() > 0),
        "{checks:#?}"
    );

    let page = std::fs::read_to_string(reports.join("report.html")).unwrap();
    assert!(page.contains("All guarantees held") && page.contains("<svg") && page.contains("product term"));
    assert!(
        !page.contains("http://") || page.matches("http://").count() == page.matches("www.w3.org").count()
    );

    let lines = std::fs::read_to_string(&history).unwrap();
    let mut operations = 0;
    for line in lines.lines() {
        let event: Value = serde_json::from_str(line).unwrap();
        let outcome = event["outcome"].as_str().unwrap();
        assert!(["ok", "fail", "info"].contains(&outcome), "{line}");
        assert_eq!(event["end_ns"].is_null(), outcome == "info", "{line}");
        assert!(
            event["end_ns"].is_null() || event["end_ns"].as_u64() >= event["start_ns"].as_u64(),
            "{line}"
        );
        assert!(event["client"].is_u64() && event["op"].is_string() && event["key"].is_string(), "{line}");
        operations += u64::from(event["op"] != "fault");
    }
    assert_eq!(lines.matches(r#""what":"began""#).count(), happened("began"));
    assert!(text.contains(&format!("held (faults skipped: {})", happened("left_out"))), "{text}");
    assert!(operations >= report["availability"]["operations"].as_u64().unwrap());

    let program = &report["program"];
    let armed = program["armed"].as_bool().unwrap();
    let again = report["again"].as_str().unwrap();
    let command = if program["release"] == true { "agora chaos run " } else { "cargo run -p chaos " };
    assert!(again.starts_with(command) && text.contains(again), "{again}");
    assert_eq!(again.contains("--features sabotage"), armed);
    assert_eq!(report["customer_nodes"], "spared");
    assert_offline_verdicts(&history);
}

/// Runs `chaos check` on the history: intact, with a forged price, truncated, and empty.
fn assert_offline_verdicts(history: &Path) {
    let check_files = |histories: &[&Path]| {
        let output = Command::new(env!("CARGO_BIN_EXE_chaos")).arg("check").args(histories).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (code, printed) = check_files(&[history]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("All guarantees held (history checks only)"), "{printed}");

    let whole = std::fs::read_to_string(history).unwrap();
    let forged = history.with_extension("forged");
    let is_read = |line: &&str| line.contains("\"get_item\"") && line.contains("\"outcome\":\"ok\"");
    let line = whole.lines().find(is_read).unwrap();
    let mut event: Value = serde_json::from_str(line).unwrap();
    event["result"]["price"] = "99999.99".into();
    std::fs::write(&forged, whole.replace(line, &event.to_string())).unwrap();
    let (code, printed) = check_files(&[history, &forged]);
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("A guarantee was violated") && printed.contains("99999.99"), "{printed}");

    let cut = history.with_extension("cut");
    std::fs::write(&cut, &whole[..whole.len() - 20]).unwrap();
    assert_eq!(check_files(&[history, &cut]).0, Some(2));
    assert_eq!(check_files(&[&forged, &cut]).0, Some(1));
    std::fs::write(&cut, "").unwrap();
    assert_eq!(check_files(&[&cut]).0, Some(2), "there is nothing to check");
    assert_eq!(check_files(&[]).0, Some(2));
}

#[test]
#[ignore = "slow"]
fn a_hundred_clients_see_no_error_while_frontends_die_one_after_the_other() {
    let directory = tempfile::tempdir().unwrap();
    let report = directory.path().join("report.json");
    let seed = seed();
    let run = ["--plan", "frontends", "--clients", "100", "--seed", &seed];
    let output = run_conclusively(
        |seconds| chaos(&[&run[..], &["--seconds", seconds, "--json", report.to_str().unwrap()]].concat()),
        || json(&report)["availability"]["ok"].as_u64() > Some(100),
    );
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{text}{}", String::from_utf8_lossy(&output.stderr));
    let report = json(&report);
    let figures = &report["availability"];
    assert_eq!((&figures["failed"], &figures["unknown"]), (&0.into(), &0.into()), "{text}");
    assert_eq!(report["call_errors"].as_object().unwrap().len(), 0, "{text}");
    assert!(text.contains("killed"), "{text}");
}

fn seed() -> String {
    crate::seed().to_string()
}

/// Runs twice, so that the second run starts with the first one's data.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_running_cluster_survives_two_runs() {
    an_existing_cluster_survives(2, |_| {}).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_running_cluster_may_have_tls() {
    let certificates = tempfile::tempdir().unwrap();
    an_existing_cluster_survives(1, |options| options.enable_tls(certificates.path()).unwrap()).await;
}

async fn an_existing_cluster_survives(runs: usize, configure: impl FnOnce(&mut StartOptions)) {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut options = StartOptions::standard(&data, Ports::Free).unwrap();
    options.program = Some(env!("CARGO_BIN_EXE_chaos").into());
    options.ready_within = TIMEOUT;
    configure(&mut options);
    let cluster = options.start().await.unwrap();
    let _control = agora_launcher::serve_control(cluster.clone(), CancellationToken::new()).unwrap();

    let seed = seed();
    let run = |plan: &'static str| {
        let (data, seed) = (data.clone(), seed.clone());
        tokio::task::spawn_blocking(move || {
            let cluster = ["--cluster", data.to_str().unwrap(), "--seed", &seed];
            let run =
                |seconds: &str| chaos(&[&["--plan", plan, "--seconds", seconds][..], &cluster].concat());
            run_conclusively(run, || true)
        })
    };
    for _ in 0..runs {
        let output = run("replica-kill").await.unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(0), "{text}{}", String::from_utf8_lossy(&output.stderr));
        assert!(text.contains("All guarantees held") && text.contains("is killed"), "{text}");
    }
    for plan in ["partitions", "gray", "power", "mishaps"] {
        assert_eq!(run(plan).await.unwrap().status.code(), Some(2), "its links and disks are out of reach");
    }
    cluster.wait_ready(TIMEOUT).await.unwrap();
    cluster.stop().await;
    assert_eq!(run("replica-kill").await.unwrap().status.code(), Some(2), "the cluster has stopped");
}

#[test]
#[ignore = "slow"]
fn an_interrupted_run_leaves_nothing_behind() {
    let run = || {
        let mut command = chaos_run();
        command.args(["--plan", "replica-kill", "--seconds", "600", "--seed", &seed()]);
        let mut tool = Tool::start(command);
        tool.wait_for_output(" is killed");
        assert_eq!(tool.files().len(), 1, "it keeps its data somewhere");
        tool
    };
    let mut tool = run();
    assert_eq!(tool.signal_twice_at_once([Signal::SIGINT, Signal::SIGTERM]), Some(2), "{}", tool.output());
    // Partial results are reported.
    assert!(tool.output().contains("Interrupted: not everything could be checked"), "{}", tool.output());
    let (code, printed) = force_shutdown(run);
    assert_eq!(code, Some(2), "{printed}");
}

/// The report gives the reason, and faults stop with the clients.
#[test]
#[ignore = "slow"]
fn a_run_ends_at_its_operation_limit() {
    let directory = tempfile::tempdir().unwrap();
    let report = directory.path().join("report.json");
    let seed = seed();
    let run = ["--plan", "replica-kill", "--seconds", "600", "--operations", "400", "--seed", &seed];
    let output = chaos(&[&run[..], &["--json", report.to_str().unwrap()]].concat());
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("(400 operations): no further calls"), "{text}");
    let report = json(&report);
    assert!(report["cut_short"].as_str().unwrap().contains("(400 operations)"), "{report:#}");
    assert!(report["seconds"].as_f64().unwrap() < 300.0, "{text}");
    // The limit may be reached before the first fault.
    let (ending, code) = (report["ending"].as_str().unwrap(), output.status.code());
    assert!([("held", Some(0)), ("vacuous", Some(2))].contains(&(ending, code)), "{text}");
}

/// A full disk loses the history and the reports, but not the verdict.
#[test]
#[ignore = "slow"]
fn a_run_is_checked_even_if_its_files_can_not_be_written() {
    let seed = seed();
    let directory = tempfile::tempdir().unwrap();
    // A failed run would leave its default data directory behind.
    let data = ["--data", directory.path().to_str().unwrap()];
    let run = ["--plan", "frontends", "--seconds", "4", "--seed", &seed];
    let output = chaos(&[&run[..], &data, &["--history", "/dev/full", "--json", "/dev/full"]].concat());
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert!(
        text.contains("the history could not be written")
            && text.contains("no acknowledged item, unit or price is lost"),
        "{text}"
    );
    assert!(String::from_utf8_lossy(&output.stderr).contains("can't write /dev/full"));
}

#[test]
fn invalid_arguments_exit_with_status_2() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("precious"), "data").unwrap();
    let output = chaos(&["--seconds", "1", "--data", directory.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("is not empty"));
    let nothing = directory.path().join("nothing");
    assert_eq!(chaos(&["--seconds", "1", "--cluster", nothing.to_str().unwrap()]).status.code(), Some(2));
    assert_eq!(chaos(&["--seconds", "0"]).status.code(), Some(2));
    assert_eq!(chaos(&["--plan", "nonsense"]).status.code(), Some(2));
    // Output paths are checked before anything starts.
    let unwritable = nothing.join("report.json");
    let output = chaos(&["--seconds", "1", "--json", unwritable.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(2));
    assert!(output.stdout.is_empty() && String::from_utf8_lossy(&output.stderr).contains("can't create"));
}
