//! Decides which peers this node links to, and at which addresses.
//!
//! Only the replicated membership defines the members, since cluster files may differ between nodes. A node
//! that is not a voter yet also links to everyone in its file, to bootstrap or join.
//!
//! An address in the file overrides the one in the membership, so each process may have its own route to a
//! peer. Member ids are never reused, so a stale file cannot point to the wrong node.

use std::collections::BTreeMap;
use std::sync::Arc;

use agora_group_replica::membership::Peers;
use agora_net::HostPort;
use openraft::async_runtime::WatchReceiver;

use crate::types::{Membership, NodeId};
use crate::view::View;

/// Keeps the links in line with the membership, until openraft stops.
pub(crate) async fn follow(view: View, file: Peers) {
    let mut server = view.raft.server_metrics();
    let mut known = None;
    loop {
        let membership = Arc::clone(&server.borrow_and_update().membership_config);
        if known != Some(*membership.log_id()) {
            view.links.keep(&wanted(membership.membership(), view.me, &file));
            known = Some(*membership.log_id());
        }
        if server.changed().await.is_err() {
            return;
        }
    }
}

fn wanted(membership: &Membership, me: NodeId, file: &Peers) -> BTreeMap<usize, HostPort> {
    let votes = membership.voter_ids().any(|voter| voter == me);
    let by_file = file.iter().filter(|_| !votes).map(|(id, (_, address))| (*id, address.clone()));
    let by_membership = membership.nodes().filter_map(|(node, info)| {
        let id = node.member();
        let address = file.get(&id).map(|(_, address)| address.clone()).or_else(|| info.address.parse().ok());
        Some((id, address?))
    });
    by_file.chain(by_membership).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::types::Member;

    fn node(id: u64) -> NodeId {
        NodeId::from(id << 48 | 7)
    }

    fn at(port: u16) -> HostPort {
        HostPort::from(([10, 0, 0, 1], port))
    }

    fn file(ids: &[(usize, u16)]) -> Peers {
        ids.iter().map(|(id, port)| (*id, (format!("product-{id}"), at(*port)))).collect()
    }

    /// All are voters, on port 100 plus their id.
    fn membership(ids: &[u64]) -> Membership {
        let info =
            |id: u64| Member { name: format!("product-{id}"), address: format!("10.0.0.1:{}", id + 100) };
        let nodes: BTreeMap<_, _> = ids.iter().map(|id| (node(*id), info(*id))).collect();
        Membership::new(vec![nodes.keys().copied().collect::<BTreeSet<_>>()], nodes).unwrap()
    }

    #[test]
    fn a_node_without_a_membership_uses_the_file() {
        let none = Membership::default();
        assert_eq!(
            wanted(&none, node(0), &file(&[(0, 1), (1, 2)])),
            BTreeMap::from([(0, at(1)), (1, at(2))])
        );
    }

    #[test]
    fn a_voter_links_to_the_membership_despite_a_stale_file() {
        let old_file = file(&[(0, 1), (1, 2), (2, 3)]);
        let there = wanted(&membership(&[0, 2, 5]), node(0), &old_file);
        assert_eq!(there, BTreeMap::from([(0, at(1)), (2, at(3)), (5, at(105))]));
    }

    #[test]
    fn a_non_voter_links_to_both_file_and_membership() {
        let there = wanted(&membership(&[0, 5]), node(1), &file(&[(0, 1), (1, 2), (2, 3)]));
        assert_eq!(there.keys().copied().collect::<Vec<_>>(), [0, 1, 2, 5]);
    }

    #[test]
    fn an_invalid_address_is_skipped() {
        let nodes = BTreeMap::from([(node(3), Member { name: "x".into(), address: "nowhere".into() })]);
        let nowhere = Membership::new(vec![nodes.keys().copied().collect::<BTreeSet<_>>()], nodes).unwrap();
        assert_eq!(wanted(&nowhere, node(3), &file(&[])), BTreeMap::new());
    }
}
