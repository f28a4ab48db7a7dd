//! Generation switches under crashes, disk failures and concurrent commits.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::checkpoint::MANIFEST;
use super::failpoints::{Step, watch};
use super::journal::BULK_BYTES;
use super::part::PartWriter;
use super::{Compaction, StateStore, generation};
use crate::{Directory, Identity, StorageError};

mod part_reuse;

type Content = (BTreeMap<Vec<u8>, Vec<u8>>, Option<Vec<u8>>);

/// Enough for a few cancellation checks in a compaction.
const RECORDS: u64 = 6000;
const STEPS: [Step; 6] =
    [Step::Begun, Step::Piece, Step::Durable, Step::Prepared, Step::Current, Step::Removed];

fn open(root: &Path) -> StateStore {
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    Directory::open(root, &identity).unwrap().state()
}

fn content(state: &StateStore) -> Content {
    (state.records().map(Result::unwrap).collect(), state.position())
}

fn key(at: u64) -> Vec<u8> {
    at.to_be_bytes().to_vec()
}

fn value(at: u64, round: u64) -> Vec<u8> {
    [at, round].iter().flat_map(|number| number.to_be_bytes()).cycle().take(1000).collect()
}

/// A batch of each kind.
fn change(state: &StateStore, round: u64) {
    change_in_bulk(state, round);
    change_in_sled(state, round);
}

/// Overwrites every third record, and removes every seventh.
fn change_in_bulk(state: &StateStore, round: u64) {
    let every = |nth, at: &u64| (at + round).is_multiple_of(nth);
    let touched = (0..RECORDS).filter(|at| every(3, at) || every(7, at));
    let changes = touched.map(|at| (key(at), (!every(7, &at)).then(|| value(at, round))));
    state.commit(changes, &key(round)).unwrap();
}

/// Commits a batch just below the bulk threshold.
fn change_in_sled(state: &StateStore, round: u64) {
    let touched = (0..BULK_BYTES as u64 / 1024).map(|nth| (nth * 37 + round) % RECORDS);
    state.commit(touched.map(|at| (key(at), (at % 11 != 0).then(|| value(at, round)))), &key(round)).unwrap();
}

/// A state with a checkpoint and a large journal.
fn filled(root: &Path) -> StateStore {
    let state = open(root);
    state.install((0..RECORDS).map(|at| (key(at), value(at, 0))), &key(0)).unwrap();
    for round in 1..4 {
        change(&state, round);
    }
    state.sync().unwrap();
    state
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to),
            false => assert!(fs::copy(entry.path(), to).is_ok()),
        }
    }
}

/// Runs `act`, and returns a copy of the directory from after each step.
fn crashed_after_each_step(root: &Path, act: impl FnOnce()) -> BTreeMap<Step, PathBuf> {
    let left = Rc::new(RefCell::new(BTreeMap::new()));
    let (directory, leaving) = (root.to_owned(), Rc::clone(&left));
    let watching = watch(move |step| {
        let to = directory.with_extension(format!("{step:?}"));
        if leaving.borrow_mut().insert(step, to.clone()).is_none() {
            copy(&directory, &to);
        }
        Ok(())
    });
    act();
    drop(watching);
    left.take()
}

#[test]
fn a_crash_after_any_step_of_an_installation_leaves_the_old_state_or_the_new_one() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let state = filled(&path);
    let old = content(&state);
    let new: BTreeMap<_, _> = (0..3000).map(|at| (key(at), value(at, 9))).collect();
    let left = crashed_after_each_step(&path, || state.install(new.clone().into_iter(), b"new").unwrap());
    let new = (new, Some(b"new".to_vec()));
    let steps = STEPS.into_iter().filter(|step| *step != Step::Piece);
    assert!(left.keys().copied().eq(steps), "{:?}", left.keys());
    for (step, path) in left {
        let state = open(&path);
        let expected = if step < Step::Current { &old } else { &new };
        assert!(content(&state) == *expected, "{step:?}");
        assert_eq!(generation::all(&path).unwrap().len(), 1, "{step:?}");
    }
    assert!(content(&state) == new);
}

#[test]
fn a_crash_after_any_step_of_a_compaction_changes_nothing_and_the_next_one_succeeds() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let state = filled(&path);
    let before = content(&state);
    let left = crashed_after_each_step(&path, || {
        assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { .. })));
    });
    assert_eq!(left.keys().copied().collect::<Vec<_>>(), STEPS);
    for (step, path) in left {
        let state = open(&path);
        assert!(content(&state) == before, "{step:?}");
        assert_eq!(generation::all(&path).unwrap().len(), 1, "{step:?}");
        change(&state, 5);
        let changed = content(&state);
        assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { .. })), "{step:?}");
        assert!(content(&state) == changed, "{step:?}");
        drop(state);
        assert!(content(&open(&path)) == changed, "{step:?}");
    }
}

