//! The launcher's control socket: JSON lines over a Unix socket in the data directory.
//!
//! All requests go through the launcher because, as the parent, only it can restart a process and knows which
//! are alive. The socket's directory is accessible only to its owner.

mod client;
mod running;
mod server;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use agora_process::Role;
use serde::{Deserialize, Serialize};

use crate::cluster::run_directory;
use crate::error::ClusterError;
use crate::prober::Checksums;
use crate::status::ClusterStatus;

pub use client::{ControlError, call, stop};
pub use running::RunningCluster;
pub use server::{Server, serve};

const SOCKET: &str = "control.sock";
const OPEN_FILES: &str = "/proc/self/fd";

/// A request to the launcher, as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase")]
pub enum Request {
    /// Report the status of each process.
    Status {
        /// Include state checksums.
        #[serde(default)]
        checksums: bool,
        /// The customer slot and the product log index at which to compute them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<(u64, u64)>,
    },
    /// Send SIGKILL.
    Kill {
        /// Its name, or an alias.
        name: String,
    },
    /// Send SIGTERM and wait for the exit.
    Terminate {
        /// Its name, or an alias.
        name: String,
    },
    /// Send SIGSTOP.
    Pause {
        /// Its name, or an alias.
        name: String,
    },
    /// Send SIGCONT.
    Resume {
        /// Its name.
        name: String,
    },
    /// Restart a process without waiting for readiness.
    Start {
        /// Its name.
        name: String,
    },
    /// Restart a process and wait until it is ready, unless its group lacks a quorum.
    Restart {
        /// Its name, or an alias.
        name: String,
    },
    /// Restart a database node with an empty data directory, and wait until it has rejoined.
    #[serde(rename = "replace-node")]
    ReplaceNode {
        /// Its name, or an alias.
        name: String,
        /// Its new address, if it moves.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        address: Option<agora_net::Address>,
    },
    /// Add a node to a database, and wait until it has caught up and votes.
    #[serde(rename = "add-node")]
    AddNode {
        /// Which database.
        database: Role,
        /// Its name; by default the next number.
        #[serde(default)]
        name: Option<String>,
    },
    /// Remove a database node from its group, stop it, and set its data aside.
    #[serde(rename = "remove-node")]
    RemoveNode {
        /// Its name, or an alias.
        name: String,
    },
    /// Stop the whole cluster, and the launcher.
    Stop,
}

impl Request {
    /// A status request with these checksums.
    pub fn status(checksums: Checksums) -> Request {
        let at = match checksums {
            Checksums::At { customer, product } => Some((customer, product)),
            Checksums::Skip | Checksums::Compute => None,
        };
        Request::Status { checksums: checksums != Checksums::Skip, at }
    }
}

/// The launcher's response, as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Response {
    /// The result of a status request.
    Status(ClusterStatus),
    /// Success, with the name of the process.
    Done(String),
    /// Success, with a message for the user.
    Told(String),
    /// Failure, with its cause.
    Error(String),
    /// Refused during shutdown.
    Stopping,
}

fn socket_path(data: &Path) -> PathBuf {
    run_directory(data).join(SOCKET)
}

/// A path to the control socket that fits the roughly 100 bytes of `sun_path`. A longer one is shortened
/// through `/proc/self/fd`.
#[derive(Debug)]
struct SocketPath {
    path: PathBuf,
    /// Keeps the descriptor in `path` open.
    _directory: Option<File>,
}

impl SocketPath {
    fn of(data: &Path) -> io::Result<SocketPath> {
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
pub(crate) fn check_path(data: &Path) -> Result<(), ClusterError> {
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
            check_path(&data).unwrap();
            let listener = UnixListener::bind(SocketPath::of(&data).unwrap().path).unwrap();
            assert!(has_stale_socket(&data));
            UnixStream::connect(SocketPath::of(&data).unwrap().path).unwrap();
            drop(listener);
        }
    }

    #[test]
    fn requests_are_plain_json() {
        let line = r#"{"do":"kill","name":"product-leader"}"#;
        let request: Request = serde_json::from_str(line).unwrap();
        assert_eq!(request, Request::Kill { name: "product-leader".into() });
        assert_eq!(serde_json::to_string(&request).unwrap(), line);
        let status: Request = serde_json::from_str(r#"{"do":"status"}"#).unwrap();
        assert_eq!(status, Request::Status { checksums: false, at: None });
        let line = r#"{"do":"replace-node","name":"customer-2","address":"10.0.0.9:7102"}"#;
        let request: Request = serde_json::from_str(line).unwrap();
        let address = "10.0.0.9:7102".parse().ok();
        assert_eq!(request, Request::ReplaceNode { name: "customer-2".into(), address });
        assert_eq!(serde_json::to_string(&request).unwrap(), line);
        assert!(serde_json::from_str::<Request>(r#"{"do":"dance"}"#).is_err());
    }
}
