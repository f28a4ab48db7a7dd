//! Crash recovery and corruption detection of a log in files.

use std::fs;
use std::path::{Path, PathBuf};

use agora_storage::{Directory, Identity, Log, LogBatch, StorageError};
use proptest::prelude::*;
use proptest::sample::Index;

fn open(root: &Path) -> Result<Log, StorageError> {
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    Directory::open(root, &identity).map(|directory| directory.log())
}

fn append(entries: impl IntoIterator<Item = (u64, usize)>) -> LogBatch {
    let append = entries.into_iter().map(|(position, bytes)| (position, vec![position as u8 | 1; bytes]));
    LogBatch { append: append.collect(), ..LogBatch::default() }
}

fn segment(root: &Path, number: u64) -> PathBuf {
    root.join("log").join(format!("{number:016x}.log"))
}

/// The size of a frame's header.
const HEADER_BYTES: usize = 20;

/// The end of a segment's frames, excluding a sync marker. Parses them, since a frame may end in zeros.
fn end(path: &Path) -> usize {
    let bytes = fs::read(path).unwrap();
    let (mut at, mut end) = (0, 0);
    while bytes[at..].starts_with(b"agl1") {
        let length = u32::from_be_bytes(bytes[at + 4..at + 8].try_into().unwrap());
        at += HEADER_BYTES + length as usize;
        end = if length > 0 { at } else { end };
    }
    end
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// A synced log with this many segments, of 1 MiB entries.
fn with_segments(root: &Path, segments: u64) -> Log {
    let log = open(root).unwrap();
    let mut position = 1;
    while !segment(root, segments).exists() {
        log.write(append([(position, 1 << 20)])).unwrap();
        position += 1;
    }
    log.sync().unwrap();
    log
}

fn refused_as_corrupt(root: &Path) -> String {
    let refused = open(root).unwrap_err();
    assert!(matches!(refused, StorageError::Damaged { .. }), "{refused}");
    assert!(refused.to_string().contains(&root.display().to_string()), "{refused}");
    refused.to_string()
}

#[test]
fn a_corrupt_durable_frame_is_refused_and_left_untouched() {
    let root = tempfile::tempdir().unwrap();
    let log = open(root.path()).unwrap();
    for position in 1..4 {
        log.write(append([(position, 20_000)])).unwrap();
        log.sync().unwrap();
    }
    log.vouch();
    drop(log);
    let path = segment(root.path(), 1);
    let good = fs::read(&path).unwrap();
    for at in [0, 10, 100, 5_000, 21_000, 40_000, 60_000] {
        change(&path, |bytes| bytes[at] ^= 1);
        refused_as_corrupt(root.path());
        assert_eq!(fs::read(&path).unwrap().len(), good.len());
        fs::write(&path, &good).unwrap();
    }
    assert_eq!(open(root.path()).unwrap().last(), Some(3));
}

#[test]
fn a_truncated_file_is_refused_and_left_untouched() {
    for (entries, bytes) in [(100, 20_000), (3, 1 << 20)] {
        let root = tempfile::tempdir().unwrap();
        let log = open(root.path()).unwrap();
        let path = segment(root.path(), 1);
        let mut ends = vec![end(&path)];
        for position in 1..=entries {
            log.write(append([(position, bytes)])).unwrap();
            log.sync().unwrap();
            ends.extend((position < 3).then(|| end(&path)));
        }
        drop(log);
        let (good, end) = (fs::read(&path).unwrap(), end(&path));
        let near_headers = ends.into_iter().flat_map(|end| [0, 1, 6, 9, HEADER_BYTES].map(|more| end + more));
        for length in (0..end).step_by(299_999).chain(near_headers).chain([1 << 20, end - 1]) {
            fs::write(&path, &good[..length]).unwrap();
            refused_as_corrupt(root.path());
            assert!(fs::read(&path).unwrap() == good[..length]);
        }
        assert!(refused_as_corrupt(root.path()).contains("is truncated"));
        fs::write(&path, &good).unwrap();
        assert_eq!(open(root.path()).unwrap().last(), Some(entries));
    }
}

#[test]
fn losing_unsynced_preallocation_loses_no_entry() {
    let root = tempfile::tempdir().unwrap();
    let path = segment(root.path(), 1);
    let length = || fs::metadata(&path).unwrap().len() as usize;
    for _ in 0..4 {
        let log = open(root.path()).unwrap();
        let (synced, durable) = (log.last(), length());
        while length() == durable {
            log.write(append([(log.last().unwrap_or(0) + 1, 100_000)])).unwrap();
        }
        let written = log.last();
        assert!(written > synced);
        drop(log);
        change(&path, |bytes| bytes.truncate(durable));
        let log = open(root.path()).unwrap();
        assert_eq!(log.last(), written);
        log.write(append([(written.unwrap() + 1, 600_000)])).unwrap();
    }
}

#[test]
fn an_entry_that_changes_under_an_open_log_is_reported_and_not_served() {
    let root = tempfile::tempdir().unwrap();
    let log = open(root.path()).unwrap();
    log.write(append((1..4).map(|position| (position, 20_000)))).unwrap();
    change(&segment(root.path(), 1), |bytes| bytes[30_000] ^= 1);
    assert_eq!(log.read(1..2, usize::MAX).unwrap().len(), 1, "the entry before it is sound");
    let refused = log.read(.., usize::MAX).unwrap_err();
    assert!(matches!(refused, StorageError::Damaged { .. }), "{refused}");
    assert!(refused.to_string().contains("log position 2"), "{refused}");
}

#[test]
fn a_missing_segment_is_corruption() {
    let root = tempfile::tempdir().unwrap();
    drop(with_segments(root.path(), 4));
    for lost in 1..=4 {
        let (path, kept) = (segment(root.path(), lost), root.path().join("kept"));
        fs::rename(&path, &kept).unwrap();
        refused_as_corrupt(root.path());
        fs::rename(&kept, &path).unwrap();
    }
    open(root.path()).unwrap();
    fs::write(root.path().join("log/notes.txt"), "what is this?").unwrap();
    assert!(refused_as_corrupt(root.path()).contains("notes.txt"));
}

#[test]
fn a_crash_during_segment_creation_loses_nothing() {
    let root = tempfile::tempdir().unwrap();
    let log = with_segments(root.path(), 2);
    let last = log.last().unwrap();
    drop(log);
    // The third segment has only part of its first frame.
    let first_frame = fs::read(segment(root.path(), 2)).unwrap();
    for bytes in [0, 5, 30] {
        fs::write(segment(root.path(), 3), &first_frame[..bytes]).unwrap();
        let log = open(root.path()).unwrap();
        assert_eq!(log.last(), Some(last));
        assert!(!segment(root.path(), 3).exists());
    }
    // The second segment exists, but the first lacks its end-of-segment frame.
    let first = segment(root.path(), 1);
    let first_end = end(&first);
    change(&first, |bytes| bytes[first_end - 21..].fill(0));
    open(root.path()).unwrap();
    // Recovery has added that frame.
    fs::remove_file(segment(root.path(), 2)).unwrap();
    refused_as_corrupt(root.path());
}

#[test]
fn a_last_segment_without_its_first_frame_is_corruption() {
    let root = tempfile::tempdir().unwrap();
    drop(with_segments(root.path(), 3));
    let path = segment(root.path(), 3);
    for left in [vec![], vec![0; 2 << 20]] {
        fs::write(&path, &left).unwrap();
        refused_as_corrupt(root.path());
        assert_eq!(fs::read(&path).unwrap(), left);
    }
}

#[test]
fn purging_deletes_segments_and_preserves_the_rest() {
    let root = tempfile::tempdir().unwrap();
    let log = open(root.path()).unwrap();
    let meta = vec![("vote", Some(b"v1".to_vec()))];
    log.write(LogBatch { meta, ..append([(1, 10)]) }).unwrap();
    for position in 2..200 {
        log.write(append([(position, 1 << 20)])).unwrap();
        if position % 10 == 0 {
            log.write(LogBatch {
                truncate_after: Some(position - 3),
                ..append([(position - 2, 7), (position - 1, 7), (position, 7)])
            })
            .unwrap();
        }
        if position > 40 {
            log.write(LogBatch { purge_upto: Some(position - 30), ..LogBatch::default() }).unwrap();
        }
        assert!(log.disk_bytes() < 70 << 20, "{}", log.disk_bytes());
    }
    assert!(!segment(root.path(), 1).exists());
    let found = (log.first(), log.last(), log.purged(), log.meta("vote"));
    let entries = log.read(.., usize::MAX).unwrap();
    assert_eq!(found, (Some(170), Some(199), Some(169), Some(b"v1".to_vec())));
    drop(log);
    let log = open(root.path()).unwrap();
    assert_eq!((log.first(), log.last(), log.purged(), log.meta("vote")), found);
    assert!(log.read(.., usize::MAX).unwrap() == entries);
}

#[test]
fn a_crash_during_segment_deletion_loses_nothing() {
    const SEGMENTS: u64 = 5;
    let root = tempfile::tempdir().unwrap();
    let log = with_segments(root.path(), SEGMENTS);
    let path = |number| segment(root.path(), number);
    let complete: Vec<_> = (1..SEGMENTS).map(|number| (number, fs::read(path(number)).unwrap())).collect();
    let purge = LogBatch { purge_upto: log.last().map(|last| last - 1), ..LogBatch::default() };
    log.write(purge.clone()).unwrap();
    let left = content(&log);
    assert_eq!(left.1.len(), 1);
    drop(log);
    for removed in 0..complete.len() {
        assert!((1..SEGMENTS).all(|number| !path(number).exists()), "{removed}");
        // Simulates a crash after `removed` deletions.
        complete[removed..].iter().for_each(|(number, bytes)| fs::write(path(*number), bytes).unwrap());
        let log = open(root.path()).unwrap();
        assert!(content(&log) == left, "{removed}");
        log.write(purge.clone()).unwrap();
    }
}

/// The files of a log, as one pass of a copy finds them.
fn copy_pass(root: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(root.join("log")).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn a_purged_segment_that_has_come_back_is_obsolete_but_a_gap_in_the_rest_is_not() {
    let root = tempfile::tempdir().unwrap();
    let path = |number| segment(root.path(), number);
    // Each pass catches its last segment half written.
    let mut passes = [1, 2, 3]
        .map(|segments| {
            let log = open(root.path()).unwrap();
            while !path(segments).exists() || log.last().is_none() {
                log.write(append([(log.last().unwrap_or(0) + 1, 1 << 20)])).unwrap();
            }
            copy_pass(root.path())
        })
        .to_vec();
    // This one read a file while it was being written.
    passes.push(passes[2].clone());
    passes[3].iter_mut().for_each(|(_, bytes)| bytes[100] ^= 1);
    let log = open(root.path()).unwrap();
    let mut purge = LogBatch::default();
    while !path(6).exists() {
        if !path(4).exists() {
            purge.purge_upto = log.last();
        }
        log.write(append([(log.last().unwrap() + 1, 1 << 20)])).unwrap();
    }
    log.write(purge.clone()).unwrap();
    let expected = content(&log);
    drop(log);
    for (number, pass) in passes.iter().enumerate() {
        assert_eq!([1, 2, 3, 4].map(|number| path(number).exists()), [false, false, false, true]);
        pass.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
        for lost in [4, 5, 6] {
            fs::rename(path(lost), root.path().join("kept")).unwrap();
            refused_as_corrupt(root.path());
            fs::rename(root.path().join("kept"), path(lost)).unwrap();
        }
        let log = open(root.path()).unwrap();
        assert!(content(&log) == expected, "{number}");
        log.verify(&mut || true).unwrap();
        assert!(path(1).exists(), "opening deletes nothing");
        log.write(purge.clone()).unwrap();
    }
}

#[test]
fn segments_with_entries_beyond_the_purge_are_not_obsolete() {
    let [root, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let log = with_segments(other.path(), 3);
    log.write(LogBatch { purge_upto: log.last(), ..LogBatch::default() }).unwrap();
    log.sync().unwrap();
    open(root.path()).unwrap().write(append([(1000, 10)])).unwrap();
    fs::copy(segment(other.path(), 3), segment(root.path(), 3)).unwrap();
    refused_as_corrupt(root.path());
}

#[test]
fn a_value_that_was_removed_does_not_come_back_with_its_segment() {
    let root = tempfile::tempdir().unwrap();
    let log = open(root.path()).unwrap();
    let set = |value| log.write(LogBatch { meta: vec![("vote", value)], ..LogBatch::default() }).unwrap();
    set(Some(vec![1]));
    let pass = copy_pass(root.path());
    set(None);
    log.seal().and_then(|_| log.remove_purged()).unwrap();
    drop(log);
    pass.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    assert_eq!(open(root.path()).unwrap().meta("vote"), None);
}

#[test]
fn segments_are_deleted_oldest_first_and_failures_are_retried() {
    let root = tempfile::tempdir().unwrap();
    let log = with_segments(root.path(), 5);
    let path = |number| segment(root.path(), number);
    let purge = LogBatch { purge_upto: log.last().map(|last| last - 1), ..LogBatch::default() };
    // A directory in its place makes the deletion fail.
    fs::remove_file(path(2)).unwrap();
    fs::create_dir(path(2)).unwrap();
    log.write(purge.clone()).unwrap_err();
    assert_eq!([1, 3, 4].map(|number| path(number).exists()), [false, true, true]);
    fs::remove_dir(path(2)).unwrap();
    log.write(purge).unwrap();
    assert_eq!([3, 4, 5].map(|number| path(number).exists()), [false, false, true]);
}

#[derive(Clone, Debug)]
enum Step {
    Append(Vec<usize>),
    /// Replaces up to this many of the last entries with one of this size.
    Replace(u64, usize),
    Purge(u64),
    Sync,
}

/// The effect of a crash on unsynced bytes.
#[derive(Clone, Debug)]
enum Crash {
    LostFrom(Index),
    ZeroesFrom(Index, Index),
    Flip(Index),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => proptest::collection::vec(0_usize..3000, 1..4).prop_map(Step::Append),
        1 => (1_u64..6, 0_usize..500).prop_map(|(entries, bytes)| Step::Replace(entries, bytes)),
        1 => (0_u64..4).prop_map(Step::Purge),
        2 => Just(Step::Sync),
    ]
}

fn crash() -> impl Strategy<Value = Crash> {
    prop_oneof![
        any::<Index>().prop_map(Crash::LostFrom),
        any::<(Index, Index)>().prop_map(|(from, to)| Crash::ZeroesFrom(from, to)),
        any::<Index>().prop_map(Crash::Flip),
    ]
}

type Content = (Option<u64>, Vec<(u64, Vec<u8>)>);

fn content(log: &Log) -> Content {
    (log.purged(), log.read(.., usize::MAX).unwrap())
}

fn batch(log: &Log, step: &Step) -> LogBatch {
    let next = log.last().max(log.purged()).map_or(1, |last| last + 1);
    match step {
        Step::Append(sizes) => append((next..).zip(sizes.iter().copied())),
        Step::Replace(entries, bytes) => match log.first() {
            Some(first) => {
                let since = next.saturating_sub(*entries).max(first);
                LogBatch { truncate_after: Some(since - 1), ..append([(since, *bytes)]) }
            }
            None => append([(next, *bytes)]),
        },
        Step::Purge(beyond) => {
            LogBatch { purge_upto: Some(log.purged().unwrap_or(0) + beyond), ..LogBatch::default() }
        }
        Step::Sync => LogBatch::default(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// Recovery yields a prefix of whole batches that includes all synced ones, and the log accepts further
    /// writes.
    #[test]
    fn a_crash_leaves_a_prefix_with_all_that_was_synced(
        steps in proptest::collection::vec(step(), 1..20),
        crash in crash(),
    ) {
        let root = tempfile::tempdir().unwrap();
        let log = open(root.path()).unwrap();
        let path = segment(root.path(), 1);
        // The valid outcomes of a crash, starting with the durable state.
        let mut possible = vec![content(&log)];
        let mut durable = end(&path);
        for step in &steps {
            if let Step::Sync = step {
                log.sync().unwrap();
                log.vouch();
                possible = vec![content(&log)];
                durable = end(&path);
            } else {
                log.write(batch(&log, step)).unwrap();
                possible.push(content(&log));
            }
        }
        drop(log);
        let written = end(&path);
        let place = |index: &Index| durable + index.index(written - durable + 1);
        change(&path, |bytes| match &crash {
            // Zeroed rather than truncated, since writes stay within the durable length.
            Crash::LostFrom(at) => bytes[place(at)..].fill(0),
            Crash::ZeroesFrom(from, to) => {
                let (from, to) = (place(from), place(to));
                bytes[from.min(to)..from.max(to)].fill(0);
            }
            Crash::Flip(at) if written > durable => bytes[place(at).min(written - 1)] ^= 8,
            Crash::Flip(_) => {}
        });
        let log = open(root.path()).unwrap();
        let found = content(&log);
        prop_assert!(possible.contains(&found), "{found:?}");
        log.write(batch(&log, &Step::Append(vec![5, 6]))).unwrap();
        let further = content(&log);
        drop(log);
        prop_assert!(content(&open(root.path()).unwrap()) == further);
    }
}