#[test]
fn a_compaction_that_has_ended_takes_no_more_changes() {
    let root = tempfile::tempdir().unwrap();
    let state = filled(root.path());
    let is_mirrored = || state.inner.current().mirror.is_some();
    let stopped = state.compact(&mut || {
        assert!(is_mirrored());
        false
    });
    assert!(matches!(stopped, Ok(Compaction::Stopped)), "{stopped:?}");
    assert!(!is_mirrored(), "commits would be mirrored to deleted files");
}

#[test]
fn a_disk_failure_during_compaction_keeps_the_old_state_and_no_leftovers() {
    let root = tempfile::tempdir().unwrap();
    let state = filled(root.path());
    for fails_at in [Step::Begun, Step::Piece, Step::Durable, Step::Prepared] {
        let before = content(&state);
        let full = move |step| if step == fails_at { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) };
        let watching = watch(full);
        let failed = state.compact(&mut || true);
        assert!(matches!(&failed, Err(error) if error.is_full_disk()), "{fails_at:?}: {failed:?}");
        assert!(state.inner.current().mirror.is_none(), "{fails_at:?}");
        drop(watching);
        assert!(content(&state) == before, "{fails_at:?}");
        assert_eq!(generation::all(root.path()).unwrap().len(), 1, "{fails_at:?}");
        change(&state, 10 + fails_at as u64);
    }
    let before = content(&state);
    assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { .. })));
    drop(state);
    assert!(content(&open(root.path())) == before);
}

#[test]
fn an_undecided_switch_refuses_writes_until_restart() {
    let root = tempfile::tempdir().unwrap();
    let state = filled(root.path());
    let before = content(&state);
    let watching = watch(|step| match step {
        Step::Current => Err(io::Error::other("the directory can't be synced")),
        _ => Ok(()),
    });
    assert!(state.compact(&mut || true).is_err());
    drop(watching);
    assert!(state.commit([(b"k", Some(b"v"))].into_iter(), b"p").is_err());
    assert!(state.sync().is_err());
    assert!(state.compact(&mut || true).is_err());
    drop(state);
    let state = open(root.path());
    assert!(content(&state) == before);
    change(&state, 5);
}

#[test]
fn changes_during_a_compaction_are_in_both_the_old_state_and_the_new_one() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let state = filled(&path);
    let mut round = 10;
    let left = crashed_after_each_step(&path, || {
        let compacted = state.compact(&mut || {
            round += 1;
            change(&state, round);
            state.sync().unwrap();
            true
        });
        assert!(matches!(compacted, Ok(Compaction::Done { .. })));
    });
    assert!(round > 12, "too few commits during the compaction: {}", round - 10);
    let after = content(&state);
    for step in [Step::Durable, Step::Prepared, Step::Current, Step::Removed] {
        assert!(content(&open(&left[&step])) == after, "{step:?}");
    }
    let expected = open(&root.path().join("without"));
    expected.install((0..RECORDS).map(|at| (key(at), value(at, 0))), &key(0)).unwrap();
    (1..4).chain(11..=round).for_each(|round| change(&expected, round));
    assert!(content(&expected) == after);
}

#[test]
fn a_commit_synced_just_before_the_switch_stays_durable() {
    let root = tempfile::tempdir().unwrap();
    let (path, crashed) = (root.path().join("node"), root.path().join("crashed"));
    let state = filled(&path);
    let (changing, from, to) = (state.clone(), path.clone(), crashed.clone());
    let watching = watch(move |step| {
        match step {
            Step::Durable => {
                change(&changing, 50);
                changing.sync().unwrap();
            }
            Step::Current => copy(&from, &to),
            _ => {}
        }
        Ok(())
    });
    assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { .. })));
    drop(watching);
    assert!(content(&open(&crashed)) == content(&state));
}

#[test]
fn a_state_that_is_installed_during_a_compaction_stays() {
    let root = tempfile::tempdir().unwrap();
    let state = filled(root.path());
    let mut installed = false;
    let overtaken = state.compact(&mut || {
        if !std::mem::replace(&mut installed, true) {
            state.install([(b"only", b"one")].into_iter(), b"new").unwrap();
        }
        true
    });
    assert!(matches!(overtaken, Ok(Compaction::Overtaken)), "{overtaken:?}");
    assert_eq!(generation::all(root.path()).unwrap().len(), 1);
    state.commit([(b"more", Some(b"1"))].into_iter(), b"newer").unwrap();
    drop(state);
    let expected = BTreeMap::from([(b"only".to_vec(), b"one".to_vec()), (b"more".to_vec(), b"1".to_vec())]);
    assert_eq!(content(&open(root.path())), (expected, Some(b"newer".to_vec())));
}

