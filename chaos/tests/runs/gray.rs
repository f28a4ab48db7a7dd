//! The plan `gray`, and the progress check.

use serde_json::Value;

use crate::run::Run;
use crate::seed;

fn assert_black_holes_outlasted_the_check(report: &Value) {
    assert_eq!(report["plan"]["kind"], "gray");
    assert_eq!(report["plan"]["steps"][0]["gray"], "black-hole");
    for victim in ["the product leader", "the customer sequencer", "a seller frontend"] {
        let part = format!("{victim}, black-hole");
        let bar = report["bars"].as_array().unwrap().iter().find(|bar| bar["part"] == part).expect(&part);
        assert!(bar["undone_ns"].as_f64().unwrap() - bar["from_ns"].as_f64().unwrap() > 12e9, "{bar}");
    }
}

#[test]
#[ignore = "slow"]
fn writes_continue_under_gray_faults() {
    assert_black_holes_outlasted_the_check(&Run::holds("--plan gray", 60, seed(), None).1);
}

#[test]
#[ignore = "slow"]
fn writes_continue_under_gray_faults_with_tls() {
    let (run, report) = Run::holds("--plan gray --tls", 45, seed() + 1, None);
    assert_black_holes_outlasted_the_check(&report);
    assert!(agora_runtime::ClusterConfig::read(&run.data().join("cluster.toml")).unwrap().tls.is_some());
}

/// The violations of a run in which these nodes look healthy and refuse all writes for over a minute.
#[cfg(feature = "sabotage")]
fn stall(nodes: &[&str]) -> Vec<String> {
    let mut run = Run::start("--plan replica-kill --seconds 30 --no-power-cut", seed(), None);
    run.tool.wait_for_output("product term");
    let directory = run.data().join("sabotage");
    std::fs::create_dir_all(&directory).unwrap();
    for node in nodes {
        std::fs::write(directory.join(node), "refuse_writes=yes").unwrap();
    }
    // Purchases count as stalled only from the first attempt on, and a busy machine's buyers take long to get that far.
    // The run itself waits until 80 s.
    std::thread::sleep(std::time::Duration::from_secs(76));
    std::fs::remove_dir_all(directory).unwrap();
    let found = crate::run::violations(&run.ends_with(1));
    assert!(found.iter().all(|violation| violation.starts_with("progress: ")), "{found:#?}");
    found
}

#[cfg(feature = "sabotage")]
#[test]
#[ignore = "slow"]
fn a_ledger_that_looks_healthy_and_takes_no_payment_fails_the_progress_check() {
    let found = stall(&["financial", "financial-2", "financial-3"]);
    let has = |words: &str| found.iter().any(|violation| violation.contains(words));
    assert!(has("financial service acknowledged no") && has("financial service, through"), "{found:#?}");
    assert!(!has("database acknowledged no"), "{found:#?}");
}

#[cfg(feature = "sabotage")]
#[test]
#[ignore = "slow"]
fn a_database_that_looks_healthy_and_commits_nothing_fails_the_progress_check() {
    let found = stall(&["customer-1", "customer-2", "customer-3", "customer-4", "customer-5"]);
    let has = |words: &str| found.iter().any(|violation| violation.contains(words));
    assert!(has("customer database acknowledged no") && has("customer database, through"), "{found:#?}");
    assert!(!has("product database acknowledged no"), "{found:#?}");
}
