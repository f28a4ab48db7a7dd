//! A member that the quorum needs is far behind, on a slow or unreliable link.

use agora_broadcast::Bounds;
use futures::future::join_all;

use super::group::Group;
use crate::support::{TIMEOUT, add};

const BEHIND: usize = 1;

fn short_log() -> Bounds {
    Bounds { keep_log_bytes: 4096, ..Bounds::default() }
}

/// Leaves only member 0 running, with `keys` keys of this size that `BEHIND` lacks. Also returns the last
/// key.
async fn one_behind(bounds: Bounds, keys: usize, bytes: usize) -> (Group, String) {
    let mut group = Group::start_relayed(3, bounds).await;
    group.stop(BEHIND).await;
    let mut names: Vec<String> = (0..keys).map(|number| format!("{number:0bytes$}")).collect();
    join_all(names.iter().map(|name| group.add(0, name, 1))).await;
    if group.bounds == short_log() {
        group.until(0, "purged", |status| status.first > 1).await;
    }
    group.stop(2).await;
    (group, names.pop().unwrap())
}

/// Returns the bytes transferred.
async fn completes_the_quorum(mut group: Group, key: &str) -> usize {
    let before = group.network.carried();
    group.restart(BEHIND).await;
    group.until(BEHIND, "caught up", |status| status.applied >= group.handle(0).status().applied).await;
    assert_eq!(group.add(0, "a", 1).await, 1);
    assert_eq!(group.value(BEHIND, key).await, 1);
    group.network.carried() - before
}

async fn catches_up_at_one_megabit(bounds: Bounds) {
    let (group, key) = one_behind(bounds, 3600, 300).await;
    group.network.throttle(BEHIND, 1_000_000).await;
    completes_the_quorum(group, &key).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_member_on_a_slow_link_catches_up_from_the_log() {
    catches_up_at_one_megabit(Bounds::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_member_on_a_slow_link_catches_up_from_a_snapshot() {
    catches_up_at_one_megabit(short_log()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_resumes_over_connections_that_carry_a_quarter_of_it() {
    let (group, key) = one_behind(short_log(), 1000, 8000).await;
    group.network.break_after(2_000_000).await;
    let carried = completes_the_quorum(group, &key).await;
    assert!((8_000_000..12_000_000).contains(&carried), "{carried} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_without_a_member_behind_a_black_hole_and_it_returns() {
    let (group, key) = (Group::start_relayed(3, Bounds::default()).await, "x".repeat(2000));
    for member in 0..3 {
        group.add(member, "a", 1).await;
    }
    group.network.set_mtu(BEHIND, Some(1400)).await;
    let trapped = group.handle(BEHIND);
    let writes = async {
        for count in 1..=30 {
            let _never_arrives = trapped.execute(add(&"y".repeat(2000), 1));
            assert_eq!(group.add(0, &key, 1).await, count);
        }
        group.until(BEHIND, "out of service", |status| status.not_ready_because.is_some()).await;
    };
    tokio::time::timeout(TIMEOUT, writes).await.unwrap();
    group.network.set_mtu(BEHIND, None).await;
    assert_eq!(group.value(BEHIND, &key).await, 30);
}
