//! A process that runs out of file descriptors has not found corruption.

use std::fs::File;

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

#[test]
fn running_out_of_open_files_at_any_step_leaves_no_mark() {
    let _alone = crate::run_alone();
    let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
    for spare in 0.. {
        let root = tempfile::tempdir().unwrap();
        let open = || Directory::open_with(root.path(), &identity, Medium::Sled);
        drop(open().unwrap());
        let work = || -> Result<(), StorageError> {
            let directory = open()?;
            let history = HistoryDb::create(&directory.state());
            for table in [1, 2, 1] {
                history.write(table, &mut [(&[table][..], Some(&b"row"[..]))].into_iter(), 1)?;
            }
            history.erase(1, &mut || true)?;
            history.verify(&mut || true)?;
            directory.log().seal()?;
            directory.log().verify(&mut || true)?;
            directory.state().scrub(&mut || true)
        };
        let Err(error) = starved(spare, work) else { return assert!(spare > 0) };
        assert_eq!(error.damage(), None, "with {spare} files to spare");
    }
}
