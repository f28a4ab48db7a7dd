//! Faults of real customer nodes: kill -9 of any two, the next sequencer, an epoch's coordinator or all; a
//! pause; a full disk; a deleted data directory. No acknowledged write is lost, writes resume, and the
//! replicas converge.

use std::time::{Duration, Instant};

use agora_runtime::Role;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

use crate::nodes::accounts::Writers;
use crate::nodes::{Nodes, deadline, limits, seed};

const WRITERS: usize = 8;
/// The number of acknowledged writes that counts as progress.
const PROGRESS_WRITES: usize = 40;

/// Starts five customer nodes under load.
async fn five(change: impl FnOnce(&mut agora_runtime::ClusterConfig)) -> (Nodes, Writers) {
    let mut nodes = Nodes::with(5, 1, change);
    for name in nodes.customers() {
        nodes.start(Role::Customer, &name);
    }
    let writers = Writers::start(&nodes.customer(), WRITERS);
    writers.wait_for_progress(PROGRESS_WRITES).await;
    (nodes, writers)
}

async fn rejoin(nodes: &mut Nodes, names: &[&str]) {
    for name in names {
        nodes.start(Role::Customer, name);
    }
    nodes.until_all_in_roster(&nodes.customers()).await;
}

/// Checks progress, durability and convergence.
async fn check(nodes: &Nodes, writers: Writers) {
    writers.wait_for_progress(PROGRESS_WRITES).await;
    let acknowledged = writers.end_and_check().await;
    assert!(acknowledged >= 2 * PROGRESS_WRITES);
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_two_nodes_may_be_killed_at_once_and_then_all_five() {
    let mut random = StdRng::seed_from_u64(seed());
    let (mut nodes, writers) = five(|_| {}).await;
    let names = nodes.customers();
    let mut pairs: Vec<(usize, usize)> =
        (0..5).flat_map(|one| (one + 1..5).map(move |other| (one, other))).collect();
    pairs.shuffle(&mut random);
    for (one, other) in pairs.into_iter().take(3) {
        let pair = [names[one].as_str(), names[other].as_str()];
        println!("killing {pair:?}");
        nodes.kill_all(&pair);
        writers.wait_for_progress(PROGRESS_WRITES).await;
        rejoin(&mut nodes, &pair).await;
    }
    println!("killing all");
    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    nodes.kill_all(&all);
    rejoin(&mut nodes, &all).await;
    check(&nodes, writers).await;
}

/// Counts the log lines for epochs started and joined because this member was silent.
fn count_logged(nodes: &Nodes, silent: &str) -> [usize; 2] {
    let reason = format!("reason=\"{silent} stopped responding\"");
    let logs: String = nodes.customers().iter().map(|name| nodes.log(name)).collect();
    let lines: Vec<&str> = logs.lines().filter(|line| line.contains(&reason)).collect();
    let count_logged = |did: &str| lines.iter().filter(|line| line.contains(did)).count();
    [count_logged("began an epoch"), count_logged("joined an epoch")]
}

/// `agora-group`'s tests show that closed connections are enough for this, without any timeout.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_sequencer_is_excluded_and_the_reason_is_logged() {
    let (mut nodes, writers) = five(|_| {}).await;
    let (names, until) = (nodes.customers(), deadline());
    // An epoch change with another reason may drop the victim first.
    loop {
        let owner = nodes.group(&names[0]).await.next_owner;
        let other = names.iter().find(|name| **name != owner).unwrap();
        let before = count_logged(&nodes, &owner);
        nodes.kill(&owner);
        nodes.until_excluded(&owner, other).await;
        writers.wait_for_progress(PROGRESS_WRITES).await;
        rejoin(&mut nodes, &[&owner]).await;
        let after = count_logged(&nodes, &owner);
        if before[0] < after[0] && before[1] < after[1] {
            break;
        }
        assert!(Instant::now() < until, "no epoch names the silent sequencer as its reason");
    }
    check(&nodes, writers).await;
}

