//! The groups' member ids, and the changes that the membership commands record.
//!
//! Until a group's first change, a member's id is its zero-based position in the file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::compat::MemberIds;
use super::{ClusterFile, Endpoint, Role};

/// A larger move count is a mistake that would spread to all nodes, and that no later move could supersede.
const MOVES_MAX: u32 = 1_000_000;

/// The member ids of the product nodes. `cluster add-node` and `remove-node` write this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Seats {
    /// The number of membership changes, in any group. Between two files, the higher one is newer.
    pub changes: u64,
    /// The next member id to assign. Ids are never reused.
    pub next: usize,
    /// Member ids by node name.
    pub product: BTreeMap<String, usize>,
}

impl ClusterFile {
    /// The members of a group by member id.
    pub fn members(&self, role: Role) -> BTreeMap<usize, Endpoint> {
        let (ids, nodes) = (self.member_ids(role).by_name, self.endpoints(role).into_iter().enumerate());
        nodes.map(|(position, node)| (ids.get(&node.name).copied().unwrap_or(position), node)).collect()
    }

    /// The lowest member id above all that this file has given out in a group.
    pub fn next_member_id(&self, role: Role) -> usize {
        self.members(role).keys().next_back().map_or(0, |last| last + 1).max(self.member_ids(role).next)
    }

    /// Keeps the member ids below `next` from being given out.
    pub fn skip_member_ids(&mut self, role: Role, next: usize) {
        let ids = self.member_ids(role);
        self.set_member_ids(role, MemberIds { next: ids.next.max(next), ..ids });
    }

    /// A copy with one more member of a group.
    pub fn with_member(&self, role: Role, id: usize, node: Endpoint) -> Self {
        let mut file = self.next_membership(role);
        let mut ids = file.member_ids(role);
        ids.by_name.insert(node.name.clone(), id);
        file.set_member_ids(role, MemberIds { next: ids.next.max(id + 1), ..ids });
        file.set_endpoints(role, self.endpoints(role).into_iter().chain([node]).collect());
        file
    }

    /// A copy without this member of a group.
    pub fn without_member(&self, role: Role, name: &str) -> Self {
        let mut file = self.next_membership(role);
        file.set_endpoints(role, self.endpoints(role).into_iter().filter(|node| node.name != name).collect());
        file.prune_members();
        file
    }

    /// A copy with the members of the groups that have changed in `newer`. A node that both list keeps its address here.
    pub fn with_members_of(&self, newer: &ClusterFile) -> Self {
        let mut file = self.clone();
        file.seats.changes = newer.seats.changes;
        for role in Role::GROUPS.into_iter().filter(|role| !newer.member_ids(*role).by_name.is_empty()) {
            let own = self.endpoints(role);
            let merged = |node: Endpoint| own.iter().find(|it| it.name == node.name).cloned().unwrap_or(node);
            file.set_endpoints(role, newer.endpoints(role).into_iter().map(merged).collect());
            file.set_member_ids(role, newer.member_ids(role));
        }
        file.prune_members();
        file
    }

    /// Whether both files have the same member ids in each group that has changed.
    pub fn has_members_of(&self, other: &ClusterFile) -> bool {
        Role::GROUPS.into_iter().all(|role| self.member_ids(role).by_name == other.member_ids(role).by_name)
    }

    /// The product nodes by member id.
    pub fn product_seats(&self) -> BTreeMap<usize, &Endpoint> {
        let listed = |(id, node): (usize, Endpoint)| Some((id, self.product.iter().find(|it| **it == node)?));
        self.members(Role::Product).into_iter().filter_map(listed).collect()
    }

    /// A copy with one more product node, and that node's new member id.
    pub fn with_product_node(&self, node: Endpoint) -> (Self, usize) {
        let id = self.next_member_id(Role::Product);
        (self.with_member(Role::Product, id, node), id)
    }

    /// A copy without this product node.
    pub fn without_product_node(&self, name: &str) -> Self {
        self.without_member(Role::Product, name)
    }

    /// A copy in which a customer node has this address and move count.
    pub fn with_moved_node(&self, name: &str, address: SocketAddr, moves: u32) -> Self {
        let mut file = self.clone();
        file.move_listeners(name, &address.into());
        file.customer.iter_mut().filter(|node| node.name == name).for_each(|node| node.address = address);
        file.moves.insert(name.to_owned(), moves);
        file
    }

    /// How often a customer node was moved.
    pub fn moves_of(&self, name: &str) -> u32 {
        self.moves.get(name).copied().unwrap_or_default()
    }

