//! Compares the replicas of a group by their state checksums at a common position.

use agora_runtime::Role;
use serde::Serialize;

use crate::status::{ClusterStatus, ProcessStatus};

/// The result of comparing a group's checksums.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum Verdict {
    /// All responding nodes have the same position and checksum.
    Agree {
        /// How many answered.
        nodes: usize,
        /// The unresponsive nodes.
        silent: Vec<String>,
        /// The position.
        applied: u64,
        /// The common checksum.
        checksum: String,
    },
    /// Only one of several nodes answered.
    Alone {
        /// The unresponsive nodes.
        silent: Vec<String>,
    },
    /// They are at different positions, so there is nothing to compare yet.
    Moving,
    /// Two nodes have different checksums at the same position.
    Differ {
        /// The nodes, the position and the checksums.
        detail: String,
    },
    /// No node reported a checksum.
    Silent,
}

/// Compares the nodes of one group. The status must have been taken with checksums.
pub fn compare(status: &ClusterStatus, role: Role) -> Verdict {
    let reported = |node: &'_ ProcessStatus| Some((node.name.clone(), node.applied?, node.checksum.clone()?));
    let nodes: Vec<_> = status.of_role(role).filter(|node| !node.stray).filter_map(reported).collect();
    let Some((first_name, first_applied, first_checksum)) = nodes.first() else { return Verdict::Silent };
    for (index, (name, applied, checksum)) in nodes.iter().enumerate() {
        let other = nodes.iter().take(index).find(|(_, a, c)| a == applied && c != checksum);
        if let Some((other_name, _, other_checksum)) = other {
            let detail = format!("at {applied}, {other_name} has {other_checksum} and {name} has {checksum}");
            return Verdict::Differ { detail };
        }
    }
    if nodes.iter().any(|(_, applied, _)| applied != first_applied) {
        return Verdict::Moving;
    }
    let is_silent = |member: &&str| nodes.iter().all(|(name, ..)| name != member);
    let mut members = status.members(role);
    let learners = status.furthest(role).and_then(|node| node.learners.as_ref());
    members.extend(learners.into_iter().flatten().map(String::as_str));
    let silent: Vec<_> = members.into_iter().filter(is_silent).map(str::to_owned).collect();
    if nodes.len() == 1 && !silent.is_empty() {
        return Verdict::Alone { silent };
    }
    tracing::debug!(node = first_name, "all replicas agree");
    Verdict::Agree { nodes: nodes.len(), silent, applied: *first_applied, checksum: first_checksum.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(nodes: &[(&str, u64, &str)]) -> ClusterStatus {
        let node = |(name, applied, checksum): &(&str, u64, &str)| {
            let mut node = ProcessStatus::new(name, Role::Product, ([127, 0, 0, 1], 1).into());
            (node.applied, node.checksum) = (Some(*applied), Some((*checksum).to_owned()));
            node
        };
        let processes = nodes.iter().map(node).collect();
        ClusterStatus { cluster: "test".into(), data: "data".into(), processes }
    }

    #[test]
    fn equal_checksums_at_one_position_agree() {
        let verdict = compare(&group(&[("a", 7, "x"), ("b", 7, "x")]), Role::Product);
        assert_eq!(verdict, Verdict::Agree { nodes: 2, silent: vec![], applied: 7, checksum: "x".into() });
        assert_eq!(compare(&group(&[]), Role::Product), Verdict::Silent);
    }

    #[test]
    fn unresponsive_nodes_are_listed_and_not_counted() {
        let mut status = group(&[("a", 7, "x"), ("b", 7, "x"), ("c", 7, "x")]);
        status.processes[1].checksum = None;
        let verdict = compare(&status, Role::Product);
        let silent = vec!["b".into()];
        assert_eq!(verdict, Verdict::Agree { nodes: 2, silent, applied: 7, checksum: "x".into() });
    }

    #[test]
    fn a_voter_or_learner_that_the_cluster_file_does_not_name_is_not_overlooked() {
        let mut status = group(&[("a", 7, "x"), ("b", 7, "x")]);
        for node in &mut status.processes {
            node.voters = Some(["a", "b", "c"].map(Into::into).into());
            node.learners = Some(vec!["d".into()]);
        }
        let Verdict::Agree { nodes: 2, silent, .. } = compare(&status, Role::Product) else { panic!() };
        assert_eq!(silent, ["c", "d"]);
    }

    #[test]
    fn a_single_answer_agrees_only_in_a_group_of_one() {
        let mut status = group(&[("a", 7, "x"), ("b", 7, "x")]);
        status.processes[1].checksum = None;
        assert_eq!(compare(&status, Role::Product), Verdict::Alone { silent: vec!["b".into()] });
        assert!(matches!(compare(&group(&[("a", 7, "x")]), Role::Product), Verdict::Agree { nodes: 1, .. }));
    }

    #[test]
    fn nodes_at_different_positions_can_not_be_compared() {
        assert_eq!(compare(&group(&[("a", 7, "x"), ("b", 8, "y")]), Role::Product), Verdict::Moving);
    }

    #[test]
    fn different_checksums_at_one_position_differ_even_if_a_third_node_is_elsewhere() {
        let verdict = compare(&group(&[("a", 7, "x"), ("b", 8, "y"), ("c", 8, "z")]), Role::Product);
        let Verdict::Differ { detail } = verdict else { panic!("{verdict:?}") };
        assert_eq!(detail, "at 8, b has y and c has z");
    }
}
