//! Request deduplication. Each sender's requests are sequenced in order, so one counter per sender suffices.

use std::collections::BTreeMap;

use crate::ids::{Incarnation, MemberId, RequestId};
use crate::rules::{Rule, RuleSet};

/// The incarnation and `local_seq` of each sender's last sequenced request. Earlier incarnations are
/// superseded: their remaining requests are never sequenced.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Sequenced {
    last: Vec<Option<(Incarnation, u64)>>,
    rules: RuleSet,
}

impl Sequenced {
    pub(crate) fn new(members: u16, rules: RuleSet, base: &BTreeMap<(MemberId, Incarnation), u64>) -> Self {
        let mut sequenced = Sequenced { last: vec![None; usize::from(members)], rules };
        // In ascending order, so the latest incarnation wins.
        for (&(member, incarnation), &local_seq) in base {
            if let Some(last) = sequenced.last.get_mut(usize::from(member.0)) {
                *last = Some((incarnation, local_seq));
            }
        }
        sequenced
    }

    /// The next expected `local_seq`; `None` if the incarnation is superseded.
    pub(crate) fn next(&self, member: MemberId, incarnation: Incarnation) -> Option<u64> {
        match self.last.get(usize::from(member.0))? {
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
        self.last[usize::from(id.sender.0)] = Some((id.incarnation, id.local_seq));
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