/// The last epoch that a node logged as preparing.
fn prepares(log: &str) -> Option<&str> {
    let line = log.lines().rev().find(|line| line.contains("preparing an epoch"))?;
    line.split("epoch=").nth(1)?.split(' ').next()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_is_killed_in_the_middle_of_an_epoch_change_is_replaced() {
    // Slow links make the epoch change long enough to interrupt.
    let (mut nodes, writers) = five(|file| file.links.delay_ms_max = 40).await;
    let mut hits = 0;
    // The second kill races with the epoch change, so some rounds miss it.
    for round in 0..20 {
        let names = nodes.customers();
        let before: Vec<usize> = names.iter().map(|name| nodes.log(name).len()).collect();
        // Killing a node outside the roster would start no epoch change.
        nodes.until_all_in_roster(&names).await;
        let first = names[round % 5].clone();
        nodes.kill(&first);
        let until = deadline();
        let (coordinator, epoch) = loop {
            let news =
                names.iter().zip(&before).filter(|(name, _)| **name != first).find_map(|(name, seen)| {
                    let log = nodes.log(name);
                    Some((name.clone(), prepares(log.get(*seen..)?)?.to_owned()))
                });
            if let Some(found) = news {
                break found;
            }
            assert!(Instant::now() < until, "no node prepares an epoch without {first}");
            tokio::time::sleep(Duration::from_millis(1)).await;
        };
        nodes.kill(&coordinator);
        writers.wait_for_progress(PROGRESS_WRITES).await;
        let is_in_it = |line: &str| {
            let entered = line.contains("joined an epoch") || line.contains("began an epoch");
            entered && line.contains(&format!("epoch={epoch} "))
        };
        let hit = !names.iter().any(|name| nodes.log(name).lines().any(is_in_it));
        println!(
            "killed {first}, then {coordinator} at epoch {epoch}: {}",
            if hit { "in the middle" } else { "too late" }
        );
        hits += usize::from(hit);
        rejoin(&mut nodes, &[&first, &coordinator]).await;
        if hits == 2 || hits > 0 && round >= 3 {
            break;
        }
    }
    assert!(hits > 0, "the middle was always missed");
    check(&nodes, writers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_node_is_excluded_and_readmitted() {
    let mut random = StdRng::seed_from_u64(seed());
    let (nodes, writers) = five(|_| {}).await;
    let names = nodes.customers();
    let paused = &names[random.random_range(0..5)];
    let other = names.iter().find(|name| *name != paused).unwrap();
    nodes.signal(paused, "-STOP");
    nodes.until_excluded(paused, other).await;
    writers.wait_for_progress(PROGRESS_WRITES).await;
    nodes.signal(paused, "-CONT");
    nodes.until_all_in_roster(&names).await;
    check(&nodes, writers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_directory_is_deleted_rejoins_as_a_voter() {
    let mut random = StdRng::seed_from_u64(seed());
    let (mut nodes, writers) = five(|_| {}).await;
    let mut names = nodes.customers();
    names.shuffle(&mut random);
    // In the end, the majority depends on both new disks.
    for name in &names[..2] {
        println!("deleting the data of {name}");
        nodes.delete_data(name);
        nodes.kill(name);
        writers.wait_for_progress(PROGRESS_WRITES).await;
        rejoin(&mut nodes, &[name]).await;
    }
    let others = [names[2].as_str(), names[3].as_str()];
    nodes.kill_all(&others);
    writers.wait_for_progress(PROGRESS_WRITES).await;
    rejoin(&mut nodes, &others).await;
    check(&nodes, writers).await;
}

/// A node with a full disk exits and names its directory, the group continues, and the node catches up once
/// it has space.
async fn runs_out_of_space(nodes: &mut Nodes, writers: Writers, name: &str, give_space: impl FnOnce()) {
    let data = nodes.file.data_of(name).display().to_string();
    let status = nodes.ended(name);
    assert_eq!(status.code(), Some(1), "{status:?}: {}", nodes.log(name));
    let log = nodes.log(name);
    let last = log.lines().rfind(|line| line.contains(" ERROR ")).unwrap_or_default();
    assert!(last.contains(&data), "the error names no directory: {log}");
    writers.wait_for_progress(PROGRESS_WRITES).await;
    give_space();
    rejoin(nodes, &[name]).await;
    check(nodes, writers).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_at_its_file_size_limit_exits_and_catches_up_later() {
    let (mut nodes, writers) = five(|_| {}).await;
    let name = nodes.customers()[2].clone();
    nodes.signal(&name, "-TERM");
    nodes.ended(&name);
    let limited = limits::with_file_size_limit(&nodes, Role::Customer, &name);
    nodes.start_by(limited, &name);
    runs_out_of_space(&mut nodes, writers, &name, || {}).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_full_disk_exits_and_catches_up_later() {
    let mut nodes = Nodes::new(5, 1);
    let name = nodes.customers()[3].clone();
    let data = nodes.file.data_of(&name);
    let Some(disk) = crate::small_disk::SmallDisk::mount(&data) else {
        return crate::skip::skip("mounting a tmpfs needs root");
    };
    for name in nodes.customers() {
        nodes.start(Role::Customer, &name);
    }
    let writers = Writers::start(&nodes.customer(), WRITERS);
    writers.wait_for_progress(PROGRESS_WRITES).await;
    disk.fill(100 << 10);
    let ballast = disk.ballast();
    runs_out_of_space(&mut nodes, writers, &name, || std::fs::remove_file(ballast).unwrap()).await;
    nodes.kill(&name);
}
