//! Short runs of every benchmark. They check what it reports, and never how fast the cluster is.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::common::{PROGRAM, text, until};
use crate::tool::Tool;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

fn bench(args: &[&str]) -> Value {
    let (is_success, report) = try_bench(args);
    assert!(is_success, "{args:?}: {report}");
    report
}

/// Whether the benchmark succeeded, and its report, which it writes even if a check failed.
fn try_bench(args: &[&str]) -> (bool, Value) {
    let mut command = Command::new(PROGRAM);
    let output = command.arg("bench").args(args).args(["--json", "-"]).stdin(Stdio::null()).output().unwrap();
    let stderr = text(&output.stderr);
    println!("{stderr}");
    let measures_a_test_build = cfg!(debug_assertions) && args[0] != "compare";
    assert_eq!(stderr.contains("warning: this build is unoptimized"), measures_a_test_build);
    let report = serde_json::from_slice(&output.stdout);
    (output.status.success(), report.unwrap_or_else(|error| panic!("{args:?}: no report: {error}\n{stderr}")))
}

/// Gives a benchmark more and more time for the same calls, until the cluster keeps up. `run` takes the factor, and
/// panics on anything that time can't change.
fn stretched<T>(run: impl FnMut(u32) -> Option<T>) -> T {
    [1, 2, 5, 10].into_iter().find_map(run).expect("the cluster never kept up")
}

/// `bench load` in an open loop, which counts every scheduled call. `None` if it ended before some were answered.
fn open_loop(args: &[&str], rate: u32, seconds: u32, stretch: u32) -> Option<Value> {
    let [rate, seconds] = [rate / stretch, seconds * stretch].map(|number| number.to_string());
    let pace = ["load", "--warmup", "0", "--rate", &rate, "--seconds", &seconds];
    let (is_success, report) = try_bench(&[&pace, args].concat());
    let report = kept_up(report)?;
    assert!(is_success, "{args:?}: {report}");
    Some(report)
}

fn kept_up(report: Value) -> Option<Value> {
    Some(report).filter(|report| !report.to_string().contains("not answered in time"))
}

