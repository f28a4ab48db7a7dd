//! Aliases, such as `product-leader`, that name a process by its current role.

use agora_runtime::Role;

use crate::error::ClusterError;
use crate::status::{ClusterStatus, Condition, ProcessStatus};

/// A role that identifies a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alias {
    /// The leader of the product group.
    ProductLeader,
    /// A live node of the product group that is not its leader.
    ProductFollower,
    /// The customer node whose turn it is to order the next write.
    CustomerSequencer,
}

impl Alias {
    /// All aliases.
    pub const ALL: [Alias; 3] = [Alias::ProductLeader, Alias::ProductFollower, Alias::CustomerSequencer];

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Alias::ProductLeader => "product-leader",
            Alias::ProductFollower => "product-follower",
            Alias::CustomerSequencer => "customer-sequencer",
        }
    }

    /// Parses a name as an alias.
    pub fn parse(name: &str) -> Option<Alias> {
        Alias::ALL.into_iter().find(|alias| alias.as_str() == name)
    }

    fn role(self) -> Role {
        match self {
            Alias::ProductLeader | Alias::ProductFollower => Role::Product,
            Alias::CustomerSequencer => Role::Customer,
        }
    }
}

impl ClusterStatus {
    /// The name of the process that holds this role.
    pub fn resolve(&self, alias: Alias) -> Result<String, ClusterError> {
        let unresolved = |why: &str| ClusterError::Unresolved { alias: alias.as_str(), why: why.to_owned() };
        let leader =
            || self.product_leader().ok_or_else(|| unresolved("no live product node knows a live leader"));
        let name = match alias {
            Alias::ProductLeader => leader()?,
            Alias::ProductFollower => {
                let leader = leader()?;
                let followers = self.live(Role::Product).filter(|node| node.name != leader && node.ready);
                // Prefer a local one, which this launcher can signal.
                let follower = followers.min_by_key(|node| node.condition == Condition::Elsewhere);
                follower
                    .map(|node| node.name.as_str())
                    .ok_or_else(|| unresolved("the leader has no live follower"))?
            }
            Alias::CustomerSequencer => self
                .customer_sequencer()
                .ok_or_else(|| unresolved("no live customer node knows a live sequencer"))?,
        };
        Ok(name.to_owned())
    }

    /// Whether a vacant role can still be filled: a majority is running, and for a follower at least two nodes.
    pub fn can_fill(&self, alias: Alias) -> bool {
        let nodes = || self.of_role(alias.role());
        let is_stopped =
            |node: &&ProcessStatus| matches!(node.condition, Condition::Dead | Condition::Paused);
        let running = nodes().filter(|node| !is_stopped(node)).count();
        running > nodes().count() / 2 && (alias != Alias::ProductFollower || running > 1)
    }

    /// The product leader according to the live nodes, if it is alive itself.
    pub fn product_leader(&self) -> Option<&str> {
        self.named_by_latest(Role::Product, |node| node.leader.as_deref())
    }

    /// The sequencer of the next slot according to the live customer nodes, if it is alive itself.
    pub fn customer_sequencer(&self) -> Option<&str> {
        self.named_by_latest(Role::Customer, |node| node.next_owner.as_deref())
    }

    /// Trusts the live node with the highest epoch or term, since the others may be stale.
    fn named_by_latest(&self, role: Role, named: fn(&ProcessStatus) -> Option<&str>) -> Option<&str> {
        let naming = self.live(role).filter(|node| named(node).is_some());
        let name = naming.max_by_key(|node| node.epoch_or_term()).and_then(named)?;
        self.live(role).any(|node| node.name == name).then_some(name)
    }

    /// Includes remote nodes.
    fn live(&self, role: Role) -> impl Iterator<Item = &ProcessStatus> {
        let is_alive = |node: &ProcessStatus| match node.condition {
            Condition::Elsewhere => node.ready,
            condition => condition == Condition::Up,
        };
        self.processes.iter().filter(move |node| node.role == role && !node.stray && is_alive(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, role: Role, term: u64, says: Option<&str>) -> ProcessStatus {
        let mut node = ProcessStatus::new(name, role, ([127, 0, 0, 1], 1).into());
        node.set_condition(Condition::Up);
        node.ready = true;
        match role {
            Role::Product => (node.term, node.leader) = (Some(term), says.map(str::to_owned)),
            _ => (node.epoch, node.next_owner) = (Some(term), says.map(str::to_owned)),
        }
        node
    }

    fn status(processes: Vec<ProcessStatus>) -> ClusterStatus {
        ClusterStatus { cluster: "test".into(), data: "data".into(), processes }
    }

    #[test]
    fn the_highest_term_decides_the_leader() {
        let nodes = vec![
            node("product-1", Role::Product, 3, Some("product-1")),
            node("product-2", Role::Product, 4, Some("product-2")),
            node("product-3", Role::Product, 5, None),
        ];
        let status = status(nodes);
        assert_eq!(status.resolve(Alias::ProductLeader).unwrap(), "product-2");
        assert_eq!(status.resolve(Alias::ProductFollower).unwrap(), "product-1");
    }

    #[test]
    fn a_dead_leader_does_not_resolve() {
        let mut nodes = vec![
            node("product-1", Role::Product, 3, Some("product-1")),
            node("product-2", Role::Product, 3, Some("product-1")),
        ];
        nodes[0].set_condition(Condition::Dead);
        let error = status(nodes).resolve(Alias::ProductLeader).unwrap_err().to_string();
        assert!(error.contains("no process is currently \"product-leader\""), "{error}");
    }

    #[test]
    fn a_role_can_be_filled_only_while_a_majority_runs() {
        let mut status =
            status((1..=3).map(|n| node(&format!("product-{n}"), Role::Product, 3, None)).collect());
        status.processes[0].set_condition(Condition::Dead);
        assert!(status.can_fill(Alias::ProductLeader));
        assert!(status.can_fill(Alias::ProductFollower));
        assert!(!status.can_fill(Alias::CustomerSequencer));
        status.processes[1].set_condition(Condition::Paused);
        assert!(!status.can_fill(Alias::ProductLeader));
        status.processes.drain(..2);
        assert!(status.can_fill(Alias::ProductLeader));
        assert!(!status.can_fill(Alias::ProductFollower), "the leader has no live follower");
    }

    #[test]
    fn remote_nodes_resolve_but_local_followers_are_preferred() {
        let mut nodes: Vec<_> =
            (1..=3).map(|n| node(&format!("product-{n}"), Role::Product, 3, Some("product-1"))).collect();
        nodes[0].set_condition(Condition::Elsewhere);
        nodes[1].set_condition(Condition::Elsewhere);
        let status = status(nodes);
        assert_eq!(status.resolve(Alias::ProductLeader).unwrap(), "product-1");
        assert_eq!(status.resolve(Alias::ProductFollower).unwrap(), "product-3");
    }

    #[test]
    fn the_sequencer_is_the_next_owner_in_the_latest_epoch() {
        let nodes = vec![
            node("customer-1", Role::Customer, 2, Some("customer-3")),
            node("customer-3", Role::Customer, 1, Some("customer-1")),
        ];
        assert_eq!(status(nodes).resolve(Alias::CustomerSequencer).unwrap(), "customer-3");
    }

    #[test]
    fn aliases_round_trip() {
        for alias in Alias::ALL {
            assert_eq!(Alias::parse(alias.as_str()), Some(alias));
        }
        assert_eq!(Alias::parse("product-2"), None);
    }
}