    /// A copy with one more membership change, and explicit member ids in this group. The product group has them after
    /// any change.
    fn next_membership(&self, role: Role) -> Self {
        let mut file = self.clone();
        file.seats.changes += 1;
        for role in [Role::Product, role] {
            let by_name = self.members(role).into_iter().map(|(id, node)| (node.name, id)).collect();
            file.set_member_ids(role, MemberIds { next: self.next_member_id(role), by_name });
        }
        file
    }

    /// Drops the member ids, move counts and listeners of processes that are gone.
    pub(super) fn prune_members(&mut self) {
        for role in Role::GROUPS {
            let (mut ids, left) = (self.member_ids(role), self.names(role));
            ids.by_name.retain(|name, _| left.contains(name));
            self.set_member_ids(role, ids);
        }
        let left = self.names(Role::Customer);
        self.retain_moves(|name| left.contains(name));
        self.prune_listeners();
    }

    fn names(&self, role: Role) -> BTreeSet<String> {
        self.endpoints(role).into_iter().map(|node| node.name).collect()
    }

    pub(super) fn validate_members(&self) -> Result<(), String> {
        Role::GROUPS.into_iter().try_for_each(|role| self.validate_member_ids(role))?;
        let customers = self.names(Role::Customer);
        let is_wrong =
            |(name, moves): &(String, u32)| !customers.contains(name) || !(1..=MOVES_MAX).contains(moves);
        match self.move_counts().into_iter().find(is_wrong) {
            Some((name, moves)) => Err(format!(
                "[moves] has {moves} for \"{name}\"; it counts how often a customer node moved, from 1 to {MOVES_MAX}"
            )),
            None => Ok(()),
        }
    }

