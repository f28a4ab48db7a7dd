//! `status` and `health` find gray failures, and explain elections.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use agora_clients::{BuyerClient, SellerClient};
use agora_launcher::StartOptions;
use agora_workload::network::{Cut, Direction, Flow, Gray};
use agora_workload::{Callers, Proxies};

use crate::common::*;
use crate::market::{card, lamp, sign_up};
use crate::small_disk::SmallDisk;

/// Waits for a status that passes the check, with its columns and wrapped lines joined by single spaces.
fn until_status(home: &Path, what: &str, check: impl Fn(&str) -> bool) {
    until(what, || {
        let status = run_in(home, "status --config small.toml").1;
        println!("{status}");
        check(&status.split_whitespace().collect::<Vec<_>>().join(" "))
    });
}

const DISK_CALLS: &str = "fsync,fdatasync,getdents64";
/// A process that hangs in these runs, but hears nothing.
const NETWORK_CALLS: &str = "?epoll_wait,epoll_pwait";

/// Makes these system calls of a process hang, until the result is dropped. `None` if strace is missing or may not attach.
fn stall(calls: &str, pid: &str, home: &Path) -> Option<Background> {
    let (mut strace, log) = (Command::new("strace"), home.join(format!("strace-{pid}")));
    strace.args([
        "-f",
        "-e",
        &format!("trace={calls}"),
        "-e",
        &format!("inject={calls}:delay_enter=600s"),
        "-p",
        pid,
    ]);
    let mut strace = Background(strace.stderr(File::create(&log).unwrap()).spawn().ok()?);
    let is_attached = || fs::read_to_string(&log).unwrap().contains(" attached");
    until("strace attaches or exits", || is_attached() || strace.0.try_wait().unwrap().is_some());
    is_attached().then_some(strace)
}

#[test]
#[ignore = "slow"]
fn an_idle_group_that_cannot_commit_is_unavailable() {
    let home = tempfile::tempdir().unwrap();
    let (home, data) = (home.path(), &home.path().join("data"));
    let _launcher = Launcher::up(&write(&small_cluster_of(3, 3, data), home));
    for (role, source) in [("customer", "--data data"), ("product", "--config small.toml")] {
        until("healthy", || run_in(home, "health").0 == 0);
        let nodes = processes(data).into_iter().filter(|node| node["role"] == role);
        let stalled: Option<Vec<_>> =
            nodes.map(|node| stall(DISK_CALLS, &node["pid"].to_string(), home)).collect();
        if stalled.is_none() {
            return crate::skip::skip("it needs strace, and permission to attach");
        }
        until_status(home, "stalled", |status| status.contains(&format!("{role} database: commits nothing")));
        let (code, health) = run_in(home, &format!("health {source}"));
        assert!(code == 2 && health.contains(&format!("{role} database: ")), "{health}");
    }
    until("healthy again", || run_in(home, "health").0 == 0);
    for role in ["customer", "product"] {
        until_replicas_agree(role, 3, data);
    }
}

