//! Context for a node's status: its latest epochs or terms, and its broken links.
//!
//! It lives in memory only, and no protocol reads it.

use std::collections::VecDeque;

/// Older eras are dropped.
const ERAS_MAX: usize = 16;

/// One node's view. Members are given by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnostics {
    /// The latest since this node started, oldest first.
    pub eras: VecDeque<Era>,
    /// The peers to which the link is down, and why.
    pub unreachable: Vec<(usize, String)>,
}

/// A broadcast epoch, or a Raft term that had a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Era {
    /// The epoch's counter, or the term.
    pub number: u64,
    /// The coordinator or the leader.
    pub leader: usize,
    /// Why it began, if this node knows.
    pub reason: Option<String>,
    /// The members excluded at its start, each with a reason (empty if unknown).
    pub left_out: Vec<(usize, String)>,
    /// An epoch's sequencers, in the order of their turns.
    pub roster: Vec<usize>,
    /// An epoch's first slot, if this node knows.
    pub first_slot: Option<u64>,
}

impl Era {
    pub fn new(number: u64, leader: usize) -> Era {
        Era { number, leader, ..Era::default() }
    }
}

impl Diagnostics {
    /// Keeps the first record of each era.
    pub(crate) fn record(&mut self, era: Era) {
        if self.eras.back().is_some_and(|last| (last.number, last.leader) == (era.number, era.leader)) {
            return;
        }
        if self.eras.len() == ERAS_MAX {
            self.eras.pop_front();
        }
        self.eras.push_back(era);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_eras_are_kept_once_each() {
        let mut diagnostics = Diagnostics::default();
        (0..200).for_each(|n| diagnostics.record(Era { number: n / 2, ..Era::default() }));
        assert!(diagnostics.eras.iter().map(|era| era.number).eq(100 - ERAS_MAX as u64..100));
    }
}
