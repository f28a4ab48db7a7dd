//! Bounded model checking of a group of three, and mutation tests of the model.
//!
//! For larger bounds, see `cargo run --release -p agora-broadcast --example model_check -- --help`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod model;

use agora_broadcast::Rule;
use model::{Bounds, EVERYONE, Group, Targets};
use stateright::{Checker, HasDiscoveries, Model};

const NONE: Bounds = Bounds { proposals: 0, reads: 0, crashes: 0, suspicions: 0, epochs: 0, waits: 0 };

/// Asserts that all invariants hold, and that all coverage properties are reached.
fn holds(bounds: Bounds, targets: Targets) {
    holds_within(usize::MAX, bounds, targets);
}

/// Like `holds`, with a depth limit.
fn holds_within(steps: usize, bounds: Bounds, targets: Targets) {
    let checker = Group::new(bounds, targets, None).checker();
    let checker = checker.threads(2).target_max_depth(steps).spawn_bfs().join();
    println!(
        "{bounds:?}: {} unique states, {} transitions, depth {}",
        checker.unique_state_count(),
        checker.state_count(),
        checker.max_depth()
    );
    for path in model::counterexamples(&checker) {
        println!("{path}");
    }
    checker.assert_properties();
}

/// Asserts that disabling `rule` violates an invariant.
fn detects(rule: Rule, bounds: Bounds) {
    let group = Group::new(bounds, EVERYONE, Some(rule));
    let checker = group.checker().threads(2).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let states = checker.unique_state_count();
    let counterexamples = model::counterexamples(&checker);
    let Some(path) = counterexamples.first() else {
        panic!("{rule:?} is disabled, but no violation is detected in {states} states");
    };
    println!("{rule:?} is disabled, and detected after {states} states: {path}");
}

#[test]
fn two_requests_in_any_order() {
    holds(Bounds { proposals: 2, ..NONE }, EVERYONE);
}

#[test]
fn a_read_beside_a_request_while_members_are_suspected() {
    holds(Bounds { proposals: 1, reads: 1, suspicions: 1, ..NONE }, Targets { suspected: 0b010, ..EVERYONE });
}

#[test]
#[ignore = "slow"]
fn a_request_while_the_epoch_changes() {
    holds(Bounds { proposals: 1, suspicions: 1, epochs: 1, ..NONE }, EVERYONE);
}

#[test]
#[ignore = "slow"]
fn a_request_while_a_member_crashes_and_is_readmitted() {
    holds(Bounds { proposals: 1, crashes: 1, epochs: 1, ..NONE }, EVERYONE);
}

#[test]
#[ignore = "slow"]
fn two_epochs_that_compete() {
    holds(Bounds { suspicions: 2, epochs: 2, ..NONE }, EVERYONE);
}

#[test]
#[ignore = "slow"]
fn a_request_while_two_epochs_compete() {
    let bounds = Bounds { proposals: 1, suspicions: 2, epochs: 2, ..NONE };
    holds_within(22, bounds, Targets { proposing: 0b010, suspected: 0b010, ..EVERYONE });
}

#[test]
#[ignore = "slow"]
fn two_requests_while_the_first_owner_crashes() {
    holds(Bounds { proposals: 2, crashes: 1, ..NONE }, Targets { crashing: 0b010, ..EVERYONE });
}

#[test]
fn a_request_while_time_passes() {
    holds(Bounds { proposals: 1, waits: 2, ..NONE }, EVERYONE);
}

#[test]
fn a_request_and_two_crashes() {
    holds(Bounds { proposals: 1, crashes: 2, ..NONE }, EVERYONE);
}

const ONE_CHANGE: Bounds = Bounds { proposals: 1, suspicions: 1, epochs: 1, ..NONE };

#[test]
fn broken_rules_of_acknowledgements_and_commits_are_detected() {
    detects(Rule::DurableBeforeAcknowledged, ONE_CHANGE);
    detects(Rule::CommitByMajority, ONE_CHANGE);
    detects(Rule::AcknowledgedInThisEpoch, ONE_CHANGE);
}

#[test]
fn broken_rules_of_turns_are_detected() {
    detects(Rule::OnlyTheOwnerAssigns, Bounds { proposals: 2, ..NONE });
    detects(Rule::TurnsOfIncarnations, Bounds { proposals: 2, crashes: 1, ..NONE });
}

#[test]
#[ignore = "slow"]
fn broken_rules_of_promises_are_detected() {
    detects(Rule::DurableBeforePromised, ONE_CHANGE);
    detects(Rule::NothingStoredAfterPromise, ONE_CHANGE);
    detects(Rule::PromisesOfMajority, Bounds { waits: 1, ..ONE_CHANGE });
}

#[test]
fn broken_rules_of_new_epochs_are_detected() {
    detects(Rule::NeverClaimWithLess, ONE_CHANGE);
    detects(Rule::DurableBeforeClaimed, ONE_CHANGE);
}
