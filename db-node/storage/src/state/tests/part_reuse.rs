//! Compaction reuses the unchanged parts of a checkpoint.

use std::ops::Range;

use proptest::prelude::*;

use super::*;
use crate::state::checkpoint::PART_BYTES;

/// Four records fill a part.
const RECORD_BYTES: usize = PART_BYTES as usize / 4;

fn large(at: u64) -> (Vec<u8>, Option<Vec<u8>>) {
    (key(at), Some(vec![at as u8; RECORD_BYTES]))
}

/// A state whose parts cover keys 10 to 40, 50 to 80, 90 to 120, and 130 to 160.
fn in_parts(root: &Path) -> StateStore {
    let state = open(root);
    state.install((1..=16).map(|nth| (key(nth * 10), vec![nth as u8; RECORD_BYTES])), b"p").unwrap();
    assert_eq!(state.generation().checkpoint.spans().len(), 4);
    state
}

/// Compacts, checks that the content is unchanged, and returns the number of large records reused.
fn compact(state: &StateStore) -> u64 {
    let before = content(state);
    let Compaction::Done { kept, .. } = state.compact(&mut || true).unwrap() else { panic!("not done") };
    assert!(content(state) == before);
    kept / RECORD_BYTES as u64
}

fn put_small(state: &StateStore, at: u64) {
    state.commit([(key(at), Some(b"v"))].into_iter(), &key(at)).unwrap();
}

fn part(state: &StateStore, index: usize) -> PathBuf {
    generation::path(&state.inner.lock.path, state.generation().number).join(format!("{MANIFEST}-{index}"))
}

#[test]
fn a_part_is_rewritten_only_for_a_change_in_its_key_range() {
    for (at, kept) in [(0, 16), (49, 16), (50, 12), (55, 12), (80, 12), (81, 16), (161, 16)] {
        let root = tempfile::tempdir().unwrap();
        let state = in_parts(root.path());
        put_small(&state, at);
        assert_eq!(compact(&state), kept, "a change of {at}");
    }
}

#[test]
fn a_queue_is_written_at_its_ends_only_and_leaves_no_small_parts_behind() {
    let root = tempfile::tempdir().unwrap();
    let state = open(root.path());
    let add = |records: Range<u64>| state.commit(records.map(large), b"p").unwrap();
    add(0..16);
    compact(&state);
    for round in 0..12 {
        add(16 + round..17 + round);
        state.commit([(key(round), None::<&[u8]>)].into_iter(), b"p").unwrap();
        let (kept, parts) = (compact(&state), state.generation().checkpoint.spans().len());
        assert!(kept >= 11 && parts <= 8, "round {round}: {kept} of 16 records kept, in {parts} parts");
    }
    for round in 0..12 {
        put_small(&state, 100 + round);
        compact(&state);
    }
    assert!(state.generation().checkpoint.spans().len() <= 9);
}

#[test]
fn a_reused_part_takes_no_extra_space() {
    let root = tempfile::tempdir().unwrap();
    let state = in_parts(root.path());
    let (before, mut most) = (state.disk_bytes().unwrap(), 0);
    let compacted = state.compact(&mut || {
        most = most.max(state.disk_bytes().unwrap());
        true
    });
    assert!(matches!(compacted, Ok(Compaction::Done { .. })));
    assert!((before..before + PART_BYTES).contains(&most), "{before} bytes, and {most} meanwhile");
}

#[test]
fn reused_parts_survive_a_crash_or_failure_at_any_step() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let state = in_parts(&path);
    put_small(&state, 55);
    state.sync().unwrap();
    let expected = content(&state);
    for fails_at in [Step::Piece, Step::Durable, Step::Prepared] {
        let full = move |step| if step == fails_at { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) };
        let _watching = watch(full);
        assert!(state.compact(&mut || true).is_err());
    }
    let left = crashed_after_each_step(&path, || assert_eq!(compact(&state), 12));
    drop(state);
    for path in left.into_values().chain([path]) {
        assert!(content(&open(&path)) == expected, "{path:?}");
    }
}

#[test]
fn a_reader_is_unaffected_by_reuse_and_replacement_of_parts() {
    let root = tempfile::tempdir().unwrap();
    let state = in_parts(root.path());
    let (expected, records) = (content(&state).0, state.records());
    assert_eq!(compact(&state), 16);
    state.install([(b"only", b"one")].into_iter(), b"new").unwrap();
    compact(&state);
    assert!(records.map(Result::unwrap).eq(expected));
}

#[test]
fn corruption_in_a_reused_part_is_detected() {
    for cut in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let state = in_parts(root.path());
        let mut bytes = fs::read(part(&state, 2)).unwrap();
        if cut {
            bytes.truncate(99)
        } else {
            bytes[99] ^= 4
        }
        fs::write(part(&state, 2), bytes).unwrap();
        assert!(matches!(state.compact(&mut || true), Err(StorageError::Damaged { .. })));
    }
}

#[test]
fn a_part_that_cannot_be_linked_is_rewritten() {
    for is_replaced in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let state = in_parts(root.path());
        let expected = content(&state);
        fs::remove_file(part(&state, 1)).unwrap();
        if is_replaced {
            fs::write(part(&state, 1), b"another file").unwrap();
        }
        assert_eq!(compact(&state), 12);
        drop(state);
        assert!(content(&open(root.path())) == expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn compaction_preserves_the_state_under_random_changes(
        // Each change removes a key, or gives it a small or a large value.
        rounds in prop::collection::vec(prop::collection::vec((0..36_u64, 0..3_usize), 0..5), 4),
    ) {
        let root = tempfile::tempdir().unwrap();
        let mut expected = content(&in_parts(root.path())).0;
        for (round, changes) in (100..).zip(rounds) {
            let state = open(root.path());
            prop_assert!(content(&state).0 == expected);
            for (at, kind) in changes {
                let value = [None, Some(1), Some(RECORD_BYTES)][kind].map(|bytes| vec![round; bytes]);
                state.commit([(key(at * 5), value.as_ref())].into_iter(), b"p").unwrap();
                match value {
                    Some(value) => expected.insert(key(at * 5), value),
                    None => expected.remove(&key(at * 5)),
                };
            }
            compact(&state);
        }
        prop_assert!(content(&open(root.path())).0 == expected);
    }
}
