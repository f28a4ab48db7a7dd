//! Starts, controls and stops small clusters of real processes.

use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::Duration;

use agora_admin::Condition;
use agora_clients::BuyerClient;
use agora_clients::model::NewAccount;
use agora_launcher::{Life, StartOptions};
use nix::sys::signal::Signal;

use crate::common::{
    Launcher, PROGRAM, TIMEOUT, alive, cluster, done, gone_within, ready, refused, replace, restart, run_in,
    small_cluster, small_cluster_of, small_cluster_with, status_of, text, until, until_frozen, until_refused,
    until_replicas_agree, until_some, write,
};
use crate::market::patient;
use crate::tool::Tool;

#[test]
#[ignore = "slow"]
fn a_cluster_obeys_commands_and_restarts_from_disk() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let config = write(&small_cluster(&data), directory.path());
    let mut launcher = Launcher::up(&config);
    assert_eq!(launcher.ready["ready"], true);
    assert_eq!(launcher.pids().len(), 5);
    sign_up(&launcher);
    // The launcher has this process's priority.
    for name in ["customer-1", "product-1", "financial"] {
        assert_eq!(niceness(&status_of(name, &data)["pid"].to_string()), niceness("self"), "{name}");
    }
    let environment =
        std::fs::read(format!("/proc/{}/environ", status_of("product-1", &data)["pid"])).unwrap();
    assert!(text(&environment).contains("MIMALLOC_PURGE_DELAY="));
    let printed = direct_status(&config, "up");
    assert_eq!(printed["replicas"]["product"]["verdict"], "agree", "{printed}");
    check_process_commands(&data);
    for keeps_secrets in ["customer-1", "product-1", "financial"] {
        let mode = std::fs::metadata(data.join(keeps_secrets)).unwrap().mode();
        assert_eq!(mode & 0o077, 0, "others may look into {keeps_secrets}");
    }
    assert!(refused(&["up", "--config", config.to_str().unwrap()], &data).contains("a cluster runs on"));
    let pids = launcher.pids();
    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));
    assert_eq!(alive(&pids), [] as [u32; 0]);
    assert!(refused(&["status"], &data).contains("no cluster runs on"));
    direct_status(&config, "silent");

    let mut again = Launcher::up(&config);
    log_in(&again);
    let pids = again.pids();
    assert!(done(&["stop"], &data).contains("stopped"));
    assert_eq!(alive(&pids), [] as [u32; 0]);
    assert_eq!(again.ended(), Some(0));
}

fn niceness(pid: &str) -> i32 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().parse().unwrap()
}

/// Fetches the status without the launcher, until all processes are in `state`.
fn direct_status(config: &Path, state: &str) -> serde_json::Value {
    let arguments = ["status", "--verify", "--json", "--config", config.to_str().unwrap()];
    let is_up = state == "up";
    until_some(state, || {
        let output = std::process::Command::new(PROGRAM).args(arguments).output().unwrap();
        println!("{output:?}");
        let printed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let processes = printed["processes"].as_array().unwrap();
        assert_eq!(processes.len(), 5);
        let condition = |process: &serde_json::Value| process["state"] == state && process["ready"] == is_up;
        (output.status.success() == is_up && processes.iter().all(condition)).then_some(printed)
    })
}

#[test]
fn a_database_node_is_replaced_by_one_with_an_empty_disk() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = small_cluster_with(3, &data);
    let config = write(&file, directory.path());
    let launcher = Launcher::up(&config);
    sign_up(&launcher);
    let before = ready("customer-2", &data);
    assert!(replace(&["customer-2"], &data).contains("customer-2: replaced and rejoined"));
    let after = ready("customer-2", &data);
    assert_ne!(before["disk"], after["disk"]);
    assert_eq!(after["seats"][1], after["disk"]);
    assert!(data.join("customer-2.replaced-1").is_dir());
    // The quorum now needs the replacement.
    done(&["kill", "customer-1"], &data);
    log_in(&launcher);
}

fn check_process_commands(data: &Path) {
    let before = ready("seller-1", data);
    assert_eq!((&before["state"], &before["up"]), (&"up".into(), &true.into()));
    assert!(done(&["kill", "seller-1"], data).contains("seller-1: killed"));
    let dead = status_of("seller-1", data);
    assert_eq!((&dead["state"], &dead["not_ready_because"]), (&"dead".into(), &"exited: SIGKILL".into()));
    assert!(refused(&["kill", "seller-1"], data).contains("seller-1 is not running"));
    until("a restart ends in time", || cluster(&["restart", "seller-1"], data).status.success());
    // The command waited for readiness. Another probe may time out, but is not refused.
    assert_ne!(status_of("seller-1", data)["not_ready_because"], "not listening yet");
    let back = ready("seller-1", data);
    assert_eq!(back["state"], "up");
    assert_ne!(back["pid"], before["pid"]);

    assert!(done(&["pause", "product-leader"], data).contains("product-1: paused"));
    assert_eq!(status_of("product-1", data)["state"], "paused");
    done(&["resume", "product-1"], data);
    assert_eq!(ready("product-1", data)["state"], "up");
    assert!(refused(&["resume", "product-1"], data).contains("product-1 is not paused"));
    assert!(refused(&["kill", "product-7"], data).contains("unknown process \"product-7\""));
    until_refused(&["replace-node", "seller-1"], data, "not a database node");
    until_refused(&["replace-node", "customer-1"], data, "can't be replaced now");
    until("the table shows the leader", || done(&["status"], data).contains("LEADER"));
    until_replicas_agree("customer", 1, data);
}

