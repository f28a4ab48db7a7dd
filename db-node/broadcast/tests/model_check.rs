//! Bounded model checking of a group of three, and mutation tests of the model.
//!
//! For larger bounds, see `cargo run --release -p agora-broadcast --example model_check -- --help`.

use agora_broadcast::{ResizeRule, Rule};
use stateright::{Checker, HasDiscoveries, Model};

use crate::model::{self, Bounds, EVERYONE, Group, Setup, Start, Targets};

const NONE: Bounds =
    Bounds { proposals: 0, reads: 0, crashes: 0, suspicions: 0, epochs: 0, waits: 0, retirements: 0 };

/// Asserts that all invariants hold, and that all coverage properties are reached.
fn holds(bounds: Bounds, targets: Targets) {
    holds_within(usize::MAX, bounds, targets);
}

/// Like `holds`, with a depth limit.
fn holds_within(steps: usize, bounds: Bounds, targets: Targets) {
    holds_from(Start::ThreeVoters, steps, bounds, targets);
}

fn holds_from(start: Start, steps: usize, bounds: Bounds, targets: Targets) {
    let checker = Group::new(bounds, targets, Setup { start, ..Setup::default() }).checker();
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
    detects_in(Setup { broken: Some(rule), ..Setup::default() }, bounds, EVERYONE);
}

fn detects_in(setup: Setup, bounds: Bounds, targets: Targets) {
    let group = Group::new(bounds, targets, setup);
    let checker = group.checker().threads(2).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let states = checker.unique_state_count();
    let counterexamples = model::counterexamples(&checker);
    let Some(path) = counterexamples.first() else {
        panic!("{setup:?}: no violation is detected in {states} states");
    };
    println!("{setup:?}: detected after {states} states: {path}");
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

/// m1 owns the first slot, so only it can assign a change at once.
const AT_THE_OWNER: Targets = Targets { proposing: 0b010, ..EVERYONE };
const CRASH_AND_EPOCH: Bounds = Bounds { crashes: 1, epochs: 1, ..NONE };

#[test]
fn a_retirement_beside_a_read() {
    holds(Bounds { retirements: 1, reads: 1, ..NONE }, AT_THE_OWNER);
}

#[test]
fn two_retirements_in_any_order() {
    holds(Bounds { retirements: 2, waits: 1, ..NONE }, EVERYONE);
}

#[test]
#[ignore = "slow"]
fn a_retirement_races_with_a_crash_and_an_epoch_change() {
    holds(Bounds { retirements: 1, ..CRASH_AND_EPOCH }, AT_THE_OWNER);
}

#[test]
#[ignore = "slow"]
fn a_promotion_races_with_a_crash_and_an_epoch_change() {
    holds_from(Start::TwoVotersAndALearner, usize::MAX, CRASH_AND_EPOCH, EVERYONE);
}

/// m1 retires m0, and m2 at once retires m1 and commits alone. Meanwhile the other two start an epoch.
#[test]
fn overlapping_resizes_are_detected() {
    let targets = Targets { proposing: 0b110, crashing: 0b010, retired: 0b011, ..EVERYONE };
    let setup = Setup { broken_resize: Some(ResizeRule::OneResizeAtATime), ..Setup::default() };
    detects_in(setup, Bounds { retirements: 2, ..CRASH_AND_EPOCH }, targets);
}