fn read(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

#[test]
#[ignore = "slow"]
fn writes_resume_after_the_sequencer_or_the_leader_is_killed() {
    for target in ["customer", "product", "financial"] {
        let report = bench(&["failover", "--target", target, "--kills", "2", "--clients", "2"]);
        let kills = report["kills"].as_array().unwrap();
        assert_eq!((kills.len(), &report["target"]), (2, &target.into()));
        assert!(kills.iter().all(|kill| kill["victim"].as_str().unwrap().starts_with(target)));
        let (next, all) = (report["median_us"].as_u64().unwrap(), report["all_worst_us"].as_u64().unwrap());
        assert!(0 < next && next <= all);
    }
}

#[test]
#[ignore = "slow"]
fn writes_resume_under_every_gray_fault_of_the_sequencer_and_of_the_leader() {
    let report = bench(&["gray", "--rounds", "1"]);
    let samples = report["samples"].as_array().unwrap();
    assert_eq!((samples.len(), report["faults"].as_array().unwrap().len()), (26, 26));
    let is_conclusive = |sample: &Value| {
        let stalls =
            ["black-hole", "black-hole-all", "stalled-connection"].iter().any(|it| sample["fault"] == *it);
        assert_eq!(sample["resumed"], true, "{sample}");
        !stalls || sample["stalls"].as_u64() > Some(0)
    };
    // A fault may end before a large write has met it.
    for sample in samples.iter().filter(|sample| !is_conclusive(sample)) {
        let [target, fault] = ["target", "fault"].map(|field| sample[field].as_str().unwrap());
        until(&format!("it has an effect: {sample}"), || {
            // Every run begins with a freeze.
            is_conclusive(
                &bench(&["gray", "--rounds", "1", "--target", target, "--fault", fault])["samples"][1],
            )
        });
    }
}

#[test]
#[ignore = "slow"]
fn soak_keeps_logs_bounded_and_the_node_catches_up_from_a_snapshot() {
    stretched(|stretch| soak_with_a_short_log(12 * stretch));
}

/// `None` if the run was too short to see the log truncated.
fn soak_with_a_short_log(seconds: u32) -> Option<()> {
    let args = ["--time", &format!("{seconds}s"), "--clients", "16", "--every", "1s", "--keep-log", "30"];
    let (is_success, report) = try_bench(&[&["soak", "--down", "customer-2"], &args[..]].concat());
    assert_eq!(report["verdict"]["kept"], is_success, "{report}");
    assert_eq!(report["replicas_equal"], 5, "{report}");
    // The check of the logs allows truncation 5 s, which is a speed.
    let promises = report["verdict"]["promises"].as_array().unwrap();
    let is_of_logs =
        |promise: &&Value| promise["promise"].as_str().unwrap().starts_with("a log retains at most");
    let (of_logs, others): (Vec<_>, Vec<_>) = promises.iter().partition(is_of_logs);
    assert_eq!((of_logs.len(), others.len()), (1, 6), "{report}");
    assert!(others.iter().all(|promise| promise["kept"] == true), "{report}");
    // Catch-up includes a write and a read through this node.
    assert!(report["caught_up_s"].as_f64().unwrap() > 0.0, "{report}");
    // Skips samples for which the node's status timed out.
    let samples_of = |name: &str, phase: &str| {
        let samples = report["samples"].as_array().unwrap().iter().filter(|sample| sample["phase"] == phase);
        let nodes = samples.flat_map(|sample| sample["nodes"].as_array().unwrap());
        nodes.filter(|node| node["node"] == name && node["applied"].is_u64()).collect::<Vec<_>>()
    };
    let figure = |node: &Value, what: &str| node[what].as_u64().unwrap();
    assert!(samples_of("customer-2", "down").is_empty(), "it is down");
    let (while_down, back) = (samples_of("customer-1", "down"), samples_of("customer-2", "back").pop()?);
    let (halfway, last) = (while_down.get(while_down.len() / 2)?, while_down.last()?);
    assert!(figure(back, "disk_bytes") > 0, "it is back");
    assert!(figure(back, "applied") > figure(last, "applied"), "it has what was written without it");
    // A log holds its retention, an eighth more, and the slots since the state was last made durable.
    let lately = figure(last, "applied") - figure(halfway, "applied");
    let is_truncated = figure(halfway, "applied") > 100 && figure(last, "log_slots") <= 33 + lately;
    is_truncated.then(|| assert!(report["took_state"] == true && figure(&report, "writes") > 100, "{report}"))
}

#[test]
fn soak_names_a_failed_check_and_exits_with_1() {
    let mut command = Command::new(PROGRAM);
    command.args(["bench", "soak", "--time", "1s", "--clients", "2", "--back-within", "1ms", "--json", "-"]);
    let output = command.stdin(Stdio::null()).output().unwrap();
    let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    let report: Value =
        serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{error}: {stdout}\n{stderr}"));
    assert_eq!((&report["verdict"]["kept"], &report["caught_up_s"]), (&false.into(), &Value::Null));
    let line = "not met: under load, customer-3 catches up, rejoins the roster and serves calls within 0.0 s";
    assert!(stderr.contains(line), "{stderr}");
    // The other checks still run.
    assert!(stderr.contains("\nmet: no node exits unexpectedly"), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn load_reports_cost_per_call_and_recovery_from_a_kill() {
    let args =
        ["--target", "rest", "--clients", "4", "--op", "checkout", "--hot-item", "--kill", "leader@500ms"];
    let report = stretched(|stretch| {
        open_loop(&args, 20, 6, stretch).filter(|report| report["killed"]["recovered_us"].is_u64())
    });
    assert!(report["ops"] == 120 && report["errors"] == 0, "{report}");
    let killed = &report["killed"];
    assert!(killed["name"].as_str().unwrap().starts_with("product-"), "{report}");
    assert!(killed["at_s"].as_f64() >= Some(0.5), "{report}");
    assert!(killed["recovered_us"].as_u64().unwrap() > 0, "{report}");
    assert!(
        (1..=report["max_us"].as_u64().unwrap()).contains(&killed["slowest_us"].as_u64().unwrap()),
        "{report}"
    );
    let used = |part: &str, what: &str| {
        let parts = report["resources"].as_array().unwrap();
        parts.iter().find(|used| used["part"] == part).unwrap()[what].as_f64().unwrap()
    };
    assert_eq!(
        (used("customer nodes", "processes"), used("product nodes", "processes")),
        (5.0, 5.0),
        "the dead one too"
    );
    for part in ["customer nodes", "product nodes", "buyer frontends", "load generator"] {
        assert!(used(part, "cpu_us_per_op") > 0.0 && used(part, "memory_bytes") > 1e6, "{part}: {report}");
    }
    assert!(used("customer nodes", "syncs_per_op") > 0.0 && used("buyer frontends", "syncs_per_op") == 0.0);
    assert!(used("financial service", "syncs_per_op") > 0.0, "{report}");
    // Each client's 30 calls are ten whole checkouts, so the medians are in this order at any speed.
    assert_eq!((&report["purchases"], &report["hot_item"]), (&40.into(), &true.into()), "{report}");
    assert!(report["checkout_p50_us"].as_u64() > report["p50_us"].as_u64(), "{report}");
    let entries = used("customer nodes", "entries_per_op");
    assert!(entries > 0.0 && used("customer nodes", "peer_messages_per_op") > 4.0 * entries, "{report}");
}

#[test]
#[ignore = "slow"]
fn each_customer_node_can_be_measured_by_itself_while_one_is_dead_and_one_is_slow() {
    let load = ["--target", "customer", "--clients", "1"];
    let conditions = ["--node", "each", "--down", "customer-4", "--slow", "customer-2"];
    let reports = stretched(|stretch| open_loop(&[&load[..], &conditions].concat(), 50, 1, stretch));
    let reports = reports.as_array().unwrap();
    let nodes: Vec<_> = reports.iter().map(|report| report["node"].as_str().unwrap()).collect();
    assert_eq!(nodes, ["customer-1", "customer-2", "customer-3", "customer-5"]);
    for report in reports {
        assert_eq!((&report["down"], &report["slow"]), (&"customer-4".into(), &"customer-2".into()));
        assert!(report["ops"].as_u64().unwrap() > 0 && report["errors"] == 0, "{report}");
    }
    // A floor holds on a busy machine too. That the other nodes stay fast is tested in virtual time, in the
    // broadcast's `slow_member`.
    assert!(reports[1]["p50_us"].as_u64() >= Some(8_000), "{}", reports[1]);
}

#[test]
#[ignore = "slow"]
fn overload_reports_a_curve_and_matching_verdicts() {
    let folder = tempfile::tempdir().unwrap();
    let report = folder.path().join("report");
    let mut command = Command::new(PROGRAM);
    command.args(["bench", "overload", "--op", "read", "--seconds", "1", "--capacity", "20"]);
    command.args(["--multiples", "1,3", "--json", "-", "--report"]).arg(&report);
    let output = command.stdin(Stdio::null()).output().unwrap();
    let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
    println!("{stderr}");
    let curve: Value =
        serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{error}: {stdout}\n{stderr}"));
    // Whatever the machine's speed, the exit status, the text and the figures must agree.
    let steps = curve["steps"].as_array().unwrap();
    assert_eq!([&steps[0]["multiple"], &steps[1]["multiple"]], [1.0, 3.0]);
    let figure = |name: &str| steps[1][name].as_f64().unwrap();
    let share = figure("share_of_peak");
    let is_too_little = figure("goodput_per_s") > figure("offered_per_s") / 2.0;
    let verdict = match share >= 0.8 {
        _ if is_too_little => "not_judged",
        true => "kept",
        false => "not_kept",
    };
    // A lagging generator can't blame the cluster.
    let not_kept = if figure("behind_p99_us") > 10_000.0 { "not_judged" } else { "not_kept" };
    let refusals = match figure("refused_per_s") > 0.0 {
        _ if is_too_little => "not_judged",
        _ if figure("untold_share") > 0.01 => not_kept,
        true => "kept",
        false => "not_judged",
    };
    let code = match [verdict, refusals] {
        verdicts if verdicts.contains(&"not_kept") => 1,
        verdicts if verdicts.contains(&"not_judged") => 2,
        _ => 0,
    };
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    assert_eq!([&curve["verdict"]["verdict"], &curve["told"]["verdict"]], [verdict, refusals]);
    let [line, refusals_line] = [verdict, refusals].map(|it| {
        format!("{}: ", it.replace('_', " ").replace("kept", "met").replace("judged", "evaluated"))
    });
    let last: Vec<_> =
        stderr.lines().filter(|stderr| stderr.contains("evaluated: ") || stderr.contains("met: ")).collect();
    assert!(last.len() == 2 && last[0].starts_with(&line) && last[1].starts_with(&refusals_line), "{stderr}");
    let file = |name: &str| std::fs::read_to_string(report.join(name)).unwrap();
    assert!(file("overload.md").contains(&line) && file("overload.md").contains("(overload.svg)"));
    assert!(file("overload.svg").contains("goodput (within 1 s)"));
    assert_eq!(file("overload.json").trim(), stdout.trim());
}

#[test]
#[ignore = "slow"]
fn in_each_scenario_every_call_is_made_and_no_client_sees_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let report = folder.path().to_str().unwrap();
    let stdout = bench(&["scenarios", "--clients", "1", "--runs", "1", "--calls", "40", "--report", report]);
    let runs = stdout["runs"].as_array().unwrap();
    let died: Vec<_> = runs.iter().map(|run| run["died"].as_array().unwrap().len()).collect();
    assert_eq!(died, [0, 2, 1, 1, 1, 4, 0, 0], "{stdout}");
    let sellers = "create_seller login_seller logout_seller get_seller_rating add_item remove_item change_price \
                   update_units all_items_by_seller";
    let buyers = "create_buyer login_buyer logout_buyer display_cart add_to_cart remove_cart save_cart clear_cart \
                  search_items get_item get_purchase_history make_purchase provide_feedback get_seller_rating_by_buyer";
    for run in runs {
        let functions = run["functions"].as_object().unwrap();
        for name in sellers.split_whitespace().chain(buyers.split_whitespace()) {
            let function = functions.get(name).unwrap_or_else(|| panic!("no {name}: {run}"));
            assert!(function["count"].as_u64() > Some(0) && function["errors"] == 0, "{name}: {run}");
        }
        assert_eq!((&run["errors"], functions.len()), (&0.into(), 23), "{run}");
    }
}

#[test]
#[ignore = "slow"]
fn interrupted_scenarios_report_partial_results_and_resume() {
    let folder = tempfile::tempdir().unwrap();
    let report = folder.path().join("report");
    let scenarios = |more: &[&str]| {
        let mut command = Command::new(PROGRAM);
        command.args(["bench", "scenarios", "--scenarios", "1", "--clients", "1", "--calls", "40"]);
        command.args(more).arg("--report").arg(&report);
        command
    };
    let runs = || {
        let text = std::fs::read_to_string(report.join("report.json")).unwrap();
        let runs = serde_json::from_str::<Value>(&text).unwrap()["runs"].clone();
        runs.as_array().unwrap().iter().filter(|run| run["complete"] == true).cloned().collect::<Vec<_>>()
    };
    let mut tool = Tool::start(scenarios(&["--runs", "1000"]));
    tool.wait_for_output("calls/s");
    tool.signal(Signal::SIGINT);
    assert_eq!(tool.wait_for_clean_exit(), Some(130), "{}", tool.output());
    assert!(tool.output().contains("1 seller and 1 buyer"), "{}", tool.output());
    let first = runs();
    assert!(!first.is_empty() && report.join("report.html").exists());

    let more = (first.len() + 1).to_string();
    let output = scenarios(&["--runs", &more, "--resume"]).output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(runs().len(), first.len() + 1);
    assert_eq!(runs()[..first.len()], first, "they were not made again");

    let output = scenarios(&["--runs", &more, "--resume", "--seed", "2"]).output().unwrap();
    assert!(text(&output.stderr).contains("they have --seed 1, not 2"), "{}", text(&output.stderr));
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn compare_needs_only_the_documented_fields() {
    let folder = tempfile::tempdir().unwrap();
    // Only the documented fields.
    let report = |name: &str, mean_ms: f64| {
        let function =
            json!({"count": 9, "errors": 0, "mean_ms": mean_ms, "p50_ms": 1, "p99_ms": 1, "max_ms": 1});
        let run = |run| json!({"scenario": 1, "clients": 1, "run": run, "throughput": 100, "functions": {"add_item": function}});
        let path = folder.path().join(name);
        std::fs::write(&path, json!({"runs": [run(1), run(2)]}).to_string()).unwrap();
        path
    };
    let compare = |first: &Path, second: &Path| {
        bench(&["compare", first.to_str().unwrap(), second.to_str().unwrap()]).as_array().unwrap().clone()
    };
    let rows = compare(&report("before.json", 4.0), &report("after.json", 2.0));
    let row = |function: Value| rows.iter().find(|row| row["function"] == function).unwrap();
    let (calls, add_item) = (row(Value::Null), row("add_item".into()));
    assert_eq!((&calls["verdict"], &calls["pairs"]), (&"no_difference_shown".into(), &2.into()));
    assert_eq!(add_item["verdict"], "better");
    assert!((add_item["ratio"].as_f64().unwrap() - 0.5).abs() < 1e-9, "{add_item}");
}

#[test]
#[ignore = "slow"]
fn load_is_interleaved_and_compared_with_another_build() {
    let folder = tempfile::tempdir().unwrap();
    let files = ["other.json", "own.json"].map(|name| folder.path().join(name));
    let mut command = Command::new(PROGRAM);
    command.args([
        "bench",
        "load",
        "--target",
        "product",
        "--op",
        "listing",
        "--value-bytes",
        "128",
        "--clients",
        "2",
    ]);
    command.args(["--rate", "50", "--warmup", "0", "--seconds", "1", "--runs", "2", "--against", PROGRAM]);
    let output = command.arg("--against-json").arg(&files[0]).arg("--json").arg(&files[1]).output().unwrap();
    let stdout = text(&output.stdout);
    assert!(
        output.status.success() && stdout.contains("95 % interval"),
        "{stdout}\n{}",
        text(&output.stderr)
    );
    let again = text(&Command::new(PROGRAM).args(["bench", "compare"]).args(&files).output().unwrap().stdout);
    let rows: Vec<_> = again.lines().filter(|line| line.contains("product listing, 50 /s")).collect();
    assert!(rows.len() >= 3 && rows.iter().all(|row| stdout.contains(row)), "{stdout}\n{again}");
    assert!(!again.contains("were not interleaved"), "{again}");
}

#[test]
#[ignore = "slow"]
fn load_is_interleaved_with_another_size_and_log_under_background_writes() {
    let root = tempfile::tempdir().unwrap();
    let other = root.path().join("other.json");
    let load = ["--target", "product", "--op", "search", "--clients", "2", "--against-log", "files"];
    let sizes = ["--items", "30", "--against-items", "3", "--against-json", other.to_str().unwrap()];
    let [own, other] = stretched(|stretch| {
        let beside = ["--writes-beside", &(20 / stretch).to_string()];
        let own = open_loop(&[&load[..], &sizes, &beside].concat(), 50, 1, stretch)?;
        let reports = [own, kept_up(read(&other))?];
        reports.iter().any(|report| report["writes_beside"].as_u64() > Some(0)).then_some(reports)
    });
    assert!(own["twin"].is_string() && own["twin"] == other["twin"], "{own}\n{other}");
    assert!(own["log"].is_null() && other["log"] == "files", "{own}\n{other}");
    for (report, items) in [(own, 30), (other, 3)] {
        let [listed, ops, errors, writes] =
            ["items", "ops", "errors", "writes_beside"].map(|figure| report[figure].as_u64().unwrap());
        assert_eq!((listed, ops, errors), (items, 50, 0), "{report}");
        assert!(writes <= 20, "{report}");
    }
}

#[test]
fn at_a_fixed_rate_every_call_that_was_due_counts_and_logins_beside_count_apart() {
    let load = ["load", "--target", "customer", "--clients", "4", "--warmup", "0", "--seconds", "1"];
    until("a login beside the load is answered", || {
        let (is_success, report) =
            try_bench(&[&load[..], &["--rate", "100", "--logins-beside", "1"]].concat());
        let [ops, errors, logins] =
            ["ops", "errors", "logins_beside"].map(|figure| report[figure].as_u64().unwrap());
        let kinds = report["error_kinds"].as_object().unwrap().iter();
        let of_logins = kinds.filter(|(kind, _)| kind.starts_with("background login: "));
        let failed_logins: u64 = of_logins.map(|(_, count)| count.as_u64().unwrap()).sum();
        assert_eq!(ops + errors - failed_logins, 100, "{report}");
        assert!(report["writes_beside"].is_null(), "{report}");
        assert_eq!(is_success, ops > 0, "{report}");
        is_success && logins > 0
    });
}

#[test]
#[ignore = "slow"]
fn with_an_rtt_a_write_takes_a_round_trip_in_both_builds() {
    let folder = tempfile::tempdir().unwrap();
    let other = folder.path().join("other.json");
    let load = ["load", "--target", "product", "--clients", "2", "--rate", "10", "--rtt", "30"];
    let against = ["--against", PROGRAM, "--against-json", other.to_str().unwrap()];
    let own = bench(&[&load[..], &["--warmup", "0", "--seconds", "1"], &against].concat());
    for report in [own, read(&other)] {
        assert!(report["rtt_ms"] == 30.0 && report["p50_us"].as_u64() >= Some(30_000), "{report}");
    }
}

#[test]
#[ignore = "slow"]
fn with_an_rtt_writes_resume_after_the_sequencer_or_the_leader_freezes() {
    let freeze = ["failover", "--fault", "freeze", "--rtt", "10", "--kills", "2", "--target"];
    let customer = bench(&[&freeze[..], &["customer"]].concat());
    let product = bench(&[&freeze[..], &["product", "--against", PROGRAM]].concat());
    for report in [&customer, &product, &product["against"]] {
        assert!(report["fault"] == "freeze" && report["rtt_ms"] == 10.0, "{report}");
        assert_eq!(report["kills"].as_array().unwrap().len(), 2);
        assert!(report["median_us"].as_u64() >= Some(10_000), "{report}");
    }
}

#[test]
#[ignore = "slow"]
fn with_an_rtt_a_scenario_pays_round_trips_in_both_databases() {
    let folder = tempfile::tempdir().unwrap();
    let scenario = ["scenarios", "--scenarios", "1", "--clients", "1", "--runs", "1", "--calls", "40"];
    let report =
        bench(&[&scenario[..], &["--rtt", "20", "--report", folder.path().to_str().unwrap()]].concat());
    assert_eq!(report["about"]["rtt_ms"], 20.0);
    for function in ["clear_cart", "change_price"] {
        assert!(report["runs"][0]["functions"][function]["p50_ms"].as_f64() >= Some(20.0), "{report}");
    }
}
