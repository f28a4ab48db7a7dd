//! A sled wrapper that adds power-safe syncs, errors instead of panics, and recovery from any crash.
//!
//! Callers must keep values to about [`PIECE_BYTES`], and sync unless [`Database::has_room`]. They must also
//! detect missing data themselves, since sled silently skips what it cannot read.

use std::fs::{self, File, TryLockError};
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use crate::error::{StorageError, again_if, is_bad_sector, is_undecodable};
use crate::free_space::make_sure_of_room;
use crate::names::SCRATCH;
use crate::sync::{sync_all, sync_data};
use crate::sync_window::{SyncWindow, Write};
use crate::uncached::{self, Pace};

/// Writes are split into pieces of this size. sled keeps about 16 values per page, and moves a page of 128
/// KiB to a blob file that it never syncs, so pages must stay smaller.
pub(crate) const PIECE_BYTES: usize = 4 << 10;

/// sled's data file.
pub(crate) const DATABASE_FILE: &str = "db";
/// sled writes this file once and never syncs it.
const SETTINGS_FILE: &str = "conf";
/// sled's folder for large pages, and the files in which it notes where pages are.
const BLOBS: &str = "blobs";
const SNAPSHOT_PREFIX: &str = "snap.";
/// The extension of sled's temporary files.
const TEMPORARY_EXTENSION: &str = "generating";
/// Small, since only the latest appends are needed.
const CACHE_BYTES: u64 = 16 << 20;
const ROWS_PER_STEP: u64 = 128;
/// How long a dropped database of this process may take to release its file lock.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// What a database is used for, as worded in errors.
#[derive(Debug)]
pub(crate) struct Purpose {
    name: &'static str,
    to_open: &'static str,
    to_sync: &'static str,
}

pub(crate) static STATE: Purpose =
    Purpose { name: "state", to_open: "open the state", to_sync: "sync the state" };
pub(crate) static LOG: Purpose = Purpose { name: "log", to_open: "open the log", to_sync: "sync the log" };

/// A sled database. Drop its trees first.
#[derive(Debug)]
pub(crate) struct Database {
    /// `None` once closed. A flush takes the write lock: sled never wakes a flusher that waits on another
    /// thread's failed write.
    sled: RwLock<Option<sled::Db>>,
    /// sled's data file.
    file: File,
    window: Mutex<SyncWindow>,
    /// The data directory, for errors.
    data_dir: PathBuf,
    purpose: &'static Purpose,
}

impl Database {
    /// Opens an existing database.
    pub(crate) fn open(
        path: &Path,
        data_dir: &Path,
        purpose: &'static Purpose,
    ) -> Result<Database, StorageError> {
        if !path.join(DATABASE_FILE).is_file() {
            return Err(StorageError::corrupt(data_dir, format!("its {} is missing", purpose.name)));
        }
        check_readable(path, data_dir)?;
        prepare_recovery(path).map_err(StorageError::io(data_dir, purpose.to_open))?;
        let database = Self::start(path, data_dir, purpose)?;
        *database.window() = SyncWindow::reopened(PIECE_BYTES);
        Ok(database)
    }

    /// Creates an empty database in its own directory.
    pub(crate) fn create(
        path: &Path,
        data_dir: &Path,
        purpose: &'static Purpose,
    ) -> Result<Database, StorageError> {
        let database = Self::start(path, data_dir, purpose)?;
        let settings = File::open(path.join(SETTINGS_FILE)).and_then(|file| sync_all(&file));
        settings.map_err(StorageError::io(data_dir, purpose.to_sync))?;
        Ok(database)
    }

