//! The group that a client follows. Each bootstrap creates a new group id.

use std::collections::BTreeSet;

use crate::nodes::Nodes;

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
        let present = nodes.all().iter().filter(|node| !node.is_removed()).count();
        let should_switch = self.id == 0 || 2 * self.foreign.len() > present;
        if should_switch {
            *self = FollowedGroup { id, ..FollowedGroup::default() };
            nodes.reset_version();
        }
        should_switch
    }
}