#[test]
#[ignore = "slow"]
fn nodes_that_run_but_are_late_are_called_slow_and_no_restart_is_advised() {
    let home = tempfile::tempdir().unwrap();
    let (home, data) = (home.path(), &home.path().join("data"));
    let (config, events) = (write(&small_cluster_of(1, 3, data), home), home.join("events"));
    let _launcher = Launcher::start_with(
        Command::new(PROGRAM).stderr(File::create(&events).unwrap()),
        &["--config", config.to_str().unwrap()],
    );
    let stall = |name| stall(NETWORK_CALLS, &status_of(name, data)["pid"].to_string(), home);
    let Some(stalled) = stall("product-2").zip(stall("product-3")) else {
        return crate::skip::skip("it needs strace, and permission to attach");
    };
    until_file_has(&events, "product database: its nodes run, but are slow");
    let health = until_health(home, "--data data", 2, &["running, but slow: product-2, product-3"]);
    let status = run_in(home, "status").1;
    assert!(status.lines().any(|line| line.split_whitespace().take(2).eq(["product-2", "slow"])), "{status}");
    let direct = run_in(home, "health --config small.toml").1;
    drop(stalled);
    until_health(home, "--data data", 0, &[]);
    for said in [health, status, direct, fs::read_to_string(events).unwrap()] {
        assert!(!said.contains("restart"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_broken_link_is_reported_as_degraded() {
    let home = tempfile::tempdir().unwrap();
    let (home, file) = (home.path(), small_cluster_of(3, 3, &home.path().join("data")));
    write(&file, home);
    let Proxies { network, views, .. } = Proxies::start(&file, Callers::Groups).await.unwrap();
    let options = StartOptions { views, program: Some(PROGRAM.into()), ..StartOptions::new(file) };
    let cluster = options.start().await.unwrap();
    let health_is =
        |code| until(&format!("health {code}"), || run_in(home, "health --config small.toml").0 == code);
    for role in ["customer", "product"] {
        let [spared, peer, victim] = [1, 2, 3].map(|number| format!("{role}-{number}"));
        let is_noticed = |status: &str| {
            [format!("cut off from {victim}, both ways: "), format!("can't reach {victim}: ")]
                .iter()
                .any(|it| status.contains(it))
                && !status.contains(&format!("{victim} up "))
                && status.contains("DEGRADED")
        };
        network.inflict(Cut { peer: Some(peer), ..Cut::of(&victim, Direction::Both, Flow::Stalled) });
        until_status(home, "a partial partition", |it| {
            is_noticed(it) && it.contains(&format!("{spared} up "))
        });
        health_is(1);
        network.heal_all();
        health_is(0);

        let black_hole = network.degrade(&victim, Gray::BlackHole, 0);
        until_status(home, "a black hole", is_noticed);
        health_is(1);
        drop(black_hole);
        health_is(0);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_partition_is_named_once_and_blames_no_disk() {
    let home = tempfile::tempdir().unwrap();
    let (home, file) = (home.path(), small_cluster_of(1, 5, &home.path().join("data")));
    write(&file, home);
    let Proxies { network, views, .. } = Proxies::start(&file, Callers::Groups).await.unwrap();
    let options = StartOptions { views, program: Some(PROGRAM.into()), ..StartOptions::new(file) };
    let cluster = options.start().await.unwrap();
    let nodes =
        cluster.status_of_groups().await.processes.into_iter().filter(|it| it.name.starts_with("product"));
    let mut nodes = Vec::from_iter(nodes.map(|it| (it.raft_role.as_deref() != Some("leader"), it.name)));
    nodes.sort();
    for ((_, name), (_, peer)) in
        nodes[..2].iter().flat_map(|it| nodes[2..].iter().map(move |peer| (it, peer)))
    {
        network.inflict(Cut { peer: Some(peer.clone()), ..Cut::of(name, Direction::Both, Flow::Stalled) });
    }
    // Longer than a node takes to call itself stuck.
    tokio::time::sleep(std::time::Duration::from_secs(15)).await;
    until_status(home, "one partition", |status| {
        assert!(!status.contains("check its disk"));
        status.matches(": cut off from ").count() == 1 && !status.contains(": can't reach product")
    });
    cluster.stop().await;
}

#[test]
fn a_node_that_exits_on_a_full_or_read_only_disk_is_said_to() {
    let home = tempfile::tempdir().unwrap();
    let (home, file) = (home.path(), small_cluster_of(1, 1, &home.path().join("data")));
    let directory = file.data_of("product-1");
    let Some(disk) = SmallDisk::mount(&directory) else {
        return crate::skip::skip("mounting a tmpfs needs root");
    };
    let _launcher = Launcher::up(&write(&file, home));
    done(&["kill", "product-1"], &file.data);
    disk.fill(0);
    until_health(home, "--config small.toml", 2, &["product-1: its disk is full"]);
    assert!(Command::new("mount").args(["-o", "remount,ro"]).arg(&directory).status().unwrap().success());
    run_in(home, "restart product-1");
    until_health(home, "--data data", 2, &["product-1: its disk is read-only"]);
    assert!(status_of("product-1", &file.data)["not_ready_because"].as_str().unwrap().contains("Read-only"));
}

#[test]
fn status_says_why_a_term_began() {
    let home = tempfile::tempdir().unwrap();
    let (home, data) = (home.path(), &home.path().join("data"));
    let _launcher = Launcher::up(&write(&small_cluster_of(1, 3, data), home));
    for (verb, reason) in [
        ("kill", "because the connection to {} broke"),
        ("stop", "because {} transferred its leadership"),
        ("pause", "because {} sent no heartbeats"),
    ] {
        until("healthy", || run_in(home, "health").0 == 0);
        let printed = done(&[verb, "product-leader"], data);
        let (leader, _) = printed.split_once(':').unwrap();
        until_status(home, reason, |status| status.contains(&reason.replace("{}", leader)));
        restart(leader, data);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filling_product_disk_is_a_warning_and_then_stops_only_the_sellers() {
    let home = tempfile::tempdir().unwrap();
    let (home, data) = (home.path(), &home.path().join("data"));
    let mut file = small_cluster_of(1, 1, data);
    file.financial.approval_rate = 1.0;
    let directory = file.data_of("product-1");
    let Some(disk) = SmallDisk::mount(&directory) else {
        return crate::skip::skip("mounting a tmpfs needs root");
    };
    let _launcher = Launcher::up(&write(&file, home));
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
    let item = seller.register_item(&lamp("lamp", 9)).await.unwrap().item_id;
    let until_health = |code, text: &str| {
        until(text, || {
            let (exit, printed) = run_in(home, "health");
            exit == code && printed.contains(text)
        });
    };

    disk.nearly_fill(11 << 20);
    until_health(0, "warning: product-1: its disk has");
    disk.nearly_fill(5 << 20);
    until_health(1, "refusing new work");
    let change =
        reqwest::Client::new().patch(format!("{}/v1/items/{item}", file.url(&file.seller[0].address)));
    let change = change.bearer_auth(seller.token().unwrap()).header("Idempotency-Key", "k");
    let change = change.json(&serde_json::json!({"price": "1.00"}));
    let refused = change.try_clone().unwrap().send().await.unwrap();
    assert_eq!(refused.status(), 429);
    assert!(refused.text().await.unwrap().contains("disks are nearly full"));
    buyer.add_to_cart(item, 1).await.unwrap();
    buyer.purchase(&card()).await.unwrap();
    assert_eq!(run_in(home, "backup shop.bak").0, 0);

    fs::remove_file(disk.ballast()).unwrap();
    until("healthy", || run_in(home, "health").0 == 0);
    assert_eq!(change.send().await.unwrap().status(), 200);
}

#[test]
#[ignore = "slow"]
fn voters_that_were_only_deleted_from_the_file_are_missed() {
    let home = tempfile::tempdir().unwrap();
    let (home, mut file) = (home.path(), small_cluster_of(3, 3, &home.path().join("data")));
    agora_admin::addresses::set_ledger_members(&mut file, 3);
    Launcher::up(&write(&file, home)).crash();
    file.customer.pop();
    file.product.pop();
    agora_admin::addresses::set_ledger_members(&mut file, 2);
    let _launcher = Launcher::up(&write(&file, home));
    for source in ["--data data", "--config small.toml"] {
        until_health(home, source, 1, &["customer-3, financial-3, product-3: still a voter"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nodes_without_directories_are_backed_up_and_replaced() {
    let home = tempfile::tempdir().unwrap();
    let (home, file) = (home.path(), small_cluster_of(1, 3, &home.path().join("data")));
    let _launcher = Launcher::up(&write(&file, home));
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    seller.register_item(&lamp("lamp", 9)).await.unwrap();
    for name in ["product-1", "product-2", "product-3", "financial"] {
        until("deleted", || fs::remove_dir_all(file.data_of(name)).is_ok());
    }
    let wanted = ["back up now", "keep product-1, product-2, product-3 running", "keep financial running"];
    until_health(home, "--data data", 2, &wanted);
    assert!(
        refused(&["replace-node", "financial"], &file.data).contains("`agora backup` while it still runs")
    );
    assert_eq!(run_in(home, "backup shop.bak").0, 0);
    assert!(run_in(home, "restore shop.bak --check").1.contains("items: 1"));
    replace(&["product-1"], &file.data);
    seller.register_item(&lamp("another", 9)).await.unwrap();
}

#[test]
fn another_payment_service_counts_as_healthy() {
    let directory = tempfile::tempdir().unwrap();
    let file = crate::common::small_cluster_of(1, 1, &directory.path().join("data"));
    let bank = std::net::TcpListener::bind(file.financial.members[0].address.to_string()).unwrap();
    std::thread::spawn(move || {
        for mut caller in bank.incoming().flatten() {
            std::thread::spawn(move || {
                let mut request = [0; 4096];
                let length = std::io::Read::read(&mut caller, &mut request)?;
                let status =
                    if request[..length].starts_with(b"GET /healthz ") { "200 OK" } else { "404 Not Found" };
                let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
                std::io::Write::write_all(&mut caller, response.as_bytes())
            });
        }
    });
    let _shop =
        crate::common::serve(&file, directory.path(), |role, _| role != agora_runtime::Role::Financial);
    until_health(directory.path(), "--config small.toml", 0, &[]);
}
