//! The groups' member ids, and the changes that the membership commands record.
//!
//! Until a group's first change, a member's id is its zero-based position in the file.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};

use agora_net::HostPort;
use serde::{Deserialize, Serialize};

use super::{ClusterConfig, Endpoint, Role, START_ORDER, is_default};

/// A larger move count is a mistake that would spread to all nodes, and that no later move could supersede.
const MOVES_MAX: u32 = 1_000_000;

/// The member ids of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberIds {
    /// The next id to assign. Ids are never reused.
    pub next: usize,
    /// Empty until the membership changes.
    pub by_name: BTreeMap<String, usize>,
}

/// The member ids of all groups, indexed by role. `cluster add-node` and `remove-node` write this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SeatsTable", into = "SeatsTable")]
pub struct Membership {
    /// The number of membership changes, in any group. Between two files, the higher one is newer.
    pub changes: u64,
    ids: [MemberIds; START_ORDER.len()],
}

impl Membership {
    pub(super) fn is_initial(&self) -> bool {
        self.changes == 0
    }

    /// A group's ids by name. They count only once a change is on record.
    fn assigned(&self, role: Role) -> Option<&BTreeMap<String, usize>> {
        Some(&self[role].by_name).filter(|ids| !self.is_initial() && !ids.is_empty())
    }
}

impl Index<Role> for Membership {
    type Output = MemberIds;

    fn index(&self, role: Role) -> &MemberIds {
        &self.ids[role as usize]
    }
}

impl IndexMut<Role> for Membership {
    fn index_mut(&mut self, role: Role) -> &mut MemberIds {
        &mut self.ids[role as usize]
    }
}

/// `[seats]` in the file, where `next` is the product group's.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct SeatsTable {
    changes: u64,
    next: usize,
    #[serde(skip_serializing_if = "is_default")]
    next_customer: usize,
    #[serde(skip_serializing_if = "is_default")]
    next_financial: usize,
    product: BTreeMap<String, usize>,
    #[serde(skip_serializing_if = "is_default")]
    customer: BTreeMap<String, usize>,
    #[serde(skip_serializing_if = "is_default")]
    financial: BTreeMap<String, usize>,
}

impl From<SeatsTable> for Membership {
    fn from(table: SeatsTable) -> Self {
        let mut membership = Membership { changes: table.changes, ..Membership::default() };
        membership[Role::Customer] = MemberIds { next: table.next_customer, by_name: table.customer };
        membership[Role::Product] = MemberIds { next: table.next, by_name: table.product };
        membership[Role::Financial] = MemberIds { next: table.next_financial, by_name: table.financial };
        membership
    }
}

impl From<Membership> for SeatsTable {
    fn from(membership: Membership) -> Self {
        let [(next_customer, customer), (next, product), (next_financial, financial)] =
            Role::GROUPS.map(|role| (membership[role].next, membership[role].by_name.clone()));
        let changes = membership.changes;
        SeatsTable { changes, next, next_customer, next_financial, product, customer, financial }
    }
}

impl ClusterConfig {
    /// The members of a group by member id.
    pub fn members(&self, role: Role) -> BTreeMap<usize, &Endpoint> {
        let assigned = |name| self.membership.assigned(role)?.get(name).copied();
        let nodes = self.endpoints(role).iter().enumerate();
        nodes.map(|(position, node)| (assigned(&node.name).unwrap_or(position), node)).collect()
    }

    /// The lowest member id above all that this file has given out in a group.
    pub fn next_member_id(&self, role: Role) -> usize {
        self.members(role).keys().next_back().map_or(0, |last| last + 1).max(self.membership[role].next)
    }

    /// Keeps the member ids below `next` from being given out.
    pub fn skip_member_ids(&mut self, role: Role, next: usize) {
        self.membership[role].next = self.membership[role].next.max(next);
    }

    /// A copy with one more member of a group.
    pub fn with_member(&self, role: Role, id: usize, node: Endpoint) -> Self {
        let mut config = self.next_membership(role);
        config.membership[role].by_name.insert(node.name.clone(), id);
        config.skip_member_ids(role, id + 1);
        config.endpoints_mut(role).push(node);
        config
    }

    /// A copy without this member of a group.
    pub fn without_member(&self, role: Role, name: &str) -> Self {
        let mut config = self.next_membership(role);
        // The file has no way to write a financial service without a member.
        if role != Role::Financial || self.financial.members.len() > 1 {
            config.endpoints_mut(role).retain(|node| node.name != name);
        }
        config.prune_members();
        config
    }