fn buyer(launcher: &Launcher) -> BuyerClient {
    let servers =
        launcher.ready["buyer"].as_array().unwrap().iter().map(|url| url.as_str().unwrap().to_owned());
    BuyerClient::new(servers.collect(), patient()).unwrap()
}

#[tokio::main(flavor = "current_thread")]
async fn sign_up(launcher: &Launcher) {
    buyer(launcher).create_account(&NewAccount::new("ada", "secret", "Ada")).await.unwrap();
}

#[tokio::main(flavor = "current_thread")]
async fn log_in(launcher: &Launcher) {
    buyer(launcher).login("ada", "secret").await.unwrap();
}

#[tokio::main(flavor = "current_thread")]
async fn try_to_log_in(launcher: &Launcher) {
    let buyer = buyer(launcher);
    // Whether it succeeds does not matter.
    drop(tokio::time::timeout(Duration::from_secs(1), buyer.login("ada", "secret")).await);
}

#[test]
#[ignore = "slow"]
fn a_node_that_exits_on_a_full_disk_is_restarted() {
    if !agora_sabotage::ARMED {
        return crate::skip::skip("filling a disk needs the feature `chaos/sabotage`");
    }
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let launcher = Launcher::up(&write(&small_cluster(&data), directory.path()));
    sign_up(&launcher);
    let full = data.join("sabotage/customer-1");
    std::fs::create_dir(data.join("sabotage")).unwrap();
    std::fs::write(&full, "full=yes").unwrap();
    until("it exits", || {
        try_to_log_in(&launcher);
        status_of("customer-1", &data)["state"] == "dead"
    });
    std::fs::remove_file(&full).unwrap();
    ready("customer-1", &data);
    log_in(&launcher);

    // `kill` cancels the pending restart, which was due in two seconds.
    std::fs::write(&full, "full=yes").unwrap();
    until("it exits again", || {
        try_to_log_in(&launcher);
        status_of("customer-1", &data)["state"] == "dead"
    });
    cluster(&["kill", "customer-1"], &data);
    std::fs::remove_file(&full).unwrap();
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(status_of("customer-1", &data)["state"], "dead");
    restart("customer-1", &data);
}

#[test]
fn killing_the_launcher_ends_even_frozen_children() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut launcher = Launcher::up(&write(&small_cluster(&data), directory.path()));
    let pids = launcher.pids();
    assert_eq!(alive(&pids).len(), 5);
    done(&["pause", "customer-1"], &data);
    // The command's own wait has a short timeout.
    until_frozen(status_of("customer-1", &data)["pid"].as_u64().unwrap() as u32);
    launcher.signal(Signal::SIGKILL);
    launcher.ended();
    assert!(gone_within(&pids, TIMEOUT), "still alive: {:?}", alive(&pids));
}

#[test]
fn ctrl_c_stops_even_frozen_children() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut launcher = Launcher::up(&write(&small_cluster(&data), directory.path()));
    let pids = launcher.pids();
    done(&["pause", "buyer-1"], &data);
    launcher.signal(Signal::SIGINT);
    assert_eq!(launcher.ended(), Some(0));
    assert_eq!(alive(&pids), [] as [u32; 0]);
}

#[test]
fn reordered_nodes_refuse_to_start() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut file = small_cluster_of(2, 2, &data);
    let mut launcher = Launcher::up(&write(&file, directory.path()));
    sign_up(&launcher);
    launcher.signal(Signal::SIGTERM);
    assert_eq!(launcher.ended(), Some(0));
    file.customer.swap(0, 1);
    file.product.swap(0, 1);
    let printed = refused(&["up", "--config", write(&file, directory.path()).to_str().unwrap()], &data);
    assert!(printed.contains("nodes must stay in their original order"), "{printed}");
    // The launcher may have stopped some nodes before they got that far.
    for node in ["customer-1", "customer-2", "product-1", "product-2"] {
        let (code, log) = run_in(directory.path(), &format!("serve {node} --config small.toml"));
        assert!(code != 0 && log.contains("nodes must stay in their original order"), "{node}: {log}");
    }
    file.customer.swap(0, 1);
    file.product.swap(0, 1);
    log_in(&Launcher::up(&write(&file, directory.path())));
}

