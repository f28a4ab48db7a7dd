//! Links steps by the ids in their labels: a call names the call that caused it, and a step of either protocol names its
//! commands and its log entries. So other work in the cluster does not change the result.

use agora_proto::trace::label::Missing;
use agora_proto::trace::{Class, Label};
use agora_runtime::Role;

use crate::trace::assemble::{CLIENT, drop_routine_reads};
use crate::trace::steps::{Step, Trace, What};

impl Trace {
    /// Cuts the trace to the last client's call with this summary, and marks what that client waited for. Returns its
    /// latency, or `None` if a link of the chain was not recorded.
    pub fn focus_on_call(&mut self, summary: &str) -> Option<i64> {
        let request =
            self.steps.iter().rposition(|it| it.process == CLIENT && it.label.summary == summary)?;
        let chain = self.chain(request)?;
        let (from_us, until_us) = (self.steps[request].at_us, self.steps[*chain.first()?].at_us);
        chain.into_iter().for_each(|index| self.steps[index].is_waited_for = true);
        self.cut(from_us, until_us);
        Some(until_us - from_us)
    }

    /// Marks the message from which the sender of this NACK learned of its gap, and returns its kind.
    pub fn mark_revealer(&mut self, nack: usize) -> Option<String> {
        let index = self.revealer(nack)?;
        self.steps[index].is_waited_for = true;
        Some(self.steps[index].label.kind.clone())
    }

    /// Leaves out what an idle cluster does too, unless it is marked or has revealed a gap.
    pub fn hide_routine(&mut self) {
        for index in Vec::from_iter((0..self.steps.len()).filter_map(|nack| self.revealer(nack))) {
            self.steps[index].label.set_class(Class::Protocol);
        }
        self.steps.retain(|step| step.is_waited_for || step.label.class() != Class::Routine);
        drop_routine_reads(self);
    }

    /// The first message to show the sender of a NACK that the missing thing exists.
    fn revealer(&self, nack: usize) -> Option<usize> {
        let (missing, What::Message { to, .. }) = (self.steps[nack].label.missing?, self.steps[nack].what)
        else {
            return None;
        };
        let reveals = |Step { label, process, .. }: &Step| match missing {
            Missing::Entry(slot) => label.stored >= slot || label.entries.is_some_and(|it| it.first > slot),
            Missing::Request(number) => *process == to && label.requested >= number,
        };
        self.before(nack, 0, reveals).first().copied()
    }

    /// From the response back to the request. A frontend takes one step after another, and may attempt each several times.
    fn chain(&self, request: usize) -> Option<Vec<usize>> {
        let (steps, mut chain) = (&self.steps, vec![self.response_to(request)?]);
        let is_its_call = |it: &Step| {
            it.parent == steps[request].key && matches!(it.label.class(), Class::Call | Class::Query)
        };
        let mut next = chain[0];
        let mut calls = Vec::from_iter((request..next).filter(|index| is_its_call(&steps[*index])));
        while let Some(&last) = calls.last() {
            let is_attempt = |call: &usize| steps[*call].label.kind == steps[last].label.kind;
            let answered = calls.iter().copied().filter(is_attempt).filter_map(|call| {
                let response = self.response_to(call)?;
                let at_us = steps[response].ended_at(steps[next].process)?;
                (at_us <= steps[next].at_us).then_some((at_us, call, response))
            });
            let awaited = match answered.max() {
                Some((_, call, response)) => {
                    chain.push(response);
                    chain.extend(self.write(call, response)?);
                    Some(call)
                }
                // An attempt without a response held the next one up. Any other such call ran in the background.
                None => is_attempt(&next).then_some(last),
            };
            chain.extend(awaited);
            next = awaited.unwrap_or(next);
            calls.retain(|call| *call < awaited.unwrap_or(last));
        }
        chain.push(request);
        Some(chain)
    }

    /// The steps between a call to a store and its response, backwards. There are none unless it committed a command.
    fn write(&self, call: usize, response: usize) -> Option<Vec<usize>> {
        let steps = &self.steps;
        let names_it =
            |it: &Step| steps[response].label.commands.iter().any(|id| it.label.commands.contains(id));
        let is_local = |it: &Step| matches!(it.what, What::Local { .. });
        let is_relay = |it: &Step| it.label.kind == "ForwardReply";
        let relay = self.before(response, call, |it| is_relay(it) && names_it(it)).pop();
        let Some(commit) =
            self.before(relay.unwrap_or(response), call, |it| is_local(it) && names_it(it)).pop()
        else {
            return Some(Vec::new());
        };
        let entry = steps[commit].label.entries?.first;
        let holds = |label: &Label| label.entries.is_some_and(|it| (it.first..=it.last).contains(&entry));
        let is_fsync = |it: &Step| it.label.kind == "Fsync" && holds(&it.label);

        // The commit waited for the member that completed the quorum. The broadcast also waits for the node's own disk.
        let stored = self.before(commit, call, |it| is_fsync(it) || it.label.stored >= entry);
        let stored = firsts(stored, |index| steps[index].process);
        let role = self.processes[steps[commit].process].role;
        let quorum = self.processes.iter().filter(|it| it.role == role).count() / 2 + 1;
        let own = stored.iter().position(|index| role == Some(Role::Customer) && is_local(&steps[*index]));
        let decisive = *stored.get(own.unwrap_or(0).max(quorum - 1)).or(stored.last())?;
        let mut chain = Vec::from_iter(relay.into_iter().chain([commit, decisive]));
        if !is_local(&steps[decisive]) {
            chain.push(self.before(decisive, call, is_fsync).pop()?);
        }

        // To store or pass on the entry, a member needs it and its command. It has each from the first message of a kind
        // that carried it.
        loop {
            let next = *chain.last()?;
            let carries = |it: &Step| {
                it.key == steps[call].key || names_it(it) || holds(&it.label) && holds(&steps[next].label)
            };
            let carriers = self.before(next, call, |it| !is_local(it) && !is_relay(it) && carries(it));
            let carrier = firsts(carriers, |index| &steps[index].label.kind).pop()?;
            if steps[carrier].label.class() == Class::Call {
                return Some(chain);
            }
            chain.push(carrier);
        }
    }

    fn response_to(&self, call: usize) -> Option<usize> {
        (call..self.steps.len()).find(|index| self.steps[*index].key == !self.steps[call].key)
    }

    /// The wanted steps from `since` on that ended at a step's process before it began, in the order of their ends.
    fn before(&self, index: usize, since: usize, is_wanted: impl Fn(&Step) -> bool) -> Vec<usize> {
        let step = &self.steps[index];
        let began_us =
            if let What::Local { took_us } = step.what { step.at_us - took_us as i64 } else { step.at_us };
        let ended_us =
            |other: &usize| self.steps[*other].ended_at(step.process).filter(|at_us| *at_us <= began_us);
        let mut found =
            Vec::from_iter((since..index).filter(|it| ended_us(it).is_some() && is_wanted(&self.steps[*it])));
        found.sort_by_key(ended_us);
        found
    }
}

/// The first of each key, in the same order.
fn firsts<K: Ord>(mut indexes: Vec<usize>, key: impl Fn(usize) -> K) -> Vec<usize> {
    let mut seen = std::collections::BTreeSet::new();
    indexes.retain(|index| seen.insert(key(*index)));
    indexes
}

#[cfg(test)]
#[path = "chain_tests.rs"]
mod tests;
