//! A follower that the quorum needs is a megabyte behind, on a link of 1 Mbit/s.

use futures::future::join_all;

use super::group::{Group, add_one};

enum Source {
    Log,
    Snapshot,
}

async fn catches_up_from(source: Source) {
    let (mut group, network) = Group::start_relayed(3).await;
    let leader = group.leader().await;
    let (slow, other, handles) = ((leader + 1) % 3, (leader + 2) % 3, [group.handle(leader)]);
    group.kill(slow).await;
    let names: Vec<String> = (0..3600).map(|number| format!("{number:0300}")).collect();
    join_all(names.iter().map(|name| add_one(&handles, name))).await;
    if let Source::Snapshot = source {
        group.running[leader].as_ref().unwrap().running.compact().await.unwrap();
    }
    network.throttle(slow, 1_000_000).await;
    group.kill(other).await;
    group.restart(slow).await;
    add_one(&handles, "a").await;
    assert!(group.value(slow, &names[3599]).await >= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_on_a_slow_link_catches_up_from_the_log_and_completes_the_quorum() {
    catches_up_from(Source::Log).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_on_a_slow_link_catches_up_from_a_snapshot_and_completes_the_quorum() {
    catches_up_from(Source::Snapshot).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_resumes_over_connections_that_carry_a_quarter_of_it() {
    let (mut group, network) = Group::start_relayed(3).await;
    let leader = group.leader().await;
    let (behind, other, handles) = ((leader + 1) % 3, (leader + 2) % 3, [group.handle(leader)]);
    group.kill(behind).await;
    let names: Vec<String> = (0..1000).map(|number| format!("{number:08000}")).collect();
    join_all(names.iter().map(|name| add_one(&handles, name))).await;
    group.running[leader].as_ref().unwrap().running.compact().await.unwrap();
    group.kill(other).await;
    network.break_after(2_000_000).await;
    group.restart(behind).await;
    add_one(&handles, "a").await;
    assert!(group.value(behind, &names[999]).await >= 1);
}