#[test]
fn a_taken_port_is_reported_before_anything_starts() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let file = small_cluster(&data);
    let holder = TcpListener::bind(file.seller[0].address.to_string()).unwrap();
    let config = write(&file, directory.path());
    let printed = refused(&["up", "--config", config.to_str().unwrap()], &data);
    let port = holder.local_addr().unwrap().port();
    assert!(printed.contains(&format!("port {port} is taken, and seller-1 needs it")), "{printed}");
    assert!(printed.contains("nothing was started"), "{printed}");
    assert!(!data.exists(), "something is left behind");
}

#[test]
fn the_standard_cluster_starts_on_the_ports_that_its_base_gives() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let data = data.to_str().unwrap();
    // Stay below the range that other tests reserve. The cluster doesn't use the base port, so binding it
    // locks the range against concurrent runs of this test. Ranges with foreign listeners are skipped.
    let free = |base: u16| {
        let claim = TcpListener::bind(("127.0.0.1", base)).ok()?;
        let file = agora_admin::addresses::standard(base, data.into()).unwrap();
        let is_free = file.processes().all(|(_, _, address)| TcpListener::bind(address.to_string()).is_ok());
        is_free.then_some((base, claim))
    };
    let (base, _claim) = (1_500..9_000).step_by(1_300).find_map(free).unwrap();
    let mut launcher = Launcher::start(&["--base-port", &base.to_string(), "--data", data]);
    assert_eq!(launcher.pids().len(), 19);
    let address = |offset: u16| format!("127.0.0.1:{}", base + offset);
    let url = |offset: u16| format!("http://{}", address(offset));
    let printed = &launcher.ready;
    assert_eq!(printed["customer_db"][0], address(101));
    assert_eq!(printed["product_db"][4], address(205));
    assert_eq!(printed["financial"], url(1000));
    assert_eq!(printed["seller"][0], url(1101));
    assert_eq!(printed["buyer"][3], url(1204));
    let pids = launcher.pids();
    launcher.signal(Signal::SIGINT);
    assert_eq!(launcher.ended(), Some(0));
    assert_eq!(alive(&pids), [] as [u32; 0]);
}

#[test]
fn a_base_port_out_of_range_is_a_usage_error() {
    let directory = tempfile::tempdir().unwrap();
    for port in ["0", "64332", "65535", "65536", "-1"] {
        let output = cluster(&["up", "--base-port", port], directory.path());
        assert_eq!(output.status.code(), Some(2), "{port}: {}", text(&output.stderr));
    }
}

#[test]
fn an_exit_during_startup_is_reported_with_the_log_tail() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    // A file in place of the node's directory.
    std::fs::create_dir_all(&data).unwrap();
    std::fs::write(data.join("product-1"), "in the way").unwrap();
    let config = write(&small_cluster(&data), directory.path());
    let printed = refused(&["up", "--config", config.to_str().unwrap()], &data);
    assert!(printed.contains("product-1 exited during startup (exit code"), "{printed}");
    assert!(printed.contains("product-1.log"), "{printed}");
    assert!(std::fs::metadata(data.join("logs/product-1.log")).unwrap().len() > 0);
}

