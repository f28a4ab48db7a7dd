//! A process that runs out of file descriptors has not found corruption.

use std::fs::File;
use std::path::Path;

use agora_storage::{Directory, HistoryDb, Identity, Medium, StorageError};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Runs `work` with only `spare` file descriptors left.
fn starved<T>(spare: usize, work: impl FnOnce() -> T) -> T {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, soft.min(256), hard).unwrap();
    let mut ballast: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    ballast.truncate(ballast.len() - spare);
    let done = work();
    setrlimit(Resource::RLIMIT_NOFILE, soft, hard).unwrap();
    done
}

/// Repeats a step with more and more file descriptors, until it succeeds. It gets a new store each time.
/// Returns how often it has failed, which may be never: a background thread can close a file meanwhile.
fn fail_without_corruption<T>(
    prepare: impl Fn(&Path) -> T,
    step: impl Fn(&T) -> Result<(), StorageError>,
) -> usize {
    for spare in 0..100 {
        let root = tempfile::tempdir().unwrap();
        let store = prepare(root.path());
        let Err(error) = starved(spare, || step(&store)) else { return spare };
        assert_eq!(error.damage(), None, "with {spare} files to spare");
    }
    panic!("the step never succeeds");
}

fn open(path: &Path) -> Result<Directory, StorageError> {
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    Directory::open_with(path, &identity, Medium::Sled)
}

fn write(history: &HistoryDb, table: u8) -> Result<(), StorageError> {
    history.write(table, &mut [(&[table][..], Some(&b"row"[..]))].into_iter(), 1)
}

#[test]
fn running_out_of_open_files_at_any_step_is_not_corruption() {
    let _alone = crate::run_alone();
    let with_history = |path: &Path| {
        let history = HistoryDb::create(&open(path).unwrap().state());
        write(&history, 1).unwrap();
        history
    };
    let opened = |path: &Path| open(path).unwrap();
    let failures = [
        fail_without_corruption(with_history, |history| write(history, 1)),
        fail_without_corruption(with_history, |history| write(history, 2)),
        fail_without_corruption(with_history, |history| history.erase(1, &mut || true)),
        fail_without_corruption(with_history, |history| history.verify(&mut || true)),
        fail_without_corruption(opened, |it| it.log().seal().and_then(|_| it.log().verify(&mut || true))),
        fail_without_corruption(opened, |it| it.state().scrub(&mut || true)),
        fail_without_corruption(|path| opened(path).path().to_owned(), |path| open(path).map(drop)),
    ];
    assert!(failures.iter().sum::<usize>() > 0);
}
