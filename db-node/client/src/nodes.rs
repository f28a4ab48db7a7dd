//! The nodes of a group: at first those of the cluster file, then those that the group itself names, as far as it tells.
//!
//! A product node tells with its status who has a seat in the group, and since when. What is newer counts. A node that is known
//! by its name stays where it is; one that is named no more is let go, and its place here, by which callers know it, is free
//! for one that is new.
//!
//! A customer node tells which nodes have moved, where to, and how often: what is told of more moves counts. At its new address
//! a node is another one here, in the same place.

use std::collections::BTreeMap;
use std::sync::Arc;

use agora_net::Address;
use agora_proto::database::{MovedMember, RaftMember};
use parking_lot::{Mutex, RwLock};

use crate::node::Node;

/// All nodes by their places. Those that were let go are among them until others take their places.
pub(crate) type All = Arc<Vec<Arc<Node>>>;

pub(crate) struct Nodes {
    all: RwLock<All>,
    /// Since when the group has the members that were learned last.
    since: Mutex<u64>,
    /// How often nodes had moved when they came to where they are, by their names.
    moves: Mutex<BTreeMap<String, u32>>,
}

impl Nodes {
    pub(crate) fn new(nodes: Vec<Arc<Node>>, moves: BTreeMap<String, u32>) -> Self {
        Nodes { all: RwLock::new(Arc::new(nodes)), since: Mutex::new(0), moves: Mutex::new(moves) }
    }

    pub(crate) fn all(&self) -> All {
        Arc::clone(&self.all.read())
    }

    pub(crate) fn get(&self, place: usize) -> Option<Arc<Node>> {
        self.all.read().get(place).filter(|node| !node.was_let_go()).cloned()
    }

    /// The place of the node of this name.
    pub(crate) fn place_of(&self, name: &str) -> Option<usize> {
        self.all.read().iter().position(|node| node.name == name && !node.was_let_go())
    }

    /// Has the next members that are told of count, since whenever they are said to be there.
    pub(crate) fn believe_any_age(&self) {
        *self.since.lock() = 0;
    }

