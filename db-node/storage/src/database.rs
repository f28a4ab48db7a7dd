//! A sled database, with what it takes to rely on one: a sync that a power failure can't undo, errors in the place of panics, and a
//! start after any crash.
//!
//! Two things are left to its users. They write values of about [`PIECE_BYTES`] at most, and sync unless [`Database::has_room`].
//! And they find out themselves whether all is there, since sled passes over what it can't read of its file.

use std::fs::File;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use crate::error::StorageError;
use crate::sync::{sync_all, sync_data};
use crate::sync_window::{SyncWindow, Write};

/// What is written is cut into pieces of this size. sled keeps some sixteen of them in a page, and a page of 128 KiB in a file of its own,
/// which it never syncs: none may get so large.
pub(crate) const PIECE_BYTES: usize = 4 << 10;

/// What sled calls the file that a database is in.
pub(crate) const DATABASE_FILE: &str = "db";
/// And the one with its settings, which it writes once and never syncs.
const SETTINGS_FILE: &str = "conf";
/// How the names of files end that sled has not finished.
const UNFINISHED: &str = "generating";
/// How much stays in sled's cache: only what was appended last is ever needed.
const CACHE_BYTES: u64 = 16 << 20;
/// How long an earlier database of this process may take to let go of its file.
const LETTING_GO: Duration = Duration::from_secs(5);

/// What a database is a part of, as errors say it.
#[derive(Debug)]
pub(crate) struct Part {
    name: &'static str,
    to_open: &'static str,
    to_sync: &'static str,
}

pub(crate) static STATE: Part = Part { name: "state", to_open: "open the state", to_sync: "sync the state" };
pub(crate) static LOG: Part = Part { name: "log", to_open: "open the log", to_sync: "sync the log" };

/// A database. Its trees are to be dropped before it.
#[derive(Debug)]
pub(crate) struct Database {
    /// None once it is closed. Who flushes has it alone: sled would never wake them if the write that they wait for is begun by
    /// another thread, and fails.
    sled: RwLock<Option<sled::Db>>,
    /// The file that it is in.
    file: File,
    window: Mutex<SyncWindow>,
    /// The data directory, for errors.
    home: PathBuf,
    part: &'static Part,
}

impl Database {
    /// The database that is in this directory.
    pub(crate) fn open(path: &Path, home: &Path, part: &'static Part) -> Result<Database, StorageError> {
        if !path.join(DATABASE_FILE).is_file() {
            return Err(StorageError::damaged(home, format!("its {} is missing", part.name)));
        }
        clear_up(path).map_err(StorageError::io(home, part.to_open))?;
        let database = Self::start(path, home, part)?;
        *database.window() = SyncWindow::reopened(PIECE_BYTES);
        Ok(database)
    }

    /// An empty database in a directory of its own.
    pub(crate) fn create(path: &Path, home: &Path, part: &'static Part) -> Result<Database, StorageError> {
        let database = Self::start(path, home, part)?;
        let settings = File::open(path.join(SETTINGS_FILE)).and_then(|file| sync_all(&file));
        settings.map_err(StorageError::io(home, part.to_sync))?;
        Ok(database)
    }

    fn start(path: &Path, home: &Path, part: &'static Part) -> Result<Database, StorageError> {
        // Syncs are asked for by whoever needs them; sled's own timer would only add to them.
        let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES).flush_every_ms(None);
        let begun = Instant::now();
        let sled = loop {
            match or_damaged(home, part, || config.open())? {
                // The data directory's own lock is held, so it is an earlier database of this very process that still lets go of
                // its file: sled does so on a thread of its own.
                Err(sled::Error::Io(error)) if is_lock(&error) && begun.elapsed() < LETTING_GO => {
                    std::thread::sleep(Duration::from_millis(1));
                }
                opened => break opened.map_err(StorageError::database(home))?,
            }
        };
        let file = File::options().read(true).write(true).open(path.join(DATABASE_FILE));
        let file = file.map_err(StorageError::io(home, part.to_open))?;
        Ok(Database { sled: Some(sled).into(), file, window: Mutex::default(), home: home.into(), part })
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
        self.carry_out(sled.as_ref(), act)
    }

    /// Reads from it, or opens one of its trees.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&sled::Db) -> sled::Result<T>) -> Result<T, StorageError> {
        self.carry_out(self.sled.read().unwrap_or_else(PoisonError::into_inner).as_ref(), act)
    }

    fn carry_out<T>(
        &self,
        sled: Option<&sled::Db>,
        act: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, StorageError> {
        let closed = || Err(io::Error::other("it is closed").into());
        let done = or_damaged(&self.home, self.part, || sled.map_or_else(closed, act))?;
        done.map_err(|error| {
            forget_unwritten(&self.file);
            StorageError::database(&self.home)(error)
        })
    }

    /// Makes everything before this call durable. Blocks. Of two who do so at the same time only one hears of an error.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        let failed = StorageError::io(&self.home, self.part.to_sync);
        agora_sabotage::sync().map_err(&failed)?;
        let mark = self.flush()?;
        // sled leaves it at having the pages written back, without what else a power failure would take.
        sync_data(&self.file).inspect_err(|_| forget_unwritten(&self.file)).map_err(failed)?;
        self.window().synced(mark);
        Ok(())
    }

    #[allow(clippy::readonly_write_lock, reason = "the lock keeps writers out")]
    fn flush(&self) -> Result<u64, StorageError> {
        let sled = self.sled.write().unwrap_or_else(PoisonError::into_inner);
        self.carry_out(sled.as_ref(), |sled| sled.flush())?;
        Ok(self.window().flushed(&self.file))
    }

    /// The length of the file that it is in.
    pub(crate) fn file_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // sled syncs once more, on which nothing rests, and panics if the disk fails.
        let sled = self.sled.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        let _ = or_damaged(&self.home, self.part, || drop(sled));
    }
}

/// After a write that failed the system takes its own copy of the file for what is on the disk, and the next start
/// would rely on what never got there. Without that copy it finds what a power failure would have left.
fn forget_unwritten(file: &File) {
    #[cfg(target_os = "linux")]
    {
        use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
        // Nothing can be done if that fails, too: the node ends by the error that led here.
        let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

/// sled panics over much of what it does not expect in its file.
fn or_damaged<T>(home: &Path, part: &Part, act: impl FnOnce() -> T) -> Result<T, StorageError> {
    panic::catch_unwind(AssertUnwindSafe(act)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason is known");
        StorageError::damaged(home, format!("its {} can't be read ({text})", part.name))
    })
}

/// At each start sled notes in a file what it has found, and goes on from there at the next one. So what it finds must be durable,
/// which kill -9 does not see to. And if it is cut off meanwhile, or the disk is full, it would take the unfinished file for the latest
/// note, and refuse the whole database for it. It can do without.
fn clear_up(path: &Path) -> io::Result<()> {
    for entry in path.read_dir()? {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == UNFINISHED) {
            std::fs::remove_file(file)?;
        }
    }
    let file = File::open(path.join(DATABASE_FILE))?;
    sync_data(&file).inspect_err(|_| forget_unwritten(&file))
}

/// sled has no kind of its own for this.
fn is_lock(error: &io::Error) -> bool {
    error.to_string().contains("could not acquire lock")
}
