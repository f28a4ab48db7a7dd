//! Opening a data directory that is intact, foreign, corrupt or in use.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use agora_storage::{Directory, Identity, LogBatch, StorageError};

fn identity(node: &str) -> Identity {
    Identity { cluster: "agora".into(), node: node.into(), database: "product".into() }
}

fn open(path: &Path) -> Result<Directory, StorageError> {
    Directory::open(path, &identity("product-1"))
}

fn entry(position: u64) -> (u64, Vec<u8>) {
    (position, format!("entry {position}").into_bytes())
}

/// The error must name the directory and both remedies.
fn assert_names_remedies(refused: &StorageError, path: &Path) {
    let text = refused.to_string();
    assert!(text.contains(&path.display().to_string()), "{text}");
    assert!(text.contains("agora replace-node") && text.contains("agora recover"), "{text}");
}

#[test]
fn writes_survive_reopening() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    {
        let directory = open(&path).unwrap();
        let log = directory.log();
        let meta = vec![("vote", Some(b"v1".to_vec())), ("other", Some(b"x".to_vec()))];
        log.write(LogBatch { meta, append: (5..9).map(entry).collect(), ..LogBatch::default() }).unwrap();
        log.write(LogBatch { meta: vec![("other", None)], purge_upto: Some(5), ..LogBatch::default() })
            .unwrap();
        log.sync().unwrap();
        let state = directory.state();
        state.commit([(b"a", Some(b"1")), (b"b", Some(b"2"))].into_iter(), b"p1").unwrap();
        state.commit([(b"a", None::<&[u8]>)].into_iter(), b"p2").unwrap();
        state.sync().unwrap();
    }
    let directory = open(&path).unwrap();
    let log = directory.log();
    assert_eq!((log.first(), log.last(), log.purged()), (Some(6), Some(8), Some(5)));
    assert_eq!(log.read(.., usize::MAX).unwrap(), (6..9).map(entry).collect::<Vec<_>>());
    assert_eq!(log.meta("vote").as_deref(), Some(&b"v1"[..]));
    assert_eq!(log.meta("other"), None);
    let state = directory.state();
    assert_eq!(state.position().as_deref(), Some(&b"p2"[..]));
    assert_eq!(state.records().map(Result::unwrap).collect::<Vec<_>>(), [(b"b".to_vec(), b"2".to_vec())]);
}

#[test]
fn a_disk_that_was_just_formatted_is_empty() {
    let disk = tempfile::tempdir().unwrap();
    fs::create_dir(disk.path().join("lost+found")).unwrap();
    let first = open(disk.path()).unwrap().disk();
    assert_eq!(open(disk.path()).unwrap().disk(), first);
}

#[test]
fn a_directory_keeps_its_disk_id_and_its_successor_gets_another() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let first = open(&path).unwrap().disk();
    assert_eq!(open(&path).unwrap().disk(), first);
    fs::remove_dir_all(&path).unwrap();
    assert_ne!(open(&path).unwrap().disk(), first);
}

#[test]
fn a_directory_is_open_once_at_a_time() {
    let root = tempfile::tempdir().unwrap();
    let directory = open(root.path()).unwrap();
    let log = directory.log();
    drop(directory);
    let refused = open(root.path()).unwrap_err();
    assert!(matches!(refused, StorageError::InUse { .. }), "{refused}");
    assert!(refused.to_string().contains(&root.path().display().to_string()), "{refused}");
    drop(log);
    open(root.path()).unwrap();
}

#[test]
fn another_nodes_directory_is_refused_and_left_alone() {
    let root = tempfile::tempdir().unwrap();
    drop(open(root.path()).unwrap());
    let refused = Directory::open(root.path(), &identity("product-2")).unwrap_err();
    assert!(matches!(refused, StorageError::Foreign { .. }), "{refused}");
    let text = refused.to_string();
    assert!(text.contains("product-1") && text.contains("product-2"), "{text}");
    assert!(
        text.contains(&root.path().display().to_string()) && text.contains("its own directory"),
        "{text}"
    );
    open(root.path()).unwrap();
}

#[test]
fn an_unrelated_directory_is_refused_and_left_alone() {
    let root = tempfile::tempdir().unwrap();
    fs::write(root.path().join("thesis.tex"), "precious").unwrap();
    let refused = open(root.path()).unwrap_err();
    assert!(matches!(refused, StorageError::NotADataDirectory { .. }), "{refused}");
    assert_names_remedies(&refused, root.path());
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
}

