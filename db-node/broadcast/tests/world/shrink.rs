//! Shrinks a failing schedule while preserving its failure: first a milder profile, then fewer actions and
//! faults (delta debugging: Zeller & Hildebrandt 2002).

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use agora_broadcast::Rule;

use super::faults::{Fault, Site};
use super::plan::{Action, Plan, SmallBounds, Timeouts, ms};
use super::schedule::{prepare, run_plan};
use super::trace::Detail;

/// A failure's signature: the first line of the panic message, without digits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure(pub String);

/// A short schedule that fails.
pub struct Shrunk {
    pub plan: Plan,
    pub failure: Failure,
    /// How many schedules were tried.
    pub tried: usize,
}

/// Runs a plan, and returns its failure, if any, and the injected faults.
pub fn try_plan(plan: &Plan, broken: Option<Rule>) -> (Option<Failure>, Vec<(Site, Fault)>) {
    let mut world = prepare(plan, Detail::Nothing, broken);
    let outcome = catch_unwind(AssertUnwindSafe(|| run_plan(&mut world, plan)));
    (outcome.err().map(|panic| failure(panic.as_ref())), world.faults.injected.into_iter().collect())
}

impl Failure {
    /// Whether safety was violated, as opposed to liveness.
    pub fn is_safety_violation(&self) -> bool {
        !self.0.contains("liveness: ")
    }
}

pub fn failure(panic: &dyn Any) -> Failure {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
    let first_line = message.lines().next().unwrap_or_default();
    Failure(first_line.chars().filter(|character| !character.is_ascii_digit()).collect())
}

/// Shrinks a plan. None if it does not fail.
pub fn shrink(plan: &Plan, broken: Option<Rule>) -> Option<Shrunk> {
    let (failure, faults) = try_plan(plan, broken);
    let mut shrinker = Shrinker { broken, failure: failure?, tried: 1, plan: plan.clone() };
    shrinker.try_to(|plan| plan.faults = Some(faults.into_iter().collect()));
    shrinker.try_milder_profile();
    shrinker.make_proposals_small();
    // One removal can enable others, so iterate to a fixed point.
    loop {
        let before = shrinker.size();
        shrinker.remove_actions();
        shrinker.remove_faults();
        if shrinker.size() == before {
            break;
        }
    }
    Some(Shrunk { plan: shrinker.plan, failure: shrinker.failure, tried: shrinker.tried })
}

struct Shrinker {
    broken: Option<Rule>,
    failure: Failure,
    tried: usize,
    /// The shortest so far.
    plan: Plan,
}

impl Shrinker {
    fn size(&self) -> usize {
        self.plan.actions.len() + self.plan.faults.iter().flatten().count()
    }

    /// Keeps the change if the plan still fails in the same way.
    fn try_to(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        let mut plan = self.plan.clone();
        change(&mut plan);
        self.tried += 1;
        let fails = try_plan(&plan, self.broken).0.as_ref() == Some(&self.failure);
        if fails {
            self.plan = plan;
        }
        fails
    }

    fn try_milder_profile(&mut self) {
        self.try_to(|plan| plan.faults.iter_mut().for_each(|faults| faults.clear()));
        self.try_to(|plan| plan.profile.delay = ms(0));
        self.try_to(|plan| plan.absent.clear());
        self.try_to(|plan| plan.profile.small_bounds = SmallBounds::No);
        self.try_to(|plan| plan.profile.timeouts = Timeouts::Default);
    }

    /// Reduces each proposal to one command.
    fn make_proposals_small(&mut self) {
        self.try_to(|plan| {
            for (_, action) in &mut plan.actions {
                if let Action::Propose { calls, .. } = action {
                    calls.truncate(1);
                }
            }
        });
    }

    fn remove_actions(&mut self) {
        let actions = self.plan.actions.clone();
        self.remove_chunks(&actions, |plan, actions| plan.actions = actions.to_vec());
    }

    fn remove_faults(&mut self) {
        let faults: Vec<_> = self.plan.faults.clone().into_iter().flatten().collect();
        self.remove_chunks(&faults, |plan, faults| plan.faults = Some(faults.iter().cloned().collect()));
    }

    /// Tries to remove chunks of `list`, halving their size down to single elements.
    fn remove_chunks<T: Clone>(&mut self, list: &[T], set: impl Fn(&mut Plan, &[T])) {
        let mut list = list.to_vec();
        let mut part = list.len().div_ceil(2);
        while part > 0 {
            let mut from = 0;
            while from < list.len() {
                let upto = (from + part).min(list.len());
                let shorter = [&list[..from], &list[upto..]].concat();
                if self.try_to(|plan| set(plan, &shorter)) {
                    list = shorter;
                } else {
                    from = upto;
                }
            }
            part = if part == 1 { 0 } else { part.div_ceil(2) };
        }
    }
}
