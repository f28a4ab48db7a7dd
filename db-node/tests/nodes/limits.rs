//! Simulates a full disk.

use std::path::Path;
use std::process::{Command, Stdio};

use agora_process::Role;

use super::Nodes;

/// The command for a node whose files can barely grow. A file size limit needs no privileges, and fails
/// writes as a full disk does.
pub fn with_file_size_limit(nodes: &Nodes, role: Role, name: &str) -> Command {
    // Just above its largest file.
    let kib = largest_file(&nodes.file.data_of(name)) / 1024 + 64;
    let mut limited = Command::new("bash");
    let program = env!("CARGO_BIN_EXE_db-node");
    limited.args(["-c", &format!("trap '' XFSZ; ulimit -f {kib}; exec {program} \"$@\""), "bash"]);
    limited.args(nodes.arguments(role, name)).stdin(Stdio::null()).env("AGORA_LOG", "error");
    limited
}

fn largest_file(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries
        .map(|path| if path.is_dir() { largest_file(&path) } else { path.metadata().unwrap().len() })
        .max()
        .unwrap_or(0)
}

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

    pub fn ballast(&self) -> std::path::PathBuf {
        self.0.join("log").join("ballast")
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("-l").arg(self.0).status();
        assert!(unmounted.is_ok_and(|status| status.success()) || std::thread::panicking());
    }
}