    /// Takes over who the members are, if that is news. Returns those to connect to.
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
            let known = all.iter().any(|node| node.name == member.name && !node.was_let_go());
            if let (false, Ok(address)) = (known, member.address.parse::<Address>()) {
                tracing::info!(node = member.name, %address, "a node was added to the group");
                new.push(Arc::new(Node::new(member.name.clone(), address.0)));
            }
        }
        for node in all.iter().filter(|node| voters().all(|member| member.name != node.name)) {
            if !node.was_let_go() {
                tracing::info!(node = node.name, "a node was removed from the group");
                node.let_go();
            }
        }
        for node in &new {
            match all.iter_mut().find(|other| other.was_let_go()) {
                Some(free) => *free = Arc::clone(node),
                None => all.push(Arc::clone(node)),
            }
        }
        *self.all.write() = Arc::new(all);
        new
    }

    /// Takes over where nodes have moved to, as far as that is news. Returns those to connect to.
    pub(crate) fn follow(&self, moved: &[MovedMember]) -> Vec<Arc<Node>> {
        let mut known_moves = self.moves.lock();
        let mut all: Vec<Arc<Node>> = self.all().to_vec();
        let mut new = Vec::new();
        for MovedMember { name, address, moves } in moved {
            let present = all.iter_mut().find(|node| node.name == *name && !node.was_let_go());
            let (Some(node), Ok(address)) = (present, address.parse::<Address>()) else { continue };
            // Only nodes that are known are counted here: there are no more of them than there are nodes.
            if *moves <= known_moves.get(name).copied().unwrap_or_default() {
                continue;
            }
            known_moves.insert(name.clone(), *moves);
            if node.address == address.0 {
                continue;
            }
            tracing::info!(node = name, from = %Address(node.address), to = %address, "a node has moved");
            node.let_go();
            *node = Arc::new(Node::new(name.clone(), address.0));
            new.push(Arc::clone(node));
        }
        if !new.is_empty() {
            *self.all.write() = Arc::new(all);
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn nodes(count: u16) -> Nodes {
        let node = |n| Node::new(format!("product-{n}"), SocketAddr::from(([127, 0, 0, 1], 7200 + n)));
        Nodes::new((1..=count).map(|n| Arc::new(node(n))).collect(), BTreeMap::new())
    }

    fn members(numbers: &[u16]) -> Vec<RaftMember> {
        let member = |n: &u16| RaftMember {
            seat: u64::from(*n),
            name: format!("product-{n}"),
            // Not where the cluster file says: it knows better for those that it names.
            address: format!("10.0.0.1:{}", 7200 + n),
            votes: true,
        };
        numbers.iter().map(member).collect()
    }

    fn present(nodes: &Nodes) -> Vec<(String, u8)> {
        let all = nodes.all();
        let present = all.iter().filter(|node| !node.was_let_go());
        present
            .map(|node| (node.name.clone(), if node.address.ip().is_loopback() { 127 } else { 10 }))
            .collect()
    }

    #[test]
    fn who_is_new_comes_and_who_is_gone_goes_and_the_others_stay_where_they_are() {
        let nodes = nodes(3);
        let new = nodes.learn(5, &members(&[1, 3, 6]));
        assert_eq!(new.iter().map(|node| node.name.as_str()).collect::<Vec<_>>(), ["product-6"]);
        assert_eq!(nodes.place_of("product-2"), None);
        assert_eq!((nodes.place_of("product-3"), nodes.place_of("product-6")), (Some(2), Some(1)));
        let expected = [("product-1", 127), ("product-6", 10), ("product-3", 127)];
        assert_eq!(present(&nodes), expected.map(|(name, ip)| (name.to_owned(), ip)));
    }

    #[test]
    fn places_are_used_again() {
        let nodes = nodes(3);
        for n in 4..100 {
            assert_eq!(nodes.learn(n.into(), &members(&[1, 2, n])).len(), 1);
        }
        assert_eq!(nodes.all().len(), 3);
    }

    #[test]
    fn what_is_old_or_empty_changes_nothing() {
        let nodes = nodes(3);
        nodes.learn(5, &members(&[1, 2, 3, 4]));
        for (since, told) in [(5, members(&[1])), (4, members(&[1])), (0, members(&[1])), (9, members(&[]))] {
            assert!(nodes.learn(since, &told).is_empty());
            assert_eq!(present(&nodes).len(), 4);
        }
    }

    #[test]
    fn a_node_that_learns_is_not_asked() {
        let nodes = nodes(3);
        let mut told = members(&[1, 2, 3, 4]);
        told[3].votes = false;
        assert!(nodes.learn(5, &told).is_empty());
        assert_eq!(nodes.learn(6, &members(&[1, 2, 3, 4])).len(), 1);
    }

    fn moved(name: &str, address: &str, moves: u32) -> MovedMember {
        MovedMember { name: name.into(), address: address.into(), moves }
    }

    #[test]
    fn a_node_is_followed_to_where_it_has_moved_and_keeps_its_place() {
        let nodes = nodes(3);
        let old = nodes.get(1).unwrap();
        let new = nodes.follow(&[moved("product-2", "10.0.0.9:1", 1)]);
        assert_eq!(new.iter().map(|node| node.address.to_string()).collect::<Vec<_>>(), ["10.0.0.9:1"]);
        assert!(old.was_let_go() && Arc::ptr_eq(&new[0], &nodes.get(1).unwrap()));
        assert_eq!((nodes.place_of("product-2"), nodes.all().len()), (Some(1), 3));
        assert_eq!(nodes.follow(&[moved("product-2", "10.0.0.9:2", 3)]).len(), 1);
        for old in [1, 2, 3] {
            assert!(nodes.follow(&[moved("product-2", "10.0.0.9:1", old)]).is_empty());
        }
        assert_eq!(nodes.get(1).unwrap().address.to_string(), "10.0.0.9:2");
    }

    #[test]
    fn moves_that_the_file_has_seen_of_nobody_or_to_nowhere_change_nothing() {
        let Nodes { all, .. } = nodes(3);
        let nodes = Nodes::new(all.into_inner().to_vec(), BTreeMap::from([("product-2".to_owned(), 1)]));
        for told in [
            moved("product-2", "10.0.0.9:1", 1),
            moved("product-9", "10.0.0.9:1", 1),
            moved("product-1", "nowhere", 1),
            moved("product-1", "10.0.0.9:1", 0),
        ] {
            assert!(nodes.follow(&[told]).is_empty());
        }
        assert!(nodes.all().iter().all(|node| node.address.ip().is_loopback()));
        assert_eq!(nodes.moves.lock().len(), 1, "nobody makes it grow");
        // Where it is already.
        assert!(nodes.follow(&[moved("product-2", "127.0.0.1:7202", 2)]).is_empty());
        assert!(!nodes.get(1).unwrap().was_let_go());
    }
}
