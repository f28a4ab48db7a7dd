//! Request deduplication. Each sender's requests are sequenced in order, so one counter per sender suffices.

use std::collections::BTreeMap;

use crate::ids::{Incarnation, MemberId, RequestId};
use crate::rules::{Rule, RuleSet};

/// The incarnation and `local_seq` of each sender's last sequenced request. Earlier incarnations are
/// superseded: their remaining requests are never sequenced.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Sequenced {
    /// By member id, up to the highest sender. It is cloned for each slot, so unused ids must cost nothing.
    last: Vec<Option<(Incarnation, u64)>>,
    id_limit: u16,
    rules: RuleSet,
}

impl Sequenced {
    pub(crate) fn new(members: u16, rules: RuleSet, base: &BTreeMap<(MemberId, Incarnation), u64>) -> Self {
        let mut sequenced = Sequenced { last: Vec::new(), id_limit: members, rules };
        // In ascending order, so the latest incarnation wins.
        for (&(member, incarnation), &local_seq) in base {
            if member.0 < members {
                sequenced.set(member, (incarnation, local_seq));
            }
        }
        sequenced
    }

    fn set(&mut self, member: MemberId, last: (Incarnation, u64)) {
        let index = usize::from(member.0);
        self.last.resize(self.last.len().max(index + 1), None);
        self.last[index] = Some(last);
    }

    /// The next expected `local_seq`; `None` if the incarnation is superseded.
    pub(crate) fn next(&self, member: MemberId, incarnation: Incarnation) -> Option<u64> {
        if member.0 >= self.id_limit {
            return None;
        }
        match self.last.get(usize::from(member.0)).unwrap_or(&None) {
            Some((last, local_seq)) if *last == incarnation => Some(local_seq + 1),
            Some((last, _)) if *last > incarnation && self.rules.enforces(Rule::SupersededNeverSequenced) => {
                None
            }
            _ => Some(1),
        }
    }

    /// Records the request if it is its sender's next, and returns whether it was.
    #[must_use]
    pub(crate) fn take(&mut self, id: RequestId) -> bool {
        let Some(next) = self.next(id.sender, id.incarnation) else { return false };
        let leaves_gap = id.local_seq > next && self.rules.enforces(Rule::InTheSendersOrder);
        if id.local_seq < next || leaves_gap {
            return false;
        }
        self.set(id.sender, (id.incarnation, id.local_seq));
        true
    }

    /// The incarnation of the member's last sequenced request.
    pub(crate) fn incarnation(&self, member: MemberId) -> Option<Incarnation> {
        self.last.get(usize::from(member.0)).copied().flatten().map(|last| last.0)
    }

    pub(crate) fn to_map(&self) -> BTreeMap<(MemberId, Incarnation), u64> {
        let members = (0u16..).map(MemberId).zip(&self.last);
        members
            .filter_map(|(member, last)| last.map(|(incarnation, seq)| ((member, incarnation), seq)))
            .collect()
    }
}
