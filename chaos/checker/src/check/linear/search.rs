//! The search for a linearization.

use super::configurations::{Configuration, Configurations, contains, insert, remove};
use super::shared::Shared;
use super::{Model, Operation};

/// Configuration limit per response. Each concurrent operation that does not commute doubles the count.
pub(super) const CONFIGURATIONS_MAX: usize = 200_000;

#[derive(Clone, Debug)]
pub(super) enum Outcome<S> {
    Linearizable,
    Undecided,
    /// No configuration allows the response of operation `at`. `overlapping` were in flight at its call.
    Stuck {
        at: u32,
        overlapping: Vec<u32>,
    },
    /// The search stopped at the `until` call.
    Reached(Moment<S>),
}

/// The search state at one point in time.
#[derive(Clone, Debug)]
pub(super) struct Moment<S> {
    pub configurations: Vec<Configuration<S>>,
    /// Operations that are pending or have an unknown outcome.
    pub open: Vec<u32>,
    pub at_ns: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EventKind {
    // Calls sort first at equal times, so that the operations count as concurrent: the permissive choice.
    Call,
    Answer,
}

pub(super) struct Search<'a, M: Model> {
    model: &'a M,
    operations: &'a [Operation<M::Op>],
    configurations: Vec<Configuration<M::State>>,
    configurations_max: usize,
    /// Operations in flight that will return.
    pending: Vec<u32>,
    /// Called operations of unknown outcome.
    unknown: Vec<u32>,
}

/// Searches from the configurations `begin` to the end, or to the call of `until`. Undecided if one response
/// needs more than `configurations_max`.
pub(super) fn search<M: Model>(
    model: &M,
    operations: &[Operation<M::Op>],
    begin: Vec<Configuration<M::State>>,
    until: Option<u32>,
    configurations_max: usize,
) -> Outcome<M::State> {
    let mut search = Search {
        model,
        operations,
        configurations: begin,
        configurations_max,
        pending: Vec::new(),
        unknown: Vec::new(),
    };
    for (at_ns, kind, number) in events(operations) {
        match kind {
            EventKind::Call if until == Some(number) => {
                let open = [search.pending, search.unknown].concat();
                return Outcome::Reached(Moment { configurations: search.configurations, open, at_ns });
            }
            EventKind::Call => search.call(number),
            EventKind::Answer => match search.answer(number) {
                Some(0) => return Outcome::Stuck { at: number, overlapping: search.overlapping(number) },
                Some(_) => {}
                None => return Outcome::Undecided,
            },
        }
    }
    Outcome::Linearizable
}

fn events<O>(operations: &[Operation<O>]) -> Vec<(u64, EventKind, u32)> {
    let mut events = Vec::with_capacity(operations.len() * 2);
    for (operation, number) in operations.iter().zip(0_u32..) {
        events.push((operation.start_ns, EventKind::Call, number));
        if let Some(end_ns) = operation.end_ns {
            events.push((end_ns.max(operation.start_ns), EventKind::Answer, number));
        }
    }
    events.sort_unstable();
    events
}

impl<M: Model> Search<'_, M> {
    fn call(&mut self, number: u32) {
        let known = self.operation(number).is_some_and(|operation| operation.end_ns.is_some());
        insert(if known { &mut self.pending } else { &mut self.unknown }, number);
    }

    /// The operations of known outcome that were in flight when this one was called.
    fn overlapping(&self, number: u32) -> Vec<u32> {
        let Some(called) = self.operation(number).map(|operation| operation.start_ns) else {
            return Vec::new();
        };
        let numbered = self.operations.iter().zip(0_u32..);
        let overlaps = numbered
            .filter(|(other, _)| other.start_ns < called && other.end_ns.is_some_and(|end| end >= called));
        overlaps.map(|(_, number)| number).collect()
    }

    fn operation(&self, number: u32) -> Option<&Operation<M::Op>> {
        self.operations.get(number as usize)
    }

    fn step(&self, state: &Shared<M::State>, number: u32) -> Option<Shared<M::State>> {
        let op = &self.operation(number)?.op;
        match self.model.is_read(op) {
            true => self.model.reads(state, op).then(|| state.clone()),
            false => self.model.step(state, op).map(Shared::new),
        }
    }

    /// Advances to the configurations in which the operation is linearized. Returns their count, or `None`
    /// over the limit.
    fn answer(&mut self, number: u32) -> Option<usize> {
        let mut next = Configurations::new();
        let mut seen = Configurations::new();
        let mut open = Vec::new();
        for mut configuration in std::mem::take(&mut self.configurations) {
            if remove(&mut configuration.done, number) {
                next.insert(configuration);
            } else if seen.insert(configuration.clone()) {
                open.push(configuration);
            }
        }
        while let Some(mut configuration) = open.pop() {
            self.linearize_reads(&mut configuration);
            if remove(&mut configuration.done, number) {
                next.insert(configuration);
                continue;
            }
            if let Some(state) = self.step(&configuration.state, number) {
                let by = if state == configuration.state { configuration.by } else { Some(number) };
                next.insert(Configuration { state, by, ..configuration.clone() });
            }
            for then in self.successors(&configuration, number) {
                if seen.insert(then.clone()) {
                    open.push(then);
                }
            }
            if seen.len() + next.len() > self.configurations_max {
                return None;
            }
        }
        remove(&mut self.pending, number);
        self.configurations = next.into_vec();
        Some(self.configurations.len())
    }

    /// Linearizes matching reads eagerly: they constrain nothing, and might not match later.
    fn linearize_reads(&self, configuration: &mut Configuration<M::State>) {
        for number in &self.pending {
            let Some(operation) = self.operation(*number) else { continue };
            if self.model.is_read(&operation.op)
                && !contains(&configuration.done, *number)
                && self.model.reads(&configuration.state, &operation.op)
            {
                insert(&mut configuration.done, *number);
            }
        }
    }

    /// The configurations reached by linearizing one operation other than `before`.
    fn successors(
        &self,
        configuration: &Configuration<M::State>,
        before: u32,
    ) -> Vec<Configuration<M::State>> {
        let mut possible = Vec::new();
        for number in self.pending.iter().filter(|number| **number != before) {
            if !contains(&configuration.done, *number)
                && let Some(state) = self.step(&configuration.state, *number)
            {
                let mut then = Configuration { state, by: Some(*number), ..configuration.clone() };
                insert(&mut then.done, *number);
                possible.push(then);
            }
        }
        for number in &self.unknown {
            if !contains(&configuration.used, *number)
                && let Some(state) = self.step(&configuration.state, *number)
                // A no-op can't make another response possible.
                && state != configuration.state
            {
                let mut then = Configuration { state, by: Some(*number), ..configuration.clone() };
                insert(&mut then.used, *number);
                possible.push(then);
            }
        }
        possible
    }
}
