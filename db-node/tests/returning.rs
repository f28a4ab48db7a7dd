//! Real nodes that return to their group on an old copy of their directory, on a corrupt one, or with too little space.

use std::process::Command;
use std::time::{Duration, Instant};

use agora_proto::alarm::Kind;
use agora_runtime::Role;
use futures::future::join_all;

use crate::nodes::accounts::create_buyer;
use crate::nodes::items::register_item;
use crate::nodes::members::{Members, until};
use crate::nodes::{Nodes, deadline};
use crate::small_disk::SmallDisk;

async fn an_old_copy_is_shut_out_until_it_is_repaired(role: Role) {
    let (mut trio, [copied, witness, behind]) = (Members::new(role, 3), [0, 1, 2]);
    let data = trio.nodes.file.data_of(&trio.names[copied]);
    let copy = data.with_extension("copy");
    trio.start(&[0, 1, 2]);
    trio.until_ready(&[0, 1, 2]).await;
    trio.kill(&[copied, behind]);
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    trio.start(&[copied]);
    trio.write(1).await;
    trio.kill(&[copied, witness]);
    trio.nodes.delete_data(&trio.names[copied]);
    std::fs::rename(copy, data).unwrap();

    trio.start(&[copied, witness]);
    trio.until_unready(copied, "is an old copy").await;
    trio.until_unready(witness, "runs on an old copy").await;
    // These two would be a majority that lacks the write.
    trio.kill(&[witness]);
    trio.nodes.signal(&trio.names[copied], "-TERM");
    trio.nodes.ended(&trio.names[copied]);
    trio.start(&[copied, behind]);
    trio.until_unready(behind, "runs on an old copy").await;
    trio.until_unready(copied, "`agora health`").await;

    trio.start(&[witness]);
    trio.write(1).await;
    trio.until_ready(&[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_of_a_directory_completes_no_quorum_under_either_protocol() {
    join_all([Role::Customer, Role::Product].map(an_old_copy_is_shut_out_until_it_is_repaired)).await;
}

async fn warns_and_refuses_until_there_is_room(role: Role) {
    let mut trio = Members::new(role, 3);
    let data = trio.nodes.file.data_of(&trio.names[2]);
    let Some(disk) = SmallDisk::mount(&data) else {
        return crate::skip::skip("mounting a tmpfs needs root");
    };
    // Frequent scrubs purge the logs of the other two.
    trio.nodes.set_cluster_file(&trio.names[2], &trio.nodes.file);
    let file = trio.nodes.file.to_toml().unwrap() + "\n[history]\nscrub_interval_s = 1\n";
    std::fs::write(trio.nodes.config(), file).unwrap();
    trio.start(&[0, 1, 2]);
    for _ in 0..10 {
        trio.write(200).await;
    }
    trio.until_ready(&[0, 1, 2]).await;
    assert_eq!(trio.alarm(2, Kind::NoRoom).await, None);

    // An empty snapshot would fit in 12 MiB.
    disk.nearly_fill((12 << 20) + (128 << 10));
    until("it warns", async || trio.alarm(2, Kind::NoRoom).await.is_some()).await;
    trio.until_ready(&[2]).await;
    trio.kill(&[2]);
    // A start may free some space.
    disk.nearly_fill(9 << 20);
    trio.write(1).await;
    trio.write(1).await;
    // A plain status may be from before these writes. One with a checksum is current, and one of the two has applied them.
    let current = join_all(trio.names[..2].iter().map(|name| trio.nodes.status(name, true))).await;
    let missed = current.into_iter().map(|status| status.unwrap().applied).max().unwrap();
    for name in &trio.names[..2] {
        let status = async || trio.nodes.status(name, false).await.unwrap();
        until("the log is purged", async || status().await.first > missed).await;
    }
    trio.start(&[2]);
    for part in ["refuses the snapshot", "MiB are free", "needs about", "enlarge the disk"] {
        trio.until_unready(2, part).await;
    }

    std::fs::remove_file(disk.ballast()).unwrap();
    trio.until_ready(&[2]).await;
    until("the warning ends", async || trio.alarm(2, Kind::NoRoom).await.is_none()).await;
    trio.kill(&[2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_without_room_for_a_snapshot_warns_first_and_then_names_its_refusal() {
    join_all([Role::Customer, Role::Product].map(warns_and_refuses_until_there_is_room)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_automatic_repair_corruption_stops_a_start_and_is_remembered_although_it_is_gone() {
    let mut trio = Members::new(Role::Product, 3);
    std::fs::write(trio.nodes.config(), trio.nodes.file.to_toml().unwrap() + "[repair]\nautomatic = false\n")
        .unwrap();
    trio.start(&[0]);
    let (name, data) = (trio.names[0].clone(), trio.nodes.file.data_of(&trio.names[0]));
    until("it runs", async || trio.nodes.status(&name, false).await.is_some()).await;
    trio.kill(&[0]);
    let sound = std::fs::read(data.join("identity")).unwrap();
    std::fs::write(data.join("identity"), &sound[1..]).unwrap();
    trio.start(&[0]);
    assert_eq!(trio.nodes.ended(&name).code(), Some(1));
    std::fs::write(data.join("identity"), sound).unwrap();
    trio.start(&[0]);
    until("it runs", async || trio.nodes.status(&name, false).await.is_some()).await;
    assert!(trio.alarm(0, Kind::Damaged).await.unwrap().contains("its identity file"));
}

/// Otherwise a quorum with an old copy could overwrite the entries, before any position shows the fork.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_knows_by_itself_what_it_had_seen_committed() {
    let mut nodes = Nodes::new(3, 3);
    nodes.start_all();
    let (customer, product, until) = (nodes.customer(), nodes.product(), deadline());
    create_buyer(&customer, "first").await;
    register_item(&product, "first").await;
    for (role, names) in [
        (Role::Customer, ["customer-1", "customer-2", "customer-3"]),
        (Role::Product, ["product-1", "product-2", "product-3"]),
    ] {
        match role {
            Role::Customer => _ = create_buyer(&customer, "last").await,
            _ => _ = register_item(&product, "last").await,
        }
        let mut seen = Vec::new();
        for name in names {
            seen.push(nodes.status(name, false).await.map_or(0, |status| status.applied));
        }
        let (applied, name) = seen.into_iter().zip(names).max().unwrap();
        let noted = || agora_storage::position_of(&nodes.file.data_of(name))?.committed;
        while noted().is_none_or(|entry| entry.index < applied) {
            assert!(Instant::now() < until, "{name} notes no commit");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        nodes.kill_all(&names);
        nodes.start(role, name);
        while nodes.status(name, false).await.is_none_or(|status| status.applied < applied) {
            assert!(Instant::now() < until, "{name} has forgotten that {applied} is committed");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
