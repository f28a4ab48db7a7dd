//! Checks that all replicas have equal checksums at the same log position.

use super::Check;
use crate::readings::{Readings, ReplicaState};

pub(super) fn check(readings: &Readings) -> Check {
    let mut check = Check::new("replicas", "all replicas of a database agree");
    for reading in &readings.replicas {
        let (database, nodes) = (&reading.database, reading.nodes);
        match &reading.state {
            ReplicaState::Equal { told, applied } => {
                let what =
                    || format!("only {told} of {nodes} {database} nodes reported a checksum at {applied}");
                check.require(*told == nodes, what, []);
            }
            ReplicaState::Differ { detail } => {
                check.require(false, || format!("{database} nodes differ: {detail}"), [])
            }
            ReplicaState::Restless { detail } => {
                let what = || format!("the {database} nodes did not converge on one position: {detail}");
                check.require(false, what, []);
            }
        }
    }
    check
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readings::ReplicaReading;

    fn held(state: ReplicaState) -> bool {
        let replicas = vec![ReplicaReading { database: "product".into(), nodes: 5, state }];
        check(&Readings { replicas, ..Readings::default() }).held()
    }

    #[test]
    fn holds_only_if_every_replica_agrees() {
        assert!(held(ReplicaState::Equal { told: 5, applied: 7 }));
        assert!(!held(ReplicaState::Equal { told: 4, applied: 7 }));
        assert!(!held(ReplicaState::Differ { detail: "at 7".into() }));
        assert!(!held(ReplicaState::Restless { detail: "at 7 and 8".into() }));
    }
}