    fn start(path: &Path, data_dir: &Path, purpose: &'static Purpose) -> Result<Database, StorageError> {
        // Callers sync explicitly, so sled's flush timer would only add syncs.
        let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES).flush_every_ms(None);
        let sled =
            catch_panic(data_dir, purpose, || config.open())?.map_err(StorageError::database(data_dir))?;
        let file = File::options().read(true).write(true).open(path.join(DATABASE_FILE));
        let file = file.map_err(StorageError::io(data_dir, purpose.to_open))?;
        Ok(Database {
            sled: Some(sled).into(),
            file,
            window: Mutex::default(),
            data_dir: data_dir.into(),
            purpose,
        })
    }

    fn window(&self) -> MutexGuard<'_, SyncWindow> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this write may precede the next [`Database::sync`].
    pub(crate) fn has_room(&self, write: Write) -> bool {
        self.window().has_room(write)
    }

    /// Inserts or removes one value. One writer at a time.
    ///
    /// # Panics
    /// There is no [room](Database::has_room) for it.
    pub(crate) fn write<T>(
        &self,
        write: Write,
        act: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, StorageError> {
        let sled = self.sled.read().unwrap_or_else(PoisonError::into_inner);
        self.window().record(write);
        self.run(sled.as_ref(), act)
    }

    /// Runs a read, or opens a tree. Any writes that this causes run on sled's own threads, whose errors arrive without
    /// their OS code, so EIO here is a failed read.
    pub(crate) fn with<T>(
        &self,
        mut act: impl FnMut(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, StorageError> {
        let sled = self.sled.read().unwrap_or_else(PoisonError::into_inner);
        let is_eio = |error: &sled::Error| matches!(error, sled::Error::Io(error) if is_bad_sector(error));
        self.run(sled.as_ref(), |sled| again_if(is_eio, || act(sled))).map_err(StorageError::after_read)
    }

    fn run<T>(
        &self,
        sled: Option<&sled::Db>,
        act: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, StorageError> {
        let closed = || Err(io::Error::other("it is closed").into());
        let done = catch_panic(&self.data_dir, self.purpose, || sled.map_or_else(closed, act))?;
        done.map_err(|error| {
            evict_page_cache(&self.file);
            StorageError::database(&self.data_dir)(error)
        })
    }

    /// Makes all earlier writes durable. Of two concurrent callers, only one sees an error.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        let failed = StorageError::io(&self.data_dir, self.purpose.to_sync);
        agora_sabotage::sync().map_err(&failed)?;
        let mark = self.flush()?;
        // sled's flush only writes pages back, which does not survive power loss.
        sync_data(&self.file).inspect_err(|_| evict_page_cache(&self.file)).map_err(failed)?;
        self.window().synced(mark);
        Ok(())
    }

    #[allow(clippy::readonly_write_lock, reason = "the lock keeps writers out")]
    fn flush(&self) -> Result<u64, StorageError> {
        let sled = self.sled.write().unwrap_or_else(PoisonError::into_inner);
        self.run(sled.as_ref(), |sled| sled.flush())?;
        Ok(self.window().flushed(&self.file))
    }

    /// Checks that a restart would find all rows in the files at `path`. sled can't bypass its cache, so this opens a
    /// copy. The database must take no more writes.
    pub(crate) fn verify(&self, path: &Path, pace: Pace<'_>) -> Result<(), StorageError> {
        let mut attempt = |is_exclusive| {
            let copy = self.data_dir.join(SCRATCH).join(uuid::Uuid::new_v4().to_string());
            let compared = self.compare_with_copy(path, &copy, is_exclusive, pace);
            // On failure the next start deletes it.
            let _ = fs::remove_dir_all(&copy);
            compared
        };
        // Even a read can make sled move pages, which may spoil a copy. So the second one keeps readers out.
        attempt(false).or_else(|_| attempt(true))
    }

    #[allow(clippy::readonly_write_lock, reason = "the lock keeps readers out")]
    fn compare_with_copy(
        &self,
        path: &Path,
        copy: &Path,
        is_exclusive: bool,
        pace: Pace<'_>,
    ) -> Result<(), StorageError> {
        let failed = StorageError::io(&self.data_dir, "verify the database");
        let sled = self.sled.write().unwrap_or_else(PoisonError::into_inner);
        self.run(sled.as_ref(), |sled| sled.flush())?;
        let held = is_exclusive.then_some(sled);
        if let Err(error) = self.copy_files(path, copy, &mut || is_exclusive || pace()) {
            // The error does not tell whether the read or the write has failed.
            if is_bad_sector(&error) {
                check_readable(path, &self.data_dir)?;
            }
            return Err(failed(error));
        }
        drop(held);
        let differs = || {
            StorageError::corrupt(
                &self.data_dir,
                format!("its {} fails its integrity check", self.purpose.name),
            )
        };
        let copy = Self::start(copy, &self.data_dir, self.purpose).map_err(|error| match &error {
            StorageError::Io { source, .. } if !is_undecodable(source) => error,
            _ => differs(),
        })?;
        for name in self.with(|sled| Ok(sled.tree_names()))? {
            let rows = |of: &Database| of.with(|sled| Ok(sled.open_tree(&name)?.iter()));
            let (mut cached, mut stored) = (rows(self)?, rows(&copy)?);
            for count in 1_u64.. {
                let Some(row) = self.with(|_| cached.next().transpose())? else { break };
                if copy.with(|_| stored.next().transpose())? != Some(row) {
                    return Err(differs());
                }
                if count.is_multiple_of(ROWS_PER_STEP) {
                    uncached::step(pace).map_err(&failed)?;
                }
            }
        }
        Ok(())
    }

    fn copy_files(&self, path: &Path, copy: &Path, pace: Pace<'_>) -> io::Result<()> {
        make_sure_of_room(2 * self.file_bytes()?, &self.data_dir)?;
        // Unlike `create_dir_all`, this can't bring a deleted data directory back.
        let _ = fs::create_dir(self.data_dir.join(SCRATCH));
        fs::create_dir(copy)?;
        fs::create_dir(copy.join(BLOBS))?;
        files(path)?
            .iter()
            .try_for_each(|file| uncached::copy(&path.join(file), &mut File::create(copy.join(file))?, pace))
    }

    pub(crate) fn file_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // sled flushes on drop and panics if the disk fails. Nothing depends on that flush.
        let sled = self.sled.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        let _ = catch_panic(&self.data_dir, self.purpose, || drop(sled));
    }
}

/// After a failed write the kernel marks the pages clean, so a restart would read data that never reached the
/// disk. With them evicted, it sees what a power loss would have left.
fn evict_page_cache(file: &File) {
    uncached::evict(file);
}

/// Reports a panic as corruption: sled panics on much unexpected file content. It also unwraps errors of the
/// operating system, which say nothing about the data. A panic has only its text, so the error code is parsed from that.
fn catch_panic<T>(data_dir: &Path, purpose: &Purpose, act: impl FnOnce() -> T) -> Result<T, StorageError> {
    panic::catch_unwind(AssertUnwindSafe(act)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason is known");
        let code = text.split_once("Os { code: ").and_then(|(_, rest)| rest.split(',').next()?.parse().ok());
        match code.map(io::Error::from_raw_os_error) {
            // An invalid argument is an offset that came from the file.
            Some(error) if error.kind() != io::ErrorKind::InvalidInput => {
                StorageError::database(data_dir)(error.into())
            }
            _ => StorageError::corrupt(data_dir, format!("its {} can't be read ({text})", purpose.name)),
        }
    })
}

