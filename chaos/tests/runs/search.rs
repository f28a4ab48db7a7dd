//! The search for lost copies, and stories that have lost one before.

use std::path::Path;

use agora_chaos::search::Fault::{
    ClockBack, Emptied, LostPosition, Marked, PassingEio, Purges, PutBack, RolledBack, StalePosition,
    ZeroedTail,
};
use agora_chaos::search::Run::{Alone, Operator, Restarts, UntilRepair, Writes};
use agora_chaos::search::{Fault, Round, Run, Search, Story};
use agora_runtime::Role;

use crate::cpu::Permit;
use crate::tool::Tool;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const ALL: [bool; 3] = [true; 3];

fn without(member: usize) -> Run {
    Writes([A, B, C].map(|other| other != member), 1500)
}

/// Tells the story in each store.
fn holds(rounds: &[(&[(usize, Fault)], Run)]) {
    let (_permit, runtime) = (Permit::for_run(&["disks"]), tokio::runtime::Runtime::new().unwrap());
    let program = Path::new(env!("CARGO_BIN_EXE_chaos"));
    let search = &Search::new(Some(program), false, runtime.handle().clone(), Default::default()).unwrap();
    std::thread::scope(|scope| {
        for store in Role::GROUPS {
            let rounds = (1..).zip(rounds).map(|(number, (faults, run))| Round {
                number,
                faults: faults.to_vec(),
                run: *run,
            });
            let story = Story { store, rounds: rounds.collect() };
            scope.spawn(move || assert_eq!(search.tell(&story).unwrap(), None, "\n{story}"));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_short_search_finds_no_loss() {
    let (_permit, mut command) =
        (Permit::for_run(&["disks"]), std::process::Command::new(env!("CARGO_BIN_EXE_chaos")));
    command.args(["search", "--seconds", "45", "--seed", &crate::seed().to_string()]);
    let mut tool = Tool::start(command);
    assert_eq!(tool.wait_for_clean_exit(), Some(0), "{}", tool.output());
    assert!(tool.output().contains(" held\n"), "{}", tool.output());
}

#[test]
#[ignore = "slow"]
fn empty_peers_do_not_bootstrap_over_data_that_is_set_aside() {
    holds(&[
        (&[(A, Marked)], UntilRepair(0)),
        (&[(B, Emptied), (C, Emptied)], Alone(ALL, 2500)),
        (&[], Operator),
    ]);
}

#[test]
#[ignore = "slow"]
fn a_group_on_an_old_copy_does_not_repair_the_current_one_away() {
    for fault in [PassingEio, Marked] {
        holds(&[(&[], without(C)), (&[(B, RolledBack(0))], without(A)), (&[(A, fault)], Operator)]);
    }
}

#[test]
#[ignore = "slow"]
fn recovery_passes_over_a_member_that_died_in_its_repair() {
    holds(&[(&[(A, Marked)], UntilRepair(0)), (&[], without(A)), (&[(B, Marked), (C, Marked)], Operator)]);
}

#[test]
#[ignore = "slow"]
fn a_fenced_directory_makes_nobody_an_old_copy() {
    let old = [A, B, C].map(|member| (member, RolledBack(0)));
    holds(&[(&[], Writes(ALL, 1500)), (&old, Operator), (&[(C, PutBack)], Operator)]);
}

#[test]
#[ignore = "slow"]
fn the_right_directory_serves_after_an_old_copy_has_run() {
    holds(&[(&[], without(C)), (&[(B, RolledBack(0))], without(A)), (&[(B, PutBack)], Operator)]);
}

#[test]
#[ignore = "slow"]
fn a_zeroed_tail_is_noticed() {
    holds(&[(&[], without(C)), (&[(A, ZeroedTail(1500))], without(B)), (&[], Operator)]);
}

#[test]
#[ignore = "slow"]
fn a_disk_that_was_replaced_counts_for_no_quorum() {
    holds(&[(&[(B, Marked)], Operator), (&[(A, RolledBack(0)), (B, RolledBack(0))], Operator)]);
}

#[test]
#[ignore = "slow"]
fn the_last_member_of_a_group_that_started_empty_is_moved_aside() {
    let all = [A, B, C].map(|member| (member, Emptied));
    holds(&[(&all, Writes(ALL, 1500)), (&all[..2], Operator)]);
}

#[test]
#[ignore = "slow"]
fn copies_are_called_diverged_although_the_first_member_is_behind_both() {
    holds(&[(&[], without(A)), (&[(C, RolledBack(0))], without(B)), (&[(A, RolledBack(1))], Operator)]);
}

const B_AND_C: [bool; 3] = [false, true, true];

#[test]
#[ignore = "slow"]
fn a_fork_is_found_although_the_clock_went_back_with_the_disk() {
    let rollback = [(B, RolledBack(0)), (B, ClockBack), (C, ClockBack)];
    holds(&[(&[], without(C)), (&rollback, Alone(B_AND_C, 2500)), (&[], Operator)]);
}

#[test]
#[ignore = "slow"]
fn no_snapshot_replaces_the_last_copy_although_the_clock_went_back_and_the_log_was_purged() {
    holds(&[
        (&[], without(C)),
        (&[(B, RolledBack(0)), (B, ClockBack), (C, ClockBack)], Restarts(B_AND_C, 5)),
        (&[(B, Purges), (C, Purges)], Alone(B_AND_C, 5000)),
        (&[], Alone(ALL, 2500)),
        (&[], Operator),
    ]);
}

#[test]
#[ignore = "slow"]
fn a_fork_is_remembered_after_many_restarts() {
    holds(&[(&[], without(C)), (&[(B, RolledBack(0))], Restarts(B_AND_C, 40)), (&[], Operator)]);
}

#[test]
#[ignore = "slow"]
fn a_fork_is_found_although_the_position_files_are_stale_or_missing() {
    holds(&[
        (&[], without(C)),
        (&[(B, RolledBack(0))], Alone(B_AND_C, 2500)),
        (&[(A, LostPosition), (B, LostPosition), (C, StalePosition)], Operator),
    ]);
}
