//! What happens to the files of an open directory: rot, erasure and deletion.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use agora_storage::{Directory, HistoryDb, Identity, LogBatch, Medium, StorageError};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tempfile::tempdir;

/// No four bytes of it repeat, so compression leaves it as it is.
const SECRET: &[u8] = b"7 Quixotry Wharf";
const TABLE: u8 = 7;
const INDEX: u8 = 140;

fn open(path: &Path, medium: Medium) -> Directory {
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    Directory::open_with(path, &identity, medium).unwrap()
}

fn append(directory: &Directory, entry: Vec<u8>) {
    let log = directory.log();
    let append = vec![(log.last().max(log.purged()).unwrap_or(0) + 1, entry)];
    log.write(LogBatch { append, ..LogBatch::default() }).and_then(|()| log.sync()).unwrap();
}

fn purge(directory: &Directory) {
    directory.log().write(LogBatch { purge_upto: directory.log().last(), ..LogBatch::default() }).unwrap();
}

fn commit(directory: &Directory, key: &str, value: Option<&[u8]>) {
    let state = directory.state();
    state.commit([(key, value)].into_iter(), b"p").and_then(|()| state.sync()).unwrap();
}

fn put(history: &HistoryDb, table: u8, value: Option<&[u8]>) -> Result<(), StorageError> {
    history.write(table, &mut [(&[table][..], value)].into_iter(), 1)
}

/// A directory with the secret in every kind of file.
fn filled(path: &Path, medium: Medium) -> (Directory, HistoryDb) {
    let directory = open(path, medium);
    append(&directory, SECRET.into());
    directory.state().install([("checkpoint", SECRET)].into_iter(), b"p").unwrap();
    commit(&directory, "bulk", Some(&SECRET.repeat(11_000)));
    commit(&directory, "journal", Some(SECRET));
    let history = HistoryDb::create(&directory.state());
    put(&history, TABLE, Some(SECRET)).and_then(|()| put(&history, INDEX, Some(b"id"))).unwrap();
    (directory, history)
}

fn scrub(directory: &Directory, history: &HistoryDb) -> Result<(), StorageError> {
    directory.log().seal()?;
    directory.log().verify(&mut || true)?;
    directory.state().scrub(&mut || true)?;
    history.verify(&mut || true)
}

/// All files but fjall's journal, which is large and empty.
fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(path).into_iter().flatten().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match fs::read(&path) {
        Ok(bytes) => [(path, bytes)].into(),
        Err(_) => files(&path),
    };
    entries.filter(|path| !path.ends_with("0.jnl")).flat_map(read).collect()
}

fn find_secret(bytes: &[u8]) -> Option<usize> {
    bytes.windows(SECRET.len()).position(|window| window == SECRET)
}

#[test]
fn a_scrub_finds_a_flipped_bit_in_any_file_despite_the_caches_and_the_mark_lasts() {
    let of_state = ["1.log", "1.sled/db", "/identity", "state-2/base", "state-2/db", "/base-0", "/bulk"];
    let of_history = ["keyspaces/0/tables/", "keyspaces/1/tables/", "keyspaces/2/tables/", "/version"];
    for name in of_state.into_iter().chain(of_history) {
        let (root, medium) =
            (tempdir().unwrap(), if name.contains("sled") { Medium::Sled } else { Medium::Files });
        let (directory, history) = filled(root.path(), medium);
        history.latest(TABLE).unwrap().get(&[TABLE]).unwrap();
        let (path, bytes) =
            files(root.path()).into_iter().find(|(path, _)| path.to_str().unwrap().contains(name)).unwrap();
        let at = find_secret(&bytes).unwrap_or(bytes.len() / 2);
        let file = File::options().write(true).open(path).unwrap();
        file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
        let scrubbed = scrub(&directory, &history);
        assert!(matches!(scrubbed, Err(StorageError::Damaged { .. })), "{name}: {scrubbed:?}");
        let cause = directory.damage().expect(name);
        directory.save_mark().unwrap();
        file.write_all_at(&[bytes[at]], at as u64).unwrap();
        drop((directory, history));
        assert_eq!(open(root.path(), medium).damage(), Some(cause));
    }
}

