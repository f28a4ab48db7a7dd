//! The client's member list: seeded from the cluster file, then updated from node status.
//!
//! Nodes report a versioned voter list, and the highest version wins. A known node keeps its address
//! and index. A removed node's index is reused.
//!
//! Customer nodes also report addresses with a move count, and the highest count wins. A moved node gets a new
//! [`Node`] at the same index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agora_identity::SHRUNK_MEMBERS_MIN;
use agora_identity::caller::{Answer, Verdict};
use agora_net::HostPort;
use agora_proto::database::{MovedMember, RaftMember};
use parking_lot::{Mutex, RwLock};

use crate::node::Node;

/// Nodes by index. A removed one stays until its index is reused.
pub(crate) type All = Arc<Vec<Arc<Node>>>;

pub(crate) struct Nodes {
    all: RwLock<All>,
    /// The version (`members_since`) of the current voter list.
    since: Mutex<u64>,
    /// By node name, the move count of its current address.
    moves: Mutex<BTreeMap<String, u32>>,
}

impl Nodes {
    pub(crate) fn new(nodes: Vec<Arc<Node>>, moves: BTreeMap<String, u32>) -> Self {
        Nodes { all: RwLock::new(Arc::new(nodes)), since: Mutex::new(0), moves: Mutex::new(moves) }
    }

    pub(crate) fn all(&self) -> All {
        Arc::clone(&self.all.read())
    }

    pub(crate) fn get(&self, index: usize) -> Option<Arc<Node>> {
        self.all.read().get(index).filter(|node| !node.is_removed()).cloned()
    }

    pub(crate) fn index_of(&self, name: &str) -> Option<usize> {
        self.all.read().iter().position(|node| node.name == name && !node.is_removed())
    }

    /// Why a call need not wait for a node: none is the shop's, and most never will be.
    pub(crate) fn foreign_because(&self) -> Option<String> {
        let (mut undecided, mut foreign) = (0, Vec::new());
        for node in self.all().iter().filter(|node| !node.is_removed()) {
            match node.verdict() {
                Verdict::Ours => return None,
                Verdict::Undecided(_) => undecided += 1,
                Verdict::Foreign(why) => foreign.push(format!("{}: {why}", node.name)),
            }
        }
        (foreign.len() > undecided).then(|| foreign.swap_remove(0))
    }

    /// Why some node that answers gets no calls.
    pub(crate) fn unused_because(&self) -> Option<String> {
        self.all().iter().filter(|node| *node.answer.lock() != Answer::Silent).find_map(|node| {
            match node.verdict() {
                Verdict::Ours => None,
                Verdict::Undecided(why) | Verdict::Foreign(why) => Some(format!("{}: {why}", node.name)),
            }
        })
    }

    /// Accepts the next voter list whatever its version.
    pub(crate) fn reset_version(&self) {
        *self.since.lock() = 0;
    }

    /// Adopts a newer voter list. Returns the nodes to connect to.
    pub(crate) fn learn(&self, since: u64, members: &[RaftMember]) -> Vec<Arc<Node>> {
        let mut known_since = self.since.lock();
        let voters = || members.iter().filter(|member| member.votes && !member.name.is_empty());
        if since <= *known_since || voters().next().is_none() {
            return Vec::new();
        }
        *known_since = since;
        let mut all: Vec<Arc<Node>> = self.all().to_vec();
        let mut new = Vec::new();
        for member in voters() {
            let known = all.iter().any(|node| node.name == member.name && !node.is_removed());
            if let (false, Ok(address)) = (known, member.address.parse::<HostPort>()) {
                tracing::info!(node = member.name, %address, "a node was added to the group");
                new.push(Arc::new(Node::new(member.name.clone(), address)));
            }
        }
        // A small group has removed nobody. It may be a stray, so the nodes outside it must still be heard.
        let may_have_shrunk = voters().count() >= SHRUNK_MEMBERS_MIN;
        for node in all.iter().filter(|node| voters().all(|member| member.name != node.name)) {
            if may_have_shrunk && !node.is_removed() {
                tracing::info!(node = node.name, "a node was removed from the group");
                node.mark_removed();
            }
        }
        for node in &new {
            match all.iter_mut().find(|other| other.is_removed()) {
                Some(free) => *free = Arc::clone(node),
                None => all.push(Arc::clone(node)),
            }
        }
        *self.all.write() = Arc::new(all);
        new
    }

    /// Adopts newer addresses. Returns the nodes to connect to.
    pub(crate) fn follow(&self, moved: &[MovedMember]) -> Vec<Arc<Node>> {
        let mut known_moves = self.moves.lock();
        let mut all: Vec<Arc<Node>> = self.all().to_vec();
        let mut new = Vec::new();
        for MovedMember { name, address, moves } in moved {
            let present = all.iter_mut().find(|node| node.name == *name && !node.is_removed());
            let (Some(node), Ok(address)) = (present, address.parse::<HostPort>()) else { continue };
            // Only known nodes get an entry, which bounds the map.
            if *moves <= known_moves.get(name).copied().unwrap_or_default() {
                continue;
            }
            known_moves.insert(name.clone(), *moves);
            if node.address == address {
                continue;
            }
            tracing::info!(node = name, from = %node.address, to = %address, "a node has moved");
            node.mark_removed();
            *node = Arc::new(Node::new(name.clone(), address));
            new.push(Arc::clone(node));
        }
        if !new.is_empty() {
            *self.all.write() = Arc::new(all);
        }
        new
    }
}

/// The group that a client follows. Each bootstrap creates a new group id.
#[derive(Default)]
pub(crate) struct FollowedGroup {
    /// 0 until a node reports one.
    id: u64,
    /// Nodes whose last report had another group id.
    foreign: BTreeSet<usize>,
}