#[test]
fn a_cancelled_compaction_leaves_no_files() {
    let root = tempfile::tempdir().unwrap();
    let state = filled(root.path());
    let before = content(&state);
    assert!(matches!(state.compact(&mut || false), Ok(Compaction::Stopped)));
    assert_eq!(generation::all(root.path()).unwrap().len(), 1);
    change(&state, 5);
    assert!(content(&state) != before);
}

#[test]
fn a_state_without_a_position_has_none_afterwards() {
    let root = tempfile::tempdir().unwrap();
    let state = open(root.path());
    assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { .. })));
    assert_eq!(content(&state), (BTreeMap::new(), None));
}

#[test]
fn records_installed_out_of_order_are_kept() {
    let root = tempfile::tempdir().unwrap();
    let state = open(root.path());
    let scattered = || (0..RECORDS).map(|at| (key(at * 7919 % RECORDS), value(at, 0)));
    state.install(scattered(), b"p").unwrap();
    let expected: Content = (scattered().collect(), Some(b"p".to_vec()));
    assert!(content(&state) == expected);
    assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { .. })));
    assert!(content(&state) == expected);
}

#[test]
fn disk_use_stays_bounded_however_often_the_same_records_are_written() {
    let root = tempfile::tempdir().unwrap();
    let state = filled(root.path());
    let live = |state: &StateStore| {
        content(state).0.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() as u64
    };
    for rewritten in 0..3 {
        for round in 0..8 {
            change(&state, rewritten * 8 + round);
            state.sync().unwrap();
        }
        let (before, live) = (state.disk_bytes().unwrap(), live(&state));
        assert!(before > 2 * live, "sled gave the space back itself: {before} bytes for {live}");
        assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { .. })));
        let on_disk = state.disk_bytes().unwrap();
        // Allows for the size of an empty sled database.
        assert!(on_disk < live + live / 20 + (2 << 20), "{on_disk} bytes for {live}");
    }
}

#[test]
fn a_shrunk_state_frees_its_space_even_after_a_restart() {
    const LARGE: u64 = 60;
    let root = tempfile::tempdir().unwrap();
    let state = open(root.path());
    state.install((0..LARGE).map(|at| (key(at), vec![7; 1 << 20])), &key(0)).unwrap();
    // The number of polls shows whether it scanned.
    let count = |state: &StateStore| {
        let mut pieces = 0;
        let mut should_continue = || {
            pieces += 1;
            true
        };
        state.count_live(&mut should_continue).unwrap();
        (pieces, state.is_worth_compaction().unwrap())
    };
    let remove = |records: std::ops::Range<u64>| {
        state.commit(records.map(|at| (key(at), None::<&[u8]>)), &key(1)).unwrap();
    };
    assert_eq!(count(&state), (0, false));
    remove(0..10);
    assert_eq!([count(&state), count(&state)], [(50, false), (0, false)]);
    remove(10..57);
    assert_eq!(count(&state), (3, true));
    state.sync().unwrap();
    drop(state);

    let state = open(root.path());
    let before = content(&state);
    assert_eq!(count(&state), (3, true));
    assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { .. })));
    assert!(state.disk_bytes().unwrap() < 6 << 20 && content(&state) == before);
    assert_eq!(count(&state), (0, false));
}

/// Rewrites the format in the identity file.
fn set_format(root: &Path, format: u32) {
    let identity = fs::read_to_string(root.join("identity")).unwrap();
    let (body, _) = identity.split_once("checksum").unwrap();
    let body = body.replace("format = 11", &format!("format = {format}"));
    fs::write(root.join("identity"), format!("{body}checksum = {:08x}\n", crc32fast::hash(body.as_bytes())))
        .unwrap();
}

/// A directory of format 10 may have inherited such a checkpoint.
fn write_single_file_checkpoint(generation: &Path) {
    let mut checkpoint = PartWriter::create(&generation.join(MANIFEST), *b"agb1").unwrap();
    (0..RECORDS).for_each(|at| checkpoint.put(&key(at), &value(at, 0)).unwrap());
    checkpoint.finish().unwrap();
}

#[test]
fn a_directory_of_format_10_stays_one_until_its_state_changes() {
    let root = tempfile::tempdir().unwrap();
    let says = |format| fs::read_to_string(root.path().join("identity")).unwrap().contains(format);
    drop(open(root.path()));
    set_format(root.path(), 10);
    let state = open(root.path());
    assert!(says("format = 10"));
    change_in_sled(&state, 1);
    assert!(says("format = 11"));
    change_in_bulk(&state, 2);
    state.sync().unwrap();
    let expected = content(&state);
    drop(state);
    assert!(content(&open(root.path())) == expected);
}