/// Replaces a file by one whose reads fail with EIO: this process has nothing mapped at address 0.
#[cfg(target_os = "linux")]
fn make_unreadable(path: &Path) {
    fs::remove_file(path).unwrap();
    std::os::unix::fs::symlink("/proc/self/mem", path).unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn an_unreadable_sector_marks_the_directory_in_a_scrub_and_at_a_start() {
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    for name in ["log/0000000000000001.sled/db", "state-2/db", "state-2/conf", "identity"] {
        let root = tempdir().unwrap();
        let (directory, history) = filled(root.path(), Medium::Sled);
        make_unreadable(&root.path().join(name));
        scrub(&directory, &history).unwrap_err();
        assert!(directory.damage().expect(name).contains("os error 5"), "{name}");
        drop((directory, history));

        let root = tempdir().unwrap();
        drop(filled(root.path(), Medium::Sled));
        make_unreadable(&root.path().join(name));
        let refused = Directory::open(root.path(), &identity).unwrap_err();
        Directory::mark_unopened(root.path(), &refused).unwrap();
        assert!(
            fs::read_to_string(root.path().join("damaged")).expect(name).contains("os error 5"),
            "{name}"
        );
    }
}

#[test]
fn scrubs_beside_writes_and_purges_find_nothing_and_lose_nothing() {
    for medium in [Medium::Files, Medium::Sled] {
        let root = tempdir().unwrap();
        drop(filled(root.path(), medium));
        let (directory, mut rounds) = (open(root.path(), medium), 0);
        let history = HistoryDb::create(&directory.state());
        std::thread::scope(|scope| {
            let scrubs = scope.spawn(|| (0..6).for_each(|_| scrub(&directory, &history).unwrap()));
            while !scrubs.is_finished() {
                rounds += 1;
                if rounds % 20 == 0 {
                    purge(&directory);
                }
                append(&directory, vec![1; 30_000]);
                commit(&directory, &rounds.to_string(), Some(&[1; 9000]));
                put(&history, TABLE, Some(b"row")).unwrap();
                assert!(!directory.is_deleted());
            }
        });
        assert_eq!(directory.damage(), None);
        drop((directory, history));
        let directory = open(root.path(), medium);
        assert_eq!(
            (directory.log().last(), directory.state().records().count()),
            (Some(rounds as u64 + 1), rounds + 3)
        );
    }
}

#[test]
fn removed_data_leaves_every_file_once_its_last_reader_is_done() {
    for medium in [Medium::Files, Medium::Sled] {
        let root = tempdir().unwrap();
        let (directory, history) = filled(root.path(), medium);
        let copies = || files(root.path()).values().filter_map(|bytes| find_secret(bytes)).count();
        let mut reader = history.snapshot(TABLE);
        ["checkpoint", "bulk", "journal"].into_iter().for_each(|key| commit(&directory, key, None));
        put(&history, TABLE, None).unwrap();
        purge(&directory);
        assert!(copies() >= 5);
        scrub(&directory, &history).and_then(|()| directory.log().remove_purged()).unwrap();
        let mut steps = 0;
        let mut pace = || {
            steps += 1;
            reader.take_if(|_| steps == 2).is_none_or(|reader| reader.get(&[TABLE]).unwrap().is_some())
        };
        history.erase(TABLE, &mut pace).unwrap();
        assert_eq!(copies(), 0);
    }
}

#[test]
fn a_deleted_directory_stays_usable_and_its_path_is_left_alone() {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
    let mishaps: [fn(&Path); 5] = [
        |path| fs::rename(path, path.with_extension("moved")).unwrap(),
        |path| {
            fs::rename(path, path.with_extension("moved")).unwrap();
            drop(open(path, Medium::Files));
        },
        // A compaction may be creating files meanwhile.
        |path| while fs::remove_dir_all(path).is_err() {},
        |path| fs::remove_dir_all(path.join("log")).unwrap(),
        |path| fs::remove_dir_all(path.join("state-2")).unwrap(),
    ];
    for (mishap, medium) in mishaps.into_iter().zip([Medium::Sled, Medium::Files].into_iter().cycle()) {
        let root = tempdir().unwrap();
        let path = &root.path().join("node");
        let (directory, history) = filled(path, medium);
        mishap(path);
        assert!(directory.is_deleted());
        let names = || fs::read_dir(path).map(Iterator::count).ok().zip(Some(files(&path.join("log")).len()));
        let before = names();
        (0..3).for_each(|_| {
            append(&directory, vec![1; if medium == Medium::Sled { 2 << 20 } else { 4 << 20 }])
        });
        purge(&directory);
        commit(&directory, "more", Some(b"1"));
        assert!(scrub(&directory, &history).is_err() && put(&history, TABLE, None).is_err());
        assert!(put(&HistoryDb::create(&directory.state()), TABLE, None).is_err());
        assert!(hard < 16_384 || history.latest(TABLE).unwrap().get(&[TABLE]).unwrap().is_some());
        assert_eq!(directory.damage(), None);
        drop((directory, history));
        assert_eq!(names(), before);
    }
}