    fn validate_member_ids(&self, role: Role) -> Result<(), String> {
        let MemberIds { next, by_name } = self.member_ids(role);
        if by_name.is_empty() && (role != Role::Product || self.seats.changes == 0) {
            return Ok(());
        }
        if self.seats.changes == 0 {
            return Err(format!("[seats.{role}] needs `seats.changes`, the number of membership changes"));
        }
        if !by_name.keys().eq(&self.names(role)) {
            return Err(format!(
                "[seats.{role}] must give a member id to each {role} node, and to no other name"
            ));
        }
        if by_name.values().collect::<BTreeSet<_>>().len() != by_name.len() {
            return Err(format!("[seats.{role}] gives two nodes the same member id"));
        }
        if by_name.values().any(|id| *id >= next) || next > usize::from(u16::MAX) {
            let key = if role == Role::Product { "next".into() } else { format!("next_{role}") };
            return Err(format!("`seats.{key}` must be above all member ids, and at most {}", u16::MAX));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::cluster;
    use super::*;

    fn node(name: &str, port: u16) -> Endpoint {
        Endpoint { name: name.into(), address: ([127, 0, 0, 1], port).into() }
    }

    fn reread(file: &ClusterFile) -> ClusterFile {
        let read = ClusterFile::parse_toml(&file.to_toml().unwrap()).unwrap();
        read.validate().unwrap();
        assert_eq!(read, *file);
        read
    }

    fn names_by_id(file: &ClusterFile, role: Role) -> String {
        file.members(role).iter().map(|(id, node)| format!("{id}:{} ", node.name)).collect()
    }

    #[test]
    fn each_group_has_its_own_member_ids() {
        let add = |file: ClusterFile, role, node| file.with_member(role, file.next_member_id(role), node);
        let mut file = add(cluster(), Role::Customer, node("customer-6", 9_000));
        for (name, port) in [("z", 9_001), ("b", 9_002), ("a", 9_003)] {
            file = add(file, Role::Financial, node(name, port));
        }
        let file = file.with_moved_node("customer-2", node("", 9_004).address, 1);
        let file =
            file.without_member(Role::Customer, "customer-2").without_member(Role::Financial, "financial");
        let file = reread(&file.without_member(Role::Customer, "customer-6"));
        assert_eq!(names_by_id(&file, Role::Financial), "1:z 2:b 3:a ");
        assert_eq!(
            names_by_id(&file, Role::Customer),
            "0:customer-1 2:customer-3 3:customer-4 4:customer-5 "
        );
        assert_eq!(Role::GROUPS.map(|role| file.next_member_id(role)), [6, 5, 4]);
        assert_eq!((file.financial.name.as_str(), file.seats.changes), ("z", 7));
        assert_eq!(cluster().with_members_of(&file), file);
    }

    #[test]
    fn a_change_of_the_product_group_writes_no_key_that_earlier_releases_lack() {
        let text = cluster().without_product_node("product-1").to_toml().unwrap();
        assert!(
            ["seats.customer", "seats.financial", "next_", "members"].iter().all(|key| !text.contains(key))
        );
    }

    #[test]
    fn further_ledger_members_are_numbered_by_position_and_validated() {
        let parse = |members: &[(&str, &str)]| {
            let table = |(name, at): &(&str, &str)| {
                format!("[[financial.members]]\nname = '{name}'\naddress = '{at}'\n")
            };
            let text = cluster().to_toml().unwrap() + &members.iter().map(table).collect::<String>();
            ClusterFile::parse_toml(&text).unwrap()
        };
        let file = reread(&parse(&[("z", "bank2:8000"), ("a", "[::1]:8000")]));
        assert_eq!(names_by_id(&file, Role::Financial), "0:financial 1:z 2:a ");
        assert_eq!(file.members(Role::Financial)[&1].host_port().to_string(), "bank2:8000");
        for (members, cause) in [
            (&[("a", "h:1"), ("a", "h:1")][..], "two processes are called"),
            (&[("a/b", "h:1")], "a name is"),
            (&[("a", "h:1"); 9], "1 to 9 members"),
        ] {
            assert!(parse(members).validate().unwrap_err().to_string().contains(cause), "{cause}");
        }
    }

    #[test]
    fn a_file_cannot_set_private_keys() {
        let text = cluster().to_toml().unwrap() + "[moves]\n'/next/customer' = 9";
        let error = ClusterFile::parse_toml(&text).unwrap().validate().unwrap_err().to_string();
        assert!(error.contains("how often a customer node moved"), "{error}");
    }

    fn member_ids(cluster: &ClusterFile) -> Vec<(usize, &str)> {
        cluster.product_seats().into_iter().map(|(id, node)| (id, node.name.as_str())).collect()
    }

    #[test]
    fn member_ids_are_stable_and_never_reused() {
        let cluster = cluster();
        assert_eq!(member_ids(&cluster)[4], (4, "product-5"));
        assert!(!cluster.to_toml().unwrap().contains("[seats"));
        let node = |port| Endpoint { name: "product-6".into(), address: ([127, 0, 0, 1], port).into() };
        let (added, id) = cluster.with_product_node(node(9_000));
        assert_eq!(id, 5);
        let removed = added.without_product_node("product-6").without_product_node("product-2");
        let (again, id) = removed.with_product_node(node(9_001));
        assert_eq!((id, again.seats.changes), (6, 4));
        again.validate().unwrap();
        let read: ClusterFile = toml::from_str(&again.to_toml().unwrap()).unwrap();
        assert_eq!(read, again);
        let expected =
            [(0, "product-1"), (2, "product-3"), (3, "product-4"), (4, "product-5"), (6, "product-6")];
        assert_eq!(member_ids(&read), expected);
    }

    #[test]
    fn inconsistent_member_ids_are_refused() {
        let (good, _) = cluster().with_product_node(Endpoint {
            name: "product-6".into(),
            address: ([127, 0, 0, 1], 9_000).into(),
        });
        let refused = |change: fn(&mut Seats), reason: &str| {
            let mut cluster = good.clone();
            change(&mut cluster.seats);
            let error = cluster.validate().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        };
        refused(
            |seats| seats.product.retain(|name, _| name != "product-1"),
            "must give a member id to each product node",
        );
        refused(|seats| seats.product.extend([("product-1".to_owned(), 1)]), "the same member id");
        refused(|seats| seats.next = 5, "above all member ids");
    }

    #[test]
    fn moves_round_trip_and_are_validated() {
        let at = SocketAddr::from(([10, 0, 0, 9], 7_102));
        let moved = cluster().with_moved_node("customer-2", at, 1);
        moved.validate().unwrap();
        assert!(!cluster().to_toml().unwrap().contains("moves"));
        let read: ClusterFile = toml::from_str(&moved.to_toml().unwrap()).unwrap();
        assert_eq!(read, moved);
        assert_eq!((read.customer[1].address, read.moves_of("customer-2")), (at, 1));
        assert_eq!(read.moves_of("customer-1"), 0);
        let refused = |name: &str, moves| {
            let mut cluster = cluster();
            cluster.moves.insert(name.into(), moves);
            cluster.validate().unwrap_err().to_string()
        };
        assert!(refused("customer-9", 1).contains("[moves] has 1 for \"customer-9\""));
        assert!(refused("product-1", 1).contains("how often a customer node moved"));
        assert!(refused("customer-1", 0).contains("from 1"));
        let taken = cluster().with_moved_node("customer-2", cluster().seller[0].address, 1);
        assert!(taken.validate().unwrap_err().to_string().contains("have the same address"));
    }
}
