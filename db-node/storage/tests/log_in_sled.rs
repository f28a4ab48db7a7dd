//! Crash recovery and corruption detection of a log in sled.

use std::fs;
use std::path::{Path, PathBuf};

use agora_storage::{Directory, Identity, Log, LogBatch, Medium, StorageError};
use tempfile::{TempDir, tempdir};

fn open_with(root: &Path, medium: Medium) -> Result<Log, StorageError> {
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    Directory::open_with(root, &identity, medium).map(|directory| directory.log())
}

fn open(root: &Path) -> Result<Log, StorageError> {
    open_with(root, Medium::Sled)
}

/// Appends an entry of this size, and stores its position as the vote.
fn append(log: &Log, bytes: usize) {
    let position = log.last().max(log.purged()).unwrap_or(0) + 1;
    let meta = vec![("vote", Some(position.to_be_bytes().to_vec()))];
    let append = vec![(position, vec![position as u8; bytes])];
    log.write(LogBatch { meta, append, ..LogBatch::default() }).unwrap();
}

fn purge_all_but_one(log: &Log) {
    log.write(LogBatch { purge_upto: log.last().map(|last| last - 1), ..LogBatch::default() }).unwrap();
}

type Content = (Option<u64>, Option<Vec<u8>>, Vec<(u64, Vec<u8>)>);

fn content(log: &Log) -> Content {
    (log.purged(), log.meta("vote"), log.read(.., usize::MAX).unwrap())
}

fn segment(root: &Path, number: u64) -> PathBuf {
    root.join("log").join(format!("{number:016x}.sled"))
}

/// A synced log with this many segments.
fn with_segments(root: &Path, segments: u64) -> Log {
    let log = open(root).unwrap();
    while !segment(root, segments).exists() {
        append(&log, 500_000);
    }
    log.sync().unwrap();
    log
}

/// Copies a directory as kill -9 would leave it. Each case needs its own, since sled writes on open.
fn copy_of(root: &Path) -> TempDir {
    let copy = tempdir().unwrap();
    copy_into(root, copy.path());
    copy
}

