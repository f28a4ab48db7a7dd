//! `DATA/run`, which holds the launcher's lock and its control socket.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use agora_admin::ClusterError;

const SOCKET: &str = "control.sock";
const OPEN_FILES: &str = "/proc/self/fd";

pub(crate) fn run_directory(data: &Path) -> PathBuf {
    data.join("run")
}

/// The file that a launcher keeps locked until it exits.
pub(crate) fn lock_path(data: &Path) -> PathBuf {
    run_directory(data).join("lock")
}

pub(crate) fn lock(data: &Path) -> Result<File, ClusterError> {
    let path = lock_path(data);
    let file = File::create(&path).map_err(ClusterError::io("create", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => Err(ClusterError::DataInUse { path: data.to_owned() }),
        Err(std::fs::TryLockError::Error(error)) => Err(ClusterError::io("lock", path)(error)),
    }
}

fn socket_path(data: &Path) -> PathBuf {
    run_directory(data).join(SOCKET)
}

/// A path to the control socket that fits the roughly 100 bytes of `sun_path`. A longer one is shortened
/// through `/proc/self/fd`.
#[derive(Debug)]
pub(crate) struct SocketPath {
    pub path: PathBuf,
    /// Keeps the descriptor in `path` open.
    _directory: Option<File>,
}

impl SocketPath {
    pub fn of(data: &Path) -> io::Result<SocketPath> {
        let path = socket_path(data);
        if SocketAddr::from_pathname(&path).is_ok() {
            return Ok(SocketPath { path, _directory: None });
        }
        let directory = File::open(run_directory(data))?;
        let path = Path::new(OPEN_FILES).join(directory.as_raw_fd().to_string()).join(SOCKET);
        Ok(SocketPath { path, _directory: Some(directory) })
    }
}

/// Checks that this data directory can hold a control socket.
///
/// # Errors
/// The path is too long, and the system has no `/proc/self/fd`.
pub fn check_socket_path(data: &Path) -> Result<(), ClusterError> {
    let is_short = SocketAddr::from_pathname(socket_path(data)).is_ok();
    if is_short || Path::new(OPEN_FILES).exists() {
        return Ok(());
    }
    Err(ClusterError::PathTooLong(data.to_owned()))
}

/// Whether the previous launcher crashed. The caller must hold the lock.
pub(crate) fn has_stale_socket(data: &Path) -> bool {
    socket_path(data).exists()
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    #[test]
    fn a_socket_can_be_reached_however_long_its_path_is() {
        let scratch = tempfile::tempdir().unwrap();
        for name in ["short", &"long".repeat(40)] {
            let data = scratch.path().join(name);
            std::fs::create_dir_all(run_directory(&data)).unwrap();
            check_socket_path(&data).unwrap();
            let listener = UnixListener::bind(SocketPath::of(&data).unwrap().path).unwrap();
            assert!(has_stale_socket(&data));
            UnixStream::connect(SocketPath::of(&data).unwrap().path).unwrap();
            drop(listener);
        }
    }
}