#[test]
fn a_cluster_starts_without_a_corrupt_node_and_replaces_it() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let config = write(&small_cluster_with(3, &data), directory.path());
    let first = Launcher::up(&config);
    sign_up(&first);
    done(&["stop"], &data);
    std::fs::rename(data.join("customer-2"), directory.path().join("lost")).unwrap();
    std::fs::write(data.join("customer-2"), "in the way").unwrap();
    let launcher = Launcher::up(&config);
    assert_eq!(launcher.pids().len(), 6);
    log_in(&launcher);
    assert_eq!(status_of("customer-2", &data)["state"], "dead");
    replace(&["customer-2"], &data);
    ready("customer-2", &data);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_library_controls_processes_and_kills_them_on_drop() {
    let directory = tempfile::tempdir().unwrap();
    let mut options = StartOptions::new(small_cluster(directory.path()));
    options.program = Some(PROGRAM.into());
    options.ready_within = TIMEOUT;
    let cluster = options.start().await.unwrap();
    let pid = |name: &str| cluster.watch(name).unwrap().borrow().pid();
    let first = pid("customer-1").unwrap();
    assert_eq!(cluster.kill("customer-sequencer").await.unwrap(), "customer-1");
    assert!(matches!(*cluster.watch("customer-1").unwrap().borrow(), Life::Down { .. }));
    cluster.restart("customer-1").await.unwrap();
    cluster.wait_ready_of(&["customer-1"], TIMEOUT).await.unwrap();
    assert_ne!(pid("customer-1").unwrap(), first);
    cluster.terminate("buyer-1").await.unwrap();
    let status = cluster.status(agora_admin::Checksums::Skip).await;
    let conditions = status.processes.iter().filter(|process| process.condition == Condition::Dead);
    assert_eq!(conditions.map(|process| process.name.as_str()).collect::<Vec<_>>(), ["buyer-1"]);
    // Only the ledger's size is known without a probe, which may time out.
    let ledger = status.processes.iter().find(|process| process.name == "financial").unwrap();
    assert!(ledger.disk_bytes.is_some_and(|bytes| bytes > 0), "{ledger:?}");
    let pids: Vec<u32> = status.processes.iter().filter_map(|process| process.pid).collect();
    assert_eq!(alive(&pids).len(), 4);
    drop(cluster);
    let gone = tokio::task::spawn_blocking(move || gone_within(&pids, TIMEOUT)).await.unwrap();
    assert!(gone, "a dropped cluster lives on");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_does_not_abort_startup() {
    let directory = tempfile::tempdir().unwrap();
    let mut options = StartOptions::new(small_cluster_of(1, 3, directory.path()));
    options.program = Some(PROGRAM.into());
    let cluster = options.begin().await.unwrap();
    let nodes = ["product-1", "product-2", "product-3"];
    for node in nodes {
        cluster.pause(node).await.unwrap();
    }
    let restarts = async {
        for node in nodes {
            cluster.kill(node).await.unwrap();
            // Let `wait_serving` observe the exit.
            tokio::time::sleep(Duration::from_millis(50)).await;
            cluster.restart(node).await.unwrap();
        }
    };
    let (missing, ()) = tokio::join!(cluster.wait_serving(TIMEOUT, TIMEOUT), restarts);
    let missing = missing.unwrap();
    assert!(missing.iter().all(|why| why.to_string().starts_with("product-3")), "{missing:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alias_resumes_or_restarts_the_process_that_it_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let mut options = StartOptions::new(small_cluster_of(1, 3, directory.path()));
    options.program = Some(PROGRAM.into());
    options.ready_within = TIMEOUT;
    let cluster = options.start().await.unwrap();
    let another_leads = async |than: &str| {
        while !matches!(cluster.resolve("product-leader").await, Ok(leader) if leader != than) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let paused = cluster.pause("product-leader").await.unwrap();
    another_leads(&paused).await;
    assert_eq!(cluster.resume("product-leader").await.unwrap(), paused);
    let refused = cluster.resume("product-leader").await.unwrap_err().to_string();
    assert!(refused.contains("no process is paused"), "{refused}");

    let killed = cluster.kill("product-leader").await.unwrap();
    another_leads(&killed).await;
    assert_eq!(cluster.restart("product-leader").await.unwrap(), killed);
    // With all nodes up, the alias means the current leader. Retry if it changes between the two calls.
    for attempt in 1.. {
        cluster.wait_ready(TIMEOUT).await.unwrap();
        let leader = cluster.resolve("product-leader").await.unwrap();
        let restarted = cluster.restart("product-leader").await.unwrap();
        if restarted == leader {
            break;
        }
        assert!(attempt < 5, "{leader} led, and {restarted} was restarted");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_consoles_audit_works_in_a_program_that_is_not_the_clusters_executable() {
    let directory = tempfile::tempdir().unwrap();
    let mut options = StartOptions::new(small_cluster(directory.path()));
    (options.program, options.ready_within) = (Some(PROGRAM.into()), TIMEOUT);
    let cluster = options.start().await.unwrap();
    let finding = agora_console::Launcher::audit(&cluster).await.unwrap();
    assert_eq!((finding.passed, finding.detail.as_str()), (true, "0 purchases, 0 units sold"));
    std::fs::remove_file(cluster.config().data.join("cluster.toml")).unwrap();
    let error = agora_console::Launcher::audit(&cluster).await.unwrap_err().to_string();
    assert!(error.starts_with("can't read the cluster file"), "{error}");
    cluster.stop().await;
}

#[test]
fn the_consoles_audit_stops_when_its_launcher_is_gone() {
    let directory = tempfile::tempdir().unwrap();
    let never_started = write(&small_cluster(&directory.path().join("data")), directory.path());
    let mut audit = std::process::Command::new(PROGRAM);
    audit.arg0(agora_launcher::AUDIT_PROGRAM).env(agora_runtime::LIFELINE_VARIABLE, "1");
    audit.args(["audit", "--timeout", "1m", "--config"]).arg(never_started);
    // A tool's standard input is at its end, as an orphan's is.
    assert_eq!(Tool::start(audit).wait_for_clean_exit(), Some(130));
}
