//! Disks that lose unsynced data: an ext4 image on a loop device for each process that stores anything.
//!
//! Unsynced writes are in the page cache of the mounted file system, and not yet in its image. So a copy of the
//! image, taken after the kill and before the unmount, is what a power cut would leave.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use agora_runtime::{ClusterConfig, Role};
use anyhow::{Context, ensure};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{major, minor};
use parking_lot::Mutex;

/// Images are sparse.
const IMAGE_BYTES: u64 = 8 << 30;
/// No periodic journal commit and no implicit flush on rename: either would hide a missing fsync.
const MOUNT_OPTIONS: &str = "loop,commit=3600,noauto_da_alloc,noinit_itable";
const COPY_TRIES: u32 = 50;

/// Moves this thread, and the threads and processes that it starts, into a mount namespace of their own. The
/// kernel then frees the mounts and their loop devices even if chaos is killed.
pub(crate) fn unshare_mounts() -> anyhow::Result<()> {
    const NEEDS_ROOT: &str =
        "the plan `power` needs root (CAP_SYS_ADMIN) to mount ext4 images on loop devices";
    ensure!(nix::unistd::geteuid().is_root(), NEEDS_ROOT);
    unshare(CloneFlags::CLONE_NEWNS).context(NEEDS_ROOT)?;
    Ok(run(Command::new("mount").args(["--make-rprivate", "/"]))?)
}

/// The disks of a cluster, by process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disks(BTreeMap<String, Arc<Mutex<Disk>>>);

/// Unmounts them when dropped, so that the data directory can be deleted. The images stay.
#[derive(Debug, Default)]
pub(crate) struct Mounted(pub Disks);

impl Mounted {
    /// Mounts a new image at each data directory.
    pub fn create(config: &ClusterConfig) -> io::Result<Self> {
        let mut mounted = Mounted::default();
        for (_, name, _) in
            config.processes().filter(|(role, ..)| !matches!(role, Role::Buyer | Role::Seller))
        {
            let disk = Disk::create(std::path::absolute(config.data_of(name))?)?;
            mounted.0.0.insert(name.to_owned(), Arc::new(Mutex::new(disk)));
        }
        Ok(mounted)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        for disk in self.0.0.values() {
            if let Err(error) = disk.lock().unmount() {
                say!("Note: {error}");
            }
        }
    }
}

impl Disks {
    /// Drops what a dead process had not synced, if it has a disk here.
    pub(crate) async fn lose_unsynced(&self, name: &str) -> io::Result<()> {
        let Some(disk) = self.0.get(name).cloned() else { return Ok(()) };
        tokio::task::spawn_blocking(move || disk.lock().lose_unsynced()).await?
    }
}

#[derive(Debug)]
struct Disk {
    image: PathBuf,
    directory: PathBuf,
    is_mounted: bool,
}

impl Disk {
    fn create(directory: PathBuf) -> io::Result<Disk> {
        let image = directory.with_extension("img");
        fs::create_dir_all(&directory)?;
        File::create_new(&image)?.set_len(IMAGE_BYTES)?;
        let options = ["-q", "-O", "^resize_inode", "-E", "lazy_itable_init=1,lazy_journal_init=1"];
        run(Command::new("mkfs.ext4").args(options).arg(&image))?;
        let mut disk = Disk { image, directory, is_mounted: false };
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&mut self) -> io::Result<()> {
        // Concurrent mounts would race for the same free loop device.
        static TURN: Mutex<()> = Mutex::new(());
        let _turn = TURN.lock();
        run(Command::new("mount")
            .args(["-t", "ext4", "-o", MOUNT_OPTIONS])
            .args([&self.image, &self.directory]))?;
        self.is_mounted = true;
        Ok(())
    }

    /// Lazy, because a process that is being killed may still have files open.
    fn unmount(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_mounted) {
            run(Command::new("umount").arg("--lazy").arg(&self.directory))?;
        }
        Ok(())
    }

    fn lose_unsynced(&mut self) -> io::Result<()> {
        if !self.is_mounted {
            return Err(io::Error::other("its disk is not mounted"));
        }
        let copy = self.image.with_extension("copy");
        for _ in 0..COPY_TRIES {
            let before = self.writes_if_idle()?;
            run(Command::new("cp").arg("--sparse=always").args([&self.image, &copy]))?;
            // Writeback during the copy could give a mix of blocks that the disk never held.
            if before.is_some() && before == self.writes_if_idle()? {
                self.unmount()?;
                fs::rename(&copy, &self.image)?;
                return self.mount();
            }
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
        Err(io::Error::other(format!("the kernel keeps writing to {}", self.image.display())))
    }

    /// How many writes the loop device has completed; `None` while a request is in flight.
    fn writes_if_idle(&self) -> io::Result<Option<u64>> {
        let device = fs::metadata(&self.directory)?.dev();
        let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
        let failed = |error| io::Error::other(format!("can't read {path}: {error}"));
        let stat = fs::read_to_string(&path).map_err(failed)?;
        let field = |index| stat.split_whitespace().nth(index)?.parse::<u64>().ok();
        let (writes, in_flight) = (field(4), field(8));
        Ok(writes.filter(|_| in_flight == Some(0)))
    }
}

fn run(command: &mut Command) -> io::Result<()> {
    // In a process group of its own, Ctrl-C does not stop it halfway.
    let why = match command.process_group(0).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!("{} failed: {why}", command.get_program().display())))
}
