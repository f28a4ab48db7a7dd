//! Members with different state-machine versions.

use agora_group::MachineKind;

use super::group::Group;
use crate::support::Counters;

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_version_is_rejected_until_its_peers_upgrade_and_then_catches_up() {
    let mut group = Group::start(3).await;
    group.add(0, "a", 1).await;
    group.agree().await;
    group.stop(2).await;
    group.kind = MachineKind::of::<Counters<2>>();
    group.restart(2).await;
    let is_refused = |status: &agora_group::GroupStatus| {
        let why = status.not_ready_because.as_ref();
        why.is_some_and(|why| why.contains("all nodes of a database must run the same version"))
    };
    group.until(2, "refused", is_refused).await;

    group.add(0, "a", 10).await;
    let counted = group.value(0, "a").await;
    assert_eq!(group.value(1, "a").await, counted);
    for other in 0..2 {
        // The last one has no quorum, so it commits nothing more.
        group.stop(other).await;
    }
    for other in 0..2 {
        group.restart(other).await;
    }
    for member in 0..3 {
        assert_eq!(group.value(member, "a").await, counted, "member {member}");
    }
    assert_eq!(group.add(2, "a", 1).await, counted + 2, "the new version applies");
    group.agree().await;
}