impl FollowedGroup {
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Whether a report with this group id counts. Switches to a newly bootstrapped group once a majority has
    /// left the old one.
    pub(crate) fn accept(&mut self, id: u64, polled: usize, nodes: &Nodes) -> bool {
        if [0, self.id].contains(&id) {
            self.foreign.remove(&polled);
            return true;
        }
        self.foreign.insert(polled);
        let present = nodes.all().iter().filter(|node| !node.is_removed() && node.is_ours()).count();
        let should_switch = self.id == 0 || 2 * self.foreign.len() > present;
        if should_switch {
            *self = FollowedGroup { id, ..FollowedGroup::default() };
            nodes.reset_version();
        }
        should_switch
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn nodes(count: u16) -> Nodes {
        let node = |n| Node::new(format!("product-{n}"), HostPort::from(([127, 0, 0, 1], 7200 + n)));
        Nodes::new((1..=count).map(|n| Arc::new(node(n))).collect(), BTreeMap::new())
    }

    fn members(numbers: &[u16]) -> Vec<RaftMember> {
        let member = |n: &u16| RaftMember {
            seat: u64::from(*n),
            name: format!("product-{n}"),
            // Differs from the cluster file, whose addresses take precedence.
            address: format!("10.0.0.1:{}", 7200 + n),
            votes: true,
        };
        numbers.iter().map(member).collect()
    }

    fn present(nodes: &Nodes) -> Vec<(String, u8)> {
        let all = nodes.all();
        let present = all.iter().filter(|node| !node.is_removed());
        present.map(|node| (node.name.clone(), if node.address.is_loopback() { 127 } else { 10 })).collect()
    }

    #[test]
    fn a_membership_change_keeps_the_index_and_address_of_other_nodes() {
        let nodes = nodes(3);
        let new = nodes.learn(5, &members(&[1, 3, 6]));
        assert_eq!(new.iter().map(|node| node.name.as_str()).collect::<Vec<_>>(), ["product-6"]);
        assert_eq!(nodes.index_of("product-2"), None);
        assert_eq!((nodes.index_of("product-3"), nodes.index_of("product-6")), (Some(2), Some(1)));
        let expected = [("product-1", 127), ("product-6", 10), ("product-3", 127)];
        assert_eq!(present(&nodes), expected.map(|(name, ip)| (name.to_owned(), ip)));
    }

    #[test]
    fn indexes_are_reused() {
        let nodes = nodes(3);
        for n in 4..100 {
            assert_eq!(nodes.learn(n.into(), &members(&[1, 2, n])).len(), 1);
        }
        assert_eq!(nodes.all().len(), 3);
    }

    #[test]
    fn a_stale_or_empty_voter_list_is_ignored() {
        let nodes = nodes(3);
        nodes.learn(5, &members(&[1, 2, 3, 4]));
        for (since, reported) in
            [(5, members(&[1])), (4, members(&[1])), (0, members(&[1])), (9, members(&[]))]
        {
            assert!(nodes.learn(since, &reported).is_empty());
            assert_eq!(present(&nodes).len(), 4);
        }
    }

    #[test]
    fn a_lone_node_does_not_displace_the_others() {
        let nodes = nodes(3);
        nodes.learn(5, &members(&[1]));
        assert_eq!(present(&nodes).len(), 3);
    }

    #[test]
    fn learners_are_ignored() {
        let nodes = nodes(3);
        let mut reported = members(&[1, 2, 3, 4]);
        reported[3].votes = false;
        assert!(nodes.learn(5, &reported).is_empty());
        assert_eq!(nodes.learn(6, &members(&[1, 2, 3, 4])).len(), 1);
    }

    fn moved(name: &str, address: &str, moves: u32) -> MovedMember {
        MovedMember { name: name.into(), address: address.into(), moves }
    }

    #[test]
    fn a_moved_node_keeps_its_index() {
        let nodes = nodes(3);
        let old = nodes.get(1).unwrap();
        let new = nodes.follow(&[moved("product-2", "10.0.0.9:1", 1)]);
        assert_eq!(new.iter().map(|node| node.address.to_string()).collect::<Vec<_>>(), ["10.0.0.9:1"]);
        assert!(old.is_removed() && Arc::ptr_eq(&new[0], &nodes.get(1).unwrap()));
        assert_eq!((nodes.index_of("product-2"), nodes.all().len()), (Some(1), 3));
        assert_eq!(nodes.follow(&[moved("product-2", "10.0.0.9:2", 3)]).len(), 1);
        for old in [1, 2, 3] {
            assert!(nodes.follow(&[moved("product-2", "10.0.0.9:1", old)]).is_empty());
        }
        assert_eq!(nodes.get(1).unwrap().address.to_string(), "10.0.0.9:2");
    }

    #[test]
    fn stale_unknown_and_malformed_moves_are_ignored() {
        let Nodes { all, .. } = nodes(3);
        let nodes = Nodes::new(all.into_inner().to_vec(), BTreeMap::from([("product-2".to_owned(), 1)]));
        for reported in [
            moved("product-2", "10.0.0.9:1", 1),
            moved("product-9", "10.0.0.9:1", 1),
            moved("product-1", "nowhere", 1),
            moved("product-1", "10.0.0.9:1", 0),
        ] {
            assert!(nodes.follow(&[reported]).is_empty());
        }
        assert!(nodes.all().iter().all(|node| node.address.is_loopback()));
        assert_eq!(nodes.moves.lock().len(), 1, "unknown names are not recorded");
        // Its current address.
        assert!(nodes.follow(&[moved("product-2", "127.0.0.1:7202", 2)]).is_empty());
        assert!(!nodes.get(1).unwrap().is_removed());
    }
}