/// All files with their contents, ignoring the data and snapshots that sled writes on every open.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        match path.file_stem().and_then(|stem| stem.to_str()) {
            _ if path.is_dir() => found.extend(files(&path)),
            Some("snap") => {}
            Some("db") => drop(found.insert(path, Vec::new())),
            _ => drop(found.insert(path.clone(), fs::read(path).unwrap())),
        }
    }
    found
}

#[test]
fn a_missing_file_is_corruption_and_never_a_fresh_start() {
    for lost in ["identity", "log", "state-1", "log/0000000000000001.log", "state-1/db", "state-1/base"] {
        let root = tempfile::tempdir().unwrap();
        drop(open(root.path()).unwrap());
        let path = root.path().join(lost);
        if path.is_dir() {
            fs::remove_dir_all(path).unwrap()
        } else {
            fs::remove_file(path).unwrap()
        }
        let before = files(root.path());
        let refused = open(root.path()).unwrap_err();
        assert!(files(root.path()) == before, "without {lost} something was changed");
        let is_expected =
            matches!(refused, StorageError::Damaged { .. } | StorageError::NotADataDirectory { .. });
        assert!(is_expected, "without {lost}: {refused}");
        assert_names_remedies(&refused, root.path());
    }
}

fn edit_identity(directory: &Path, old: &str, new: &str) {
    let path = directory.join("identity");
    let body = fs::read_to_string(&path).unwrap().split_once("checksum").unwrap().0.replace(old, new);
    fs::write(path, format!("{body}checksum = {:08x}\n", crc32fast::hash(body.as_bytes()))).unwrap();
}

#[test]
fn an_unsupported_format_is_refused_and_left_untouched() {
    for format in (3..10).chain([13]) {
        let root = tempfile::tempdir().unwrap();
        // Opening would delete the scratch file, recreate the lock file and write to sled's file.
        fs::write(open(root.path()).unwrap().scratch().unwrap().join("spool"), "data").unwrap();
        fs::remove_file(root.path().join("lock")).unwrap();
        let database = root.path().join("state-1/db");
        fs::remove_file(&database).unwrap();
        fs::write(&database, "another format").unwrap();
        edit_identity(root.path(), "format = 11", &format!("format = {format}"));
        let before = files(root.path());

        let refused = open(root.path()).unwrap_err();
        assert!(matches!(refused, StorageError::UnknownFormat { .. }), "{refused}");
        let expected =
            format!("{} has format {format}, but this program reads formats 10 to 12", root.path().display());
        assert!(refused.to_string().contains(&expected), "{refused}");
        assert!(files(root.path()) == before, "format {format}");
        assert_eq!(fs::read(database).unwrap(), b"another format");
    }
}

#[test]
fn an_interrupted_creation_starts_over() {
    let root = tempfile::tempdir().unwrap();
    drop(open(root.path()).unwrap());
    let path = root.path().join("identity");
    edit_identity(root.path(), "phase = complete", "phase = creating");
    fs::remove_dir_all(root.path().join("state-1")).unwrap();
    let directory = open(root.path()).unwrap();
    assert_eq!(directory.log().last(), None);
    assert!(fs::read_to_string(&path).unwrap().contains("phase = complete"));
}

#[test]
fn a_state_is_replaced_atomically() {
    let root = tempfile::tempdir().unwrap();
    let records = |state: &agora_storage::StateStore| state.records().map(Result::unwrap).collect::<Vec<_>>();
    {
        let state = open(root.path()).unwrap().state();
        state.commit([(b"old", Some(b"1"))].into_iter(), b"p1").unwrap();
        state.sync().unwrap();
        let mut abandoned = state.stage().unwrap();
        abandoned.put(b"never", b"seen").unwrap();
    }
    {
        let state = open(root.path()).unwrap().state();
        assert_eq!(records(&state), [(b"old".to_vec(), b"1".to_vec())]);
        let new = (0..5000_u32).map(|number| (number.to_be_bytes(), [7; 100]));
        state.install(new, b"p9").unwrap();
    }
    let state = open(root.path()).unwrap().state();
    assert_eq!(state.position().as_deref(), Some(&b"p9"[..]));
    assert_eq!(records(&state).len(), 5000);
    state.commit([(b"more", Some(b"1"))].into_iter(), b"p10").unwrap();
    assert_eq!(records(&state).len(), 5001);
}
