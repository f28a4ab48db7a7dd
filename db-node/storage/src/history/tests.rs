use std::fs;

use super::*;
use crate::{Directory, Identity, KeyValue};

const TABLE: u8 = 7;

fn state(root: &Path) -> StateStore {
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    let state = Directory::open(root, &identity).unwrap().state();
    state.set_history_cache_bytes(0);
    state
}

fn key(number: u32) -> Vec<u8> {
    [&[TABLE][..], &number.to_be_bytes()].concat()
}

/// Incompressible, and different for each mark.
fn value(number: u32, mark: u64, bytes: usize) -> Vec<u8> {
    let word =
        |at: usize| xxhash_rust::xxh3::xxh3_64(format!("{number} {mark} {at}").as_bytes()).to_le_bytes();
    (0..bytes / 8).flat_map(word).collect()
}

/// Removes the rows if `bytes` is 0.
fn write(db: &HistoryDb, numbers: std::ops::Range<u32>, mark: u64, bytes: usize) {
    let rows: Vec<_> = numbers.map(|number| (key(number), value(number, mark, bytes))).collect();
    let mut rows = rows.iter().map(|(key, value)| (&key[..], (bytes > 0).then_some(&value[..])));
    db.write(TABLE, &mut rows, mark).unwrap();
}

fn rows(snapshot: &HistoryReader) -> Result<Vec<KeyValue>, StorageError> {
    snapshot
        .scan(&[TABLE], &[TABLE + 1])
        .map(|row| row.map(|(key, value)| (key.into(), value.into())))
        .collect()
}

fn files(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[test]
fn later_writes_win_across_restarts_and_do_not_change_a_snapshot() {
    let (root, mut id) = (tempfile::tempdir().unwrap(), None);
    let expected = |mark| (mark as u32..100).map(|n| (key(n), value(n, mark, 16))).collect::<Vec<_>>();
    for mark in 1..12 {
        let db = HistoryDb::open(&state(root.path()), id).unwrap();
        let before = db.snapshot(TABLE);
        write(&db, 0..mark as u32, mark, 0);
        write(&db, mark as u32..100, mark, 16);
        assert_eq!(before.map(|before| rows(&before).unwrap()), id.map(|_| expected(mark - 1)));
        assert_eq!(
            (rows(&db.snapshot(TABLE).unwrap()).unwrap(), db.marks()),
            (expected(mark), [(TABLE, mark)].into())
        );
        db.keep(true);
        id = Some(db.id());
    }
}

#[test]
fn a_store_is_deleted_unless_it_is_kept_and_named() {
    let root = tempfile::tempdir().unwrap();
    let state = state(root.path());
    let [dropped, leftover, current] = [false, true, true].map(|is_kept| {
        let db = HistoryDb::create(&state);
        write(&db, 0..1, 1, 8);
        db.keep(is_kept);
        (db.id(), db.path())
    });
    assert!(!dropped.1.exists() && leftover.1.exists());
    drop(HistoryDb::open(&state, Some(current.0)).unwrap());
    assert!(!leftover.1.exists() && current.1.exists());
    let missing = HistoryDb::open(&state, Some(dropped.0)).unwrap_err().to_string();
    assert!(
        missing.contains("missing") && missing.contains("replace-node") && current.1.exists(),
        "{missing}"
    );
}

/// A missing mark is corruption too: the caller knows which tables it has written.
#[test]
fn a_flipped_truncated_or_missing_file_never_reads_as_other_rows() {
    let root = tempfile::tempdir().unwrap();
    let [original, copy] = ["original", "copy"].map(|name| state(&root.path().join(name)));
    let db = HistoryDb::create(&original);
    write(&db, 0..200, 1, 64);
    write(&db, 50..100, 2, 64);
    write(&db, 0..20, 3, 0);
    db.keep(true);
    let (id, expected) = (db.id(), rows(&db.snapshot(TABLE).unwrap()).unwrap());
    drop(db);
    let (path, mut detected) = (files::path(&copy.lock().path, id), 0);
    // The journal is large and empty.
    fs::File::options()
        .write(true)
        .open(files::path(&original.lock().path, id).join("0.jnl"))
        .unwrap()
        .set_len(0)
        .unwrap();
    copy_histories(&original, &copy).unwrap();
    let ours = files(&path).into_iter().filter(|file| !file.ends_with("lock"));
    for (file, step) in ours.flat_map(|file| (0..8).map(move |step| (file.clone(), step))) {
        fs::remove_dir_all(&path).unwrap();
        copy_histories(&original, &copy).unwrap();
        let mut bytes = fs::read(&file).unwrap();
        let at = bytes.len().saturating_sub(1) * step / 5;
        match step {
            0..=5 => bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 1 << step),
            _ => bytes.truncate(bytes.len() / 2),
        }
        if step == 7 { fs::remove_file(&file) } else { fs::write(&file, bytes) }.unwrap();
        let read = HistoryDb::open(&copy, Some(id))
            .ok()
            .filter(|db| db.marks() == [(TABLE, 3)].into())
            .and_then(|db| {
                let snapshot = db.snapshot(TABLE)?;
                for (key, value) in &expected {
                    assert_eq!(snapshot.get(key).ok()?.as_deref(), Some(&value[..]), "{file:?}, step {step}");
                }
                rows(&snapshot).ok()
            });
        assert!(read.as_ref().is_none_or(|read| *read == expected), "{file:?}, step {step}");
        detected += usize::from(read.is_none());
    }
    assert!(detected > 30, "{detected}");
}