    /// A copy with the members of the groups that have changed in `newer`. A node that both list keeps its address here.
    pub fn with_members_of(&self, newer: &ClusterConfig) -> Self {
        let mut config = self.clone();
        config.membership.changes = newer.membership.changes;
        for role in Role::GROUPS.into_iter().filter(|role| newer.membership.assigned(*role).is_some()) {
            let merged = |node: &Endpoint| self.find(role, &node.name).map_or(node, |(_, own)| own).clone();
            *config.endpoints_mut(role) = newer.endpoints(role).iter().map(merged).collect();
            config.membership[role] = newer.membership[role].clone();
        }
        config.prune_members();
        config
    }

    /// Whether both files have the same member ids in each group that has changed.
    pub fn has_members_of(&self, other: &ClusterConfig) -> bool {
        Role::GROUPS.into_iter().all(|role| self.membership.assigned(role) == other.membership.assigned(role))
    }

    /// A copy in which a customer node has this address and move count.
    pub fn with_moved_node(&self, name: &str, address: &HostPort, moves: u32) -> Self {
        let mut config = self.clone();
        config.move_listeners(name, address);
        for node in config.customer.iter_mut().filter(|node| node.name == name) {
            node.address = address.clone();
        }
        config.moves.insert(name.to_owned(), moves);
        config
    }

    /// How often a customer node was moved.
    pub fn moves_of(&self, name: &str) -> u32 {
        self.moves.get(name).copied().unwrap_or_default()
    }

    /// A copy with one more membership change, and explicit member ids in this group. The product group has them after
    /// any change.
    fn next_membership(&self, role: Role) -> Self {
        let mut config = self.clone();
        config.membership.changes += 1;
        for role in [Role::Product, role] {
            let by_name = self.members(role).into_iter().map(|(id, node)| (node.name.clone(), id)).collect();
            config.membership[role] = MemberIds { next: self.next_member_id(role), by_name };
        }
        config
    }

    /// Drops the member ids, move counts and listeners of processes that are gone.
    pub(super) fn prune_members(&mut self) {
        for role in Role::GROUPS {
            let left = self.names(role);
            self.membership[role].by_name.retain(|name, _| left.contains(name));
        }
        let left = self.names(Role::Customer);
        self.moves.retain(|name, _| left.contains(name));
        self.prune_listeners();
    }

    fn names(&self, role: Role) -> BTreeSet<String> {
        self.endpoints(role).iter().map(|node| node.name.clone()).collect()
    }

    pub(super) fn validate_members(&self) -> Result<(), String> {
        Role::GROUPS.into_iter().try_for_each(|role| self.validate_member_ids(role))?;
        let customers = self.names(Role::Customer);
        let is_valid = |name, moves| customers.contains(name) && (1..=MOVES_MAX).contains(moves);
        match self.moves.iter().find(|(name, moves)| !is_valid(*name, *moves)) {
            Some((name, moves)) => Err(format!(
                "[moves] has {moves} for \"{name}\"; it counts how often a customer node moved, from 1 to {MOVES_MAX}"
            )),
            None => Ok(()),
        }
    }

    fn validate_member_ids(&self, role: Role) -> Result<(), String> {
        let MemberIds { next, ref by_name } = self.membership[role];
        let has_ids = if role == Role::Product { !self.membership.is_initial() } else { !by_name.is_empty() };
        if !has_ids {
            return Ok(());
        }
        if self.membership.is_initial() {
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
        Endpoint::new(name, ([127, 0, 0, 1], port).into())
    }

    fn reread(file: &ClusterConfig) -> ClusterConfig {
        let read = ClusterConfig::parse_toml(&file.to_toml().unwrap()).unwrap();
        read.validate().unwrap();
        assert_eq!(read, *file);
        read
    }

    fn names_by_id(file: &ClusterConfig, role: Role) -> String {
        file.members(role).iter().map(|(id, node)| format!("{id}:{} ", node.name)).collect()
    }

    #[test]
    fn each_group_has_its_own_member_ids() {
        let add = |file: ClusterConfig, role, node| file.with_member(role, file.next_member_id(role), node);
        let mut file = add(cluster(), Role::Customer, node("customer-6", 9_000));
        for (name, port) in [("z", 9_001), ("b", 9_002), ("a", 9_003)] {
            file = add(file, Role::Financial, node(name, port));
        }
        let file = file.with_moved_node("customer-2", &node("", 9_004).address, 1);
        let file =
            file.without_member(Role::Customer, "customer-2").without_member(Role::Financial, "financial");
        let file = reread(&file.without_member(Role::Customer, "customer-6"));
        assert_eq!(names_by_id(&file, Role::Financial), "1:z 2:b 3:a ");
        assert_eq!(
            names_by_id(&file, Role::Customer),
            "0:customer-1 2:customer-3 3:customer-4 4:customer-5 "
        );
        assert_eq!(Role::GROUPS.map(|role| file.next_member_id(role)), [6, 5, 4]);
        assert_eq!((file.financial.members[0].name.as_str(), file.membership.changes), ("z", 7));
        assert_eq!(cluster().with_members_of(&file), file);
    }

    #[test]
    fn a_change_of_the_product_group_writes_no_key_that_earlier_releases_lack() {
        let text = cluster().without_member(Role::Product, "product-1").to_toml().unwrap();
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
            ClusterConfig::parse_toml(&text).unwrap()
        };
        let file = reread(&parse(&[("z", "bank2:8000"), ("a", "[::1]:8000")]));
        assert_eq!(names_by_id(&file, Role::Financial), "0:financial 1:z 2:a ");
        assert_eq!(file.members(Role::Financial)[&1].address.to_string(), "bank2:8000");
        for (members, cause) in [
            (&[("a", "h:1"), ("a", "h:1")][..], "two processes are called"),
            (&[("a/b", "h:1")], "a name is"),
            (&[("a", "h:1"); 9], "1 to 9 members"),
        ] {
            assert!(parse(members).validate().unwrap_err().to_string().contains(cause), "{cause}");
        }
    }

