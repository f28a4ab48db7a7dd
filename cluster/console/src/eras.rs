//! The latest epochs and terms ("eras"), merged from all nodes: a restart loses a node's records, and only an
//! era's leader has the complete one.

use agora_proto::admin;
use agora_runtime::Role;
use serde::Serialize;

use crate::probes::Probe;

/// For each group; older ones are dropped.
const ERAS_MAX: usize = 16;

/// Oldest first.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Eras {
    pub epochs: Vec<Era>,
    pub terms: Vec<Era>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Era {
    pub number: u64,
    pub leader: String,
    pub reason: Option<String>,
    /// Names, each with its cause in parentheses if that is known.
    pub left_out: Vec<String>,
    pub roster: Vec<String>,
    pub first_slot: Option<u64>,
    /// Whether a majority was seen in it, so that later epochs build on its log.
    #[serde(skip)]
    pub is_established: bool,
}

impl Eras {
    pub fn observe(&mut self, probes: &[Probe]) {
        for (eras, role) in [(&mut self.epochs, Role::Customer), (&mut self.terms, Role::Product)] {
            merge(eras, &probes.iter().filter(|probe| probe.target.role == role).collect::<Vec<_>>());
        }
    }
}

fn merge(eras: &mut Vec<Era>, nodes: &[&Probe]) {
    let records = || nodes.iter().flat_map(|node| node.eras.iter().map(|record| (&node.target.name, record)));
    for (witness, record) in records() {
        let at = eras.iter().position(|era| era.is(record)).unwrap_or_else(|| {
            let (leader, roster) = (record.leader.clone(), record.roster.clone());
            eras.push(Era { number: record.number, leader, roster, ..Era::default() });
            eras.len() - 1
        });
        eras[at].complete(witness, record);
    }
    // A group that is bootstrapped again counts from the start.
    if nodes.iter().all(|node| !node.eras.is_empty()) {
        eras.retain(|era| records().any(|(_, record)| record.number >= era.number));
    }
    eras.sort_by(|a, b| (a.number, &a.leader).cmp(&(b.number, &b.leader)));
    eras.drain(..eras.len().saturating_sub(ERAS_MAX));
    for era in eras.iter_mut().filter(|era| !era.is_established) {
        era.is_established = records().filter(|(_, record)| era.is(record)).count() > nodes.len() / 2;
    }
}

impl Era {
    fn is(&self, record: &admin::Era) -> bool {
        self.number == record.number && self.leader == record.leader
    }

    /// Adds what one node knows.
    fn complete(&mut self, witness: &str, record: &admin::Era) {
        self.first_slot = self.first_slot.or(Some(record.first_slot).filter(|slot| *slot > 0));
        let reason = Some(&record.reason).filter(|reason| !reason.is_empty());
        if self.reason.is_none() || (witness == self.leader && reason.is_some()) {
            let describe = |absence: &admin::Absence| match absence.reason.as_str() {
                "" => absence.member.clone(),
                cause => format!("{} ({cause})", absence.member),
            };
            self.reason = reason.cloned();
            self.left_out = record.left_out.iter().map(describe).collect();
        }
    }

    /// The end of a sentence that announces it.
    pub(crate) fn explanation(&self) -> String {
        let because = self.reason.as_ref().map(|reason| format!(", because {reason}")).unwrap_or_default();
        match self.left_out.as_slice() {
            [] => format!("{because}."),
            names => format!("{because}. Left out: {}.", names.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Target;

    #[test]
    fn the_coordinators_record_wins_and_outlives_its_restart() {
        let mut eras = Eras::default();
        let mut observe = |name: &str, reason: &str, cause: &str| {
            let address = ([127, 0, 0, 1], 1).into();
            let mut probe = Probe::new(Target { name: name.into(), role: Role::Customer, address });
            let left_out = vec![admin::Absence { member: "c".into(), reason: cause.into() }];
            let (leader, reason) = ("a".into(), reason.into());
            probe.eras = vec![admin::Era { number: 2, leader, reason, left_out, ..admin::Era::default() }];
            eras.observe(&[probe]);
            eras.epochs.iter().map(Era::explanation).collect::<String>()
        };
        assert_eq!(observe("b", "x", ""), ", because x. Left out: c.");
        for (name, reason, cause) in [("a", "x", "late"), ("b", "x", ""), ("a", "", "")] {
            assert_eq!(observe(name, reason, cause), ", because x. Left out: c (late).");
        }
    }
}