#[test]
fn the_space_of_an_expired_queue_is_reclaimed() {
    let root = tempfile::tempdir().unwrap();
    let db = HistoryDb::create(&state(root.path()));
    (0..6).for_each(|batch| write(&db, batch * 500..(batch + 1) * 500, 1, 4096));
    assert!(!db.reclaim().unwrap() && history_bytes(root.path()) > 11 << 20);
    write(&db, 0..2900, 2, 0);
    let before = db.snapshot(TABLE).unwrap();
    db.reclaim().unwrap();
    assert_eq!(rows(&before).unwrap().len(), 100);
    let after = db.snapshot(TABLE).unwrap();
    drop(before);
    assert!(!db.reclaim().unwrap());
    assert!(history_bytes(root.path()) < 1 << 20, "{}", history_bytes(root.path()));
    assert_eq!(rows(&after).unwrap().len(), 100);
}

#[test]
fn a_store_keeps_all_its_files_open_only_if_they_are_far_below_the_limit() {
    let cases = [(1024, 0), (16_384, 2047), (16_384, 2048), (u64::MAX, 1 << 20)];
    assert_eq!(
        cases.map(|(limit, files)| engine::open_files_max(limit, files)),
        [Some(128), None, Some(128), None]
    );
}

#[test]
fn erasing_rewrites_only_the_named_table() {
    let root = tempfile::tempdir().unwrap();
    let db = HistoryDb::create(&state(root.path()));
    write(&db, 0..200, 1, 64);
    write(&db, 0..1, 2, 0);
    db.write(TABLE + 1, &mut std::iter::empty(), 2).unwrap();
    let before = files::table_files(root.path());
    for (table, left) in [(TABLE + 1, before), (TABLE, before - 1)] {
        db.erase(table, &mut || true).unwrap();
        assert_eq!(files::table_files(root.path()), left);
    }
}

#[test]
fn erasing_drops_an_overwritten_value() {
    let root = tempfile::tempdir().unwrap();
    let db = HistoryDb::create(&state(root.path()));
    let is_stored = |mark| {
        let has_it = |file| fs::read(file).unwrap().windows(64).any(|it| it == value(0, mark, 64));
        files(&db.path().join("keyspaces/1/tables")).into_iter().any(has_it)
    };
    write(&db, 0..1, 1, 64);
    write(&db, 0..1, 2, 64);
    assert_eq!([1, 2].map(is_stored), [true, true]);
    db.erase(TABLE, &mut || true).unwrap();
    assert_eq!([1, 2].map(is_stored), [false, true]);
}

#[test]
fn a_failed_rewrite_is_not_repeated() {
    let root = tempfile::tempdir().unwrap();
    let db = HistoryDb::create(&state(root.path()));
    write(&db, 0..2000, 1, 64);
    let file = files(&db.path().join("keyspaces/1/tables")).remove(0);
    write(&db, 0..1, 2, 0);
    let mut bytes = fs::read(&file).unwrap();
    bytes[60_000] ^= 1;
    fs::write(file, bytes).unwrap();
    assert!(db.erase(TABLE, &mut || true).unwrap_err().damage().is_some());
    let before = files::table_files(root.path());
    assert!(db.erase(TABLE, &mut || true).unwrap_err().to_string().contains("restart the node"));
    assert_eq!(files::table_files(root.path()), before);
}