    fn with_product_node(cluster: &ClusterConfig, port: u16) -> (ClusterConfig, usize) {
        let id = cluster.next_member_id(Role::Product);
        (cluster.with_member(Role::Product, id, node("product-6", port)), id)
    }

    fn member_ids(cluster: &ClusterConfig) -> Vec<(usize, &str)> {
        cluster.members(Role::Product).into_iter().map(|(id, node)| (id, node.name.as_str())).collect()
    }

    #[test]
    fn member_ids_are_stable_and_never_reused() {
        let cluster = cluster();
        assert_eq!(member_ids(&cluster)[4], (4, "product-5"));
        assert!(!cluster.to_toml().unwrap().contains("[seats"));
        let (added, id) = with_product_node(&cluster, 9_000);
        assert_eq!(id, 5);
        let removed =
            added.without_member(Role::Product, "product-6").without_member(Role::Product, "product-2");
        let (again, id) = with_product_node(&removed, 9_001);
        assert_eq!((id, again.membership.changes), (6, 4));
        again.validate().unwrap();
        let read: ClusterConfig = toml::from_str(&again.to_toml().unwrap()).unwrap();
        assert_eq!(read, again);
        let expected =
            [(0, "product-1"), (2, "product-3"), (3, "product-4"), (4, "product-5"), (6, "product-6")];
        assert_eq!(member_ids(&read), expected);
    }

    #[test]
    fn inconsistent_member_ids_are_refused() {
        let (good, _) = with_product_node(&cluster(), 9_000);
        let refused = |change: fn(&mut MemberIds), reason: &str| {
            let mut cluster = good.clone();
            change(&mut cluster.membership[Role::Product]);
            let error = cluster.validate().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        };
        refused(
            |ids| ids.by_name.retain(|name, _| name != "product-1"),
            "must give a member id to each product node",
        );
        refused(|ids| ids.by_name.extend([("product-1".to_owned(), 1)]), "the same member id");
        refused(|ids| ids.next = 5, "above all member ids");
    }

    #[test]
    fn moves_round_trip_and_are_validated() {
        let at = HostPort::from(([10, 0, 0, 9], 7_102));
        let moved = cluster().with_moved_node("customer-2", &at, 1);
        moved.validate().unwrap();
        assert!(!cluster().to_toml().unwrap().contains("moves"));
        let read: ClusterConfig = toml::from_str(&moved.to_toml().unwrap()).unwrap();
        assert_eq!(read, moved);
        assert_eq!((&read.customer[1].address, read.moves_of("customer-2")), (&at, 1));
        assert_eq!(read.moves_of("customer-1"), 0);
        let refused = |name: &str, moves| {
            let mut cluster = cluster();
            cluster.moves.insert(name.into(), moves);
            cluster.validate().unwrap_err().to_string()
        };
        assert!(refused("customer-9", 1).contains("[moves] has 1 for \"customer-9\""));
        assert!(refused("product-1", 1).contains("how often a customer node moved"));
        assert!(refused("customer-1", 0).contains("from 1"));
        let taken = cluster().with_moved_node("customer-2", &cluster().seller[0].address, 1);
        assert!(taken.validate().unwrap_err().to_string().contains("have the same address"));
    }
}
