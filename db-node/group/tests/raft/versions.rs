//! Members with different state-machine versions.

use agora_group::MachineKind;

use super::group::{Group, eventually, write};
use crate::support::{Counters, add};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_version_is_rejected_until_its_peers_upgrade_and_then_catches_up() {
    let mut group = Group::start(3).await;
    write(&[group.handle(0)], add("a", 1)).await;
    let early = (group.leader().await + 1) % 3;
    group.value(early, "a").await;
    let others = [(early + 1) % 3, (early + 2) % 3];
    group.stop(early).await;
    group.kind = MachineKind::of::<Counters<2>>();
    group.restart(early).await;
    let is_refused = async || {
        let why = group.handle(early).status().not_ready_because;
        why.filter(|why| why.contains("all nodes of a database must run the same version"))
    };
    eventually("a refusal", is_refused).await;

    let counted = write(&[group.handle(others[0])], add("a", 10)).await.value;
    for other in others {
        assert_eq!(group.value(other, "a").await, counted);
    }
    for other in others {
        group.stop(other).await;
    }
    for other in others {
        group.restart(other).await;
    }
    for member in 0..3 {
        assert_eq!(group.value(member, "a").await, counted, "member {member}, {early} was early");
    }
    assert!(write(&[group.handle(early)], add("a", 1)).await.value >= counted + 2, "the new version applies");
}