fn copy_into(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in from.read_dir().unwrap().map(Result::unwrap) {
        match entry.path().is_dir() {
            true => copy_into(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn length(path: &Path) -> usize {
    path.metadata().unwrap().len() as usize
}

/// Opens twice, since sled's recovery modifies the files.
fn is_refused_as_corrupt(root: &Path) -> bool {
    let Err(refused) = open(root) else { return false };
    for refused in [refused, open(root).unwrap_err()] {
        assert!(matches!(refused, StorageError::Damaged { .. }), "{refused}");
        assert!(refused.to_string().contains(&root.display().to_string()), "{refused}");
    }
    true
}

#[test]
fn corruption_of_synced_entries_is_never_skipped() {
    let root = tempdir().unwrap();
    let log = open(root.path()).unwrap();
    for bytes in [10, 20_000, 300].into_iter().cycle().take(60) {
        append(&log, bytes);
        log.sync().unwrap();
    }
    let (written, mut refused) = (content(&log), 0);
    let end = length(&segment(root.path(), 1).join("db"));
    let offsets = || (0..end).step_by(end / 20).chain([end - 100, end - 1]);
    for (at, is_cut) in offsets().flat_map(|at| [(at, false), (at, true)]) {
        let corrupt = copy_of(root.path());
        let path = segment(corrupt.path(), 1).join("db");
        change(&path, |bytes| if is_cut { bytes.truncate(at) } else { bytes[at] ^= 4 });
        match is_refused_as_corrupt(corrupt.path()) {
            true => refused += 1,
            // Much of the file is obsolete page versions.
            false => assert!(content(&open(corrupt.path()).unwrap()) == written, "{at}, {is_cut}"),
        }
    }
    assert!(refused >= offsets().count(), "{refused}");
}

#[test]
fn a_missing_segment_file_is_corruption() {
    let root = tempdir().unwrap();
    let _log = with_segments(root.path(), 3);
    let losses: [fn(&Path); 4] = [
        |segment| fs::remove_dir_all(segment).unwrap(),
        |segment| fs::remove_file(segment.join("db")).unwrap(),
        |segment| fs::remove_file(segment.join("durable")).unwrap(),
        |segment| change(&segment.join("durable"), |bytes| bytes[7] ^= 1),
    ];
    for number in 1..=3 {
        for (which, lose) in losses.iter().enumerate() {
            let corrupt = copy_of(root.path());
            lose(&segment(corrupt.path(), number));
            assert!(is_refused_as_corrupt(corrupt.path()), "loss {which} of segment {number}");
            assert_eq!(segment(corrupt.path(), number).exists(), which > 0, "nothing is cleared away");
        }
    }
}

/// The batch is large enough to be synced partway through.
#[test]
fn a_crash_in_the_middle_of_a_batch_leaves_all_before_it_and_nothing_of_it() {
    let root = tempdir().unwrap();
    let log = open(root.path()).unwrap();
    append(&log, 20_000);
    log.sync().unwrap();
    let (synced, durable) = (content(&log), length(&segment(root.path(), 1).join("db")));
    log.vouch();
    append(&log, 300_000);
    let crashed = copy_of(root.path());
    let written = length(&segment(crashed.path(), 1).join("db"));
    assert!(written > durable + 150_000);
    for cut in (durable..=written).step_by((written - durable) / 8) {
        let left = copy_of(crashed.path());
        change(&segment(left.path(), 1).join("db"), |bytes| bytes.truncate(cut));
        let log = open(left.path()).unwrap();
        assert!(content(&log) == synced, "cut at {cut}");
        // Overwrite the torn range.
        (0..10).for_each(|_| append(&log, 3000));
        log.sync().unwrap();
        assert!(content(&open(copy_of(left.path()).path()).unwrap()) == content(&log), "cut at {cut}");
    }
}

/// As after a leader change. A partially stored batch must have no effect.
#[test]
fn truncating_and_appending_is_atomic_across_a_crash() {
    let root = tempdir().unwrap();
    let log = open(root.path()).unwrap();
    (0..6).for_each(|_| append(&log, 5000));
    log.sync().unwrap();
    let (old, before) = (content(&log), copy_of(root.path()));
    let append = vec![(4, vec![0xaa; 20_000]), (5, vec![0xbb; 20_000])];
    log.write(LogBatch { truncate_after: Some(3), purge_upto: Some(1), append, ..LogBatch::default() })
        .unwrap();
    log.sync().unwrap();
    let (new, after) = (content(&log), copy_of(root.path()));
    assert!(content(&open(copy_of(after.path()).path()).unwrap()) == new && new != old);
    let [durable, written] = [&before, &after].map(|root| length(&segment(root.path(), 1).join("db")));
    let found = (0..=8).map(|eighths| {
        // The sync did not finish, so the watermark is unchanged.
        let left = copy_of(after.path());
        fs::copy(segment(before.path(), 1).join("durable"), segment(left.path(), 1).join("durable")).unwrap();
        change(&segment(left.path(), 1).join("db"), |bytes| {
            bytes.truncate(durable + (written - durable) * eighths / 8)
        });
        let found = content(&open(left.path()).unwrap());
        assert!(found == old || found == new, "{eighths} eighths of it are there");
        found == new
    });
    let are_new: Vec<bool> = found.collect();
    assert!(are_new.is_sorted() && !are_new[0] && are_new[8], "{are_new:?}");
}

#[test]
fn a_crash_during_segment_creation_or_deletion_loses_nothing() {
    let root = tempdir().unwrap();
    let log = with_segments(root.path(), 3);
    let unpurged = copy_of(root.path());
    purge_all_but_one(&log);
    assert!(!segment(root.path(), 2).exists());
    let steps: [&[&str]; 3] = [&[], &["durable"], &["durable", "db"]];
    for gone in steps {
        let left = copy_of(root.path());
        let [first, second, next] = [1, 2, 4].map(|number| segment(left.path(), number));
        for (number, to) in [(1, &first), (2, &second), (2, &next)] {
            copy_into(&segment(unpurged.path(), number), to);
        }
        gone.iter().for_each(|name| fs::remove_file(first.join(name)).unwrap());
        // The next segment's watermark was not yet renamed.
        fs::rename(next.join("durable"), next.join("durable.new")).unwrap();
        let found = open(left.path()).unwrap();
        assert!(content(&found) == content(&log), "{gone:?}");
        purge_all_but_one(&found);
        assert!(![first, second, next].iter().any(|path| path.exists()), "{gone:?}");
    }
}

#[test]
fn a_purged_segment_that_has_come_back_is_obsolete() {
    let root = tempdir().unwrap();
    let log = open(root.path()).unwrap();
    append(&log, 100);
    log.sync().unwrap();
    let early = copy_of(root.path());
    drop(log);
    let log = with_segments(root.path(), 3);
    purge_all_but_one(&log);
    for is_whole in [true, false] {
        let left = copy_of(root.path());
        let first = segment(left.path(), 1);
        copy_into(&segment(early.path(), 1), &first);
        if !is_whole {
            fs::remove_file(first.join("db")).unwrap();
        }
        let found = open(left.path()).unwrap();
        assert!(content(&found) == content(&log), "{is_whole}");
        purge_all_but_one(&found);
        assert!(!first.exists());
    }
}

#[test]
fn a_log_moves_into_sled_and_out_again_and_stays_small() {
    let root = tempdir().unwrap();
    let extensions = || {
        let segments = root.path().join("log").read_dir().unwrap();
        segments.map(|entry| entry.unwrap().path().extension().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let mut before = content(&open_with(root.path(), Medium::Files).unwrap());
    for (medium, extension) in [(Medium::Sled, "sled"), (Medium::Files, "log")] {
        let log = open_with(root.path(), medium).unwrap();
        assert!(content(&log) == before);
        for _ in 0..30 {
            append(&log, 500_000);
            purge_all_but_one(&log);
            assert!(log.disk_bytes() < 20 << 20, "{}", log.disk_bytes());
            assert!(extensions().iter().all(|found| found == extension), "{:?}", extensions());
        }
        log.sync().unwrap();
        before = content(&log);
    }
}
