//! Tests of schedule shrinking.

use agora_broadcast::Rule;

use crate::world::plan::Plan;
use crate::world::shrink::{Shrunk, shrink, try_plan};

/// Finds a long schedule that violates safety without `rule`. Liveness failures are too slow to shrink.
fn long_failing_plan(rule: Rule) -> Plan {
    // A fixed default, because the shrunk size and the running time vary widely between seeds.
    let first: u64 = std::env::var("AGORA_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(400);
    println!("seeds from {first} on");
    let is_long = |plan: &Plan| (50..500).contains(&plan.actions.len());
    let violates =
        |plan: &Plan| try_plan(plan, Some(rule)).0.is_some_and(|failure| failure.is_safety_violation());
    let mut plans = (first..first + 20_000).map(Plan::of).filter(is_long);
    plans.find(violates).expect("a schedule notices the broken rule")
}

#[test]
fn a_failing_schedule_shrinks_to_a_short_one_that_fails_alike() {
    let rule = Rule::DropWhatDiffers;
    let plan = long_failing_plan(rule);
    let shrunk = shrink(&plan, Some(rule)).expect("it fails again");
    let Shrunk { plan: short, failure, tried } = &shrunk;
    println!("of {} actions these are left, after {tried} schedules:\n{short}", plan.actions.len());
    assert_eq!(try_plan(short, Some(rule)).0.as_ref(), Some(failure));
    assert_eq!(try_plan(short, None).0, None, "without the broken rule it is as harmless as any other");
    assert!(short.actions.len() * 4 <= plan.actions.len());
    for index in 0..short.actions.len() {
        let mut shorter = short.clone();
        let (_, action) = shorter.actions.remove(index);
        assert_ne!(try_plan(&shorter, Some(rule)).0.as_ref(), Some(failure), "“{action}” is not needed");
    }
}

#[test]
fn a_schedule_that_does_not_fail_is_not_shrunk() {
    let plan = Plan::of(1);
    assert!(shrink(&plan, None).is_none());
}
