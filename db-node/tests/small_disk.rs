//! A small file system that a test can fill.
#![allow(dead_code, reason = "each test binary uses a part of it")]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A tmpfs, unmounted on drop.
pub struct SmallDisk<'a>(&'a Path);

impl<'a> SmallDisk<'a> {
    /// `None` if this user may not mount.
    pub fn mount(at: &'a Path) -> Option<Self> {
        std::fs::create_dir_all(at).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=32m", "tmpfs"]).arg(at).stderr(Stdio::null());
        mount.status().is_ok_and(|status| status.success()).then_some(SmallDisk(at))
    }

    /// Leaves at most `leave` bytes free.
    pub fn fill(&self, leave: usize) {
        let ballast = self.ballast();
        let mut size = 32 << 20;
        // Find the largest file that fits.
        while std::fs::write(&ballast, vec![1; size]).is_err() {
            size -= 64 << 10;
        }
        // Truncate in place: if the file were rewritten, the running node could take all the freed space.
        let ballast = std::fs::File::options().write(true).open(&ballast).unwrap();
        ballast.set_len(u64::try_from(size.saturating_sub(leave)).unwrap()).unwrap();
    }

    /// Leaves about `leave` bytes free, without ever filling the disk.
    pub fn nearly_fill(&self, leave: usize) {
        let (free, _) = agora_storage::disk_space(self.0).unwrap();
        let mut ballast = std::fs::File::options().create(true).append(true).open(self.ballast()).unwrap();
        std::io::Write::write_all(&mut ballast, &vec![1; free as usize - leave]).unwrap();
    }

    pub fn ballast(&self) -> PathBuf {
        self.0.join("ballast")
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("-l").arg(self.0).status();
        assert!(unmounted.is_ok_and(|status| status.success()) || std::thread::panicking());
    }
}