/// On open, sled snapshots what it recovered, and resumes from that snapshot next time. So the data must be
/// synced first, which kill -9 does not do. A crash or full disk can also leave a partial snapshot, for which
/// sled would reject the whole database. It is safe to delete.
fn prepare_recovery(path: &Path) -> io::Result<()> {
    let file = File::open(path.join(DATABASE_FILE))?;
    wait_until_unlocked(&file)?;
    for entry in path.read_dir()? {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == TEMPORARY_EXTENSION) {
            fs::remove_file(file)?;
        }
    }
    sync_data(&file).inspect_err(|_| evict_page_cache(&file))
}

/// We hold the data directory's lock, so a lock on sled's file belongs to a dropped database of this process. sled
/// releases it on a background thread.
fn wait_until_unlocked(file: &File) -> io::Result<()> {
    let started = Instant::now();
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && started.elapsed() < UNLOCK_TIMEOUT {
        std::thread::sleep(Duration::from_millis(1));
    }
    file.unlock()
}

/// The files that make up a database, relative to its path.
fn files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = vec![PathBuf::from(SETTINGS_FILE), DATABASE_FILE.into()];
    for (folder, prefix) in [("", SNAPSHOT_PREFIX), (BLOBS, "")] {
        for entry in path.join(folder).read_dir()? {
            let name = entry?.file_name();
            files.extend(name.to_string_lossy().starts_with(prefix).then(|| Path::new(folder).join(name)));
        }
    }
    Ok(files)
}

/// Reads all files of a database, and fails only for a bad sector. sled's recovery would take one for the end of its
/// data, and drop the rest. After this pass, it reads from the page cache.
fn check_readable(path: &Path, data_dir: &Path) -> Result<(), StorageError> {
    let read =
        |file: PathBuf| io::copy(&mut uncached::Insistent(&File::open(path.join(file))?), &mut io::sink());
    let bad_sector =
        files(path).into_iter().flatten().filter_map(|file| read(file).err()).find(is_bad_sector);
    bad_sector.map(StorageError::reading(data_dir, "read the database")).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::*;

    #[test]
    fn of_the_errors_of_the_operating_system_only_eio_on_a_read_is_corruption() {
        let root = tempfile::tempdir().unwrap();
        let database = Database::create(root.path(), root.path(), &STATE).unwrap();
        for code in [Errno::EIO, Errno::EMFILE, Errno::ENOSPC, Errno::ENOMEM, Errno::EACCES] {
            let fail = |_: &sled::Db| Err::<(), _>(sled::Error::Io(code.into()));
            let panic = |sled: &sled::Db| fail(sled).map_err(|error| unreachable!("{error:?}"));
            for read in [database.with(fail), database.with(panic)] {
                assert_eq!(read.unwrap_err().damage().is_some(), code == Errno::EIO, "{code}");
            }
            assert_eq!(database.write(Write::Insert(1), fail).unwrap_err().damage(), None, "{code}");
        }
    }
}