#[test]
fn a_single_file_checkpoint_is_read_and_split_by_the_next_compaction() {
    for is_changed in [false, true] {
        let root = tempfile::tempdir().unwrap();
        drop(open(root.path()));
        let generation = generation::path(root.path(), super::FIRST_GENERATION);
        fs::remove_file(generation.join(MANIFEST)).unwrap();
        write_single_file_checkpoint(&generation);
        set_format(root.path(), 10);
        let says = |format| fs::read_to_string(root.path().join("identity")).unwrap().contains(format);
        let state = open(root.path());
        assert!(content(&state).0.into_iter().eq((0..RECORDS).map(|at| (key(at), value(at, 0)))));
        if is_changed {
            change_in_sled(&state, 1);
            change_in_bulk(&state, 2);
        }
        let expected = content(&state);
        assert_eq!(says("format = 10"), !is_changed);
        assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { kept: 0, .. })));
        assert!(says("format = 11") && state.generation().checkpoint.spans().len() == 2);
        drop(state);
        assert!(content(&open(root.path())) == expected);
    }
}

/// sled keeps large pages in files of their own, which it never syncs.
#[test]
fn no_batch_size_makes_sled_write_blobs() {
    let root = tempfile::tempdir().unwrap();
    let state = open(root.path());
    for round in 0..20 {
        (0..20).for_each(|_| change_in_sled(&state, round));
        let changes = (0..4000).map(|at| (key(at), Some(value(at, round))));
        state.commit(changes, &key(round)).unwrap();
        state.sync().unwrap();
    }
    let blobs = generation::path(root.path(), super::FIRST_GENERATION).join("blobs");
    assert_eq!(fs::read_dir(blobs).unwrap().count(), 0);
}

/// Flips bits across the journal's file, and returns the resulting errors. Corruption near the end looks like
/// a crash, and must yield a consistent earlier state, from which the log can be replayed.
fn corruption_yields_an_error_or_one_of(states: &[Content], path: &Path) -> BTreeSet<String> {
    let file = |root: &Path| {
        let current = generation::all(root).unwrap();
        assert_eq!(current.len(), 1);
        generation::path(root, current[0]).join("db")
    };
    let good = fs::read(file(path)).unwrap();
    let mut errors = BTreeSet::new();
    for at in (0..good.len()).step_by(good.len() / 30) {
        let corrupt = path.with_extension("corrupt");
        copy(path, &corrupt);
        let mut bad = good.clone();
        bad[at] ^= 4;
        fs::write(file(&corrupt), bad).unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let read = Directory::open(&corrupt, &identity).and_then(|directory| {
            let state = directory.state();
            let records: Result<BTreeMap<_, _>, _> = state.records().collect();
            Ok((records?, state.position()))
        });
        match read {
            Ok(read) => assert!(states.contains(&read), "bit flipped in byte {at}: {:?}", read.1),
            Err(StorageError::Damaged { what, .. }) => drop(errors.insert(what)),
            Err(other) => panic!("bit flipped in byte {at}: {other}"),
        }
        fs::remove_dir_all(corrupt).unwrap();
    }
    errors
}

#[test]
fn journal_corruption_never_yields_a_partial_batch() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let state = open(&path);
    state.install((0..RECORDS).map(|at| (key(at), value(at, 0))), &key(0)).unwrap();
    let mut states = vec![content(&state)];
    let mut change = |round| {
        if round % 5 == 0 {
            change_in_bulk(&state, round)
        } else {
            change_in_sled(&state, round)
        }
        state.sync().unwrap();
        states.push(content(&state));
    };
    (1..25).for_each(&mut change);
    drop(state);
    let errors = corruption_yields_an_error_or_one_of(&states, &path);
    assert!(!errors.is_empty(), "some of it can't be mistaken for a crash");
}

#[test]
fn corruption_of_mirrored_commits_never_yields_a_partial_state() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let state = filled(&path);
    let (mut round, mut states) = (4, Vec::new());
    // Small batches, so that the last ones share the tail that sled may drop.
    let mut change_once = || {
        let touched = (0..50).map(|nth| (nth * 113 + round) % RECORDS);
        let changes = touched.map(|at| (key(at), Some(value(at, round))));
        state.commit(changes, &key(round)).unwrap();
        round += 1;
        states.push(content(&state));
        true
    };
    assert!(matches!(state.compact(&mut change_once), Ok(Compaction::Done { .. })));
    change_once();
    state.sync().unwrap();
    drop(state);
    // No truncation may yield a state from before the end of the compaction.
    let errors = corruption_yields_an_error_or_one_of(&states[states.len() - 2..], &path);
    assert!(errors.contains("its state has lost its content"), "{errors:?}");
}
