//! How other programs steer a running launcher: JSON lines over a Unix socket in its data directory.
//!
//! Everything goes through the launcher, because it is the parent of all processes: it alone can start one again, and
//! knows for sure which of them live. The socket lies in a directory that only its owner may enter.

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
/// Where Linux shows a process its open files, directories too.
const OPEN_FILES: &str = "/proc/self/fd";

/// A wish, one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase")]
pub enum Request {
    /// Tell what is known of each process.
    Status {
        /// Also the checksums of the databases' states.
        #[serde(default)]
        checksums: bool,
        /// The slot of the customer group and the log index of the product group that they are to be of.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<(u64, u64)>,
    },
    /// End a process at once.
    Kill {
        /// Its name, or an alias.
        name: String,
    },
    /// Tell a process to stop, and wait until it has.
    Terminate {
        /// Its name, or an alias.
        name: String,
    },
    /// Make a process stand still.
    Pause {
        /// Its name, or an alias.
        name: String,
    },
    /// Let a process go on.
    Resume {
        /// Its name.
        name: String,
    },
    /// Start a process again, and do not wait until it is ready.
    Start {
        /// Its name.
        name: String,
    },
    /// Start a process again. Waits until it is ready; for a database node only if a majority of its group runs.
    Restart {
        /// Its name, or an alias.
        name: String,
    },
    /// Start a database node with an empty data directory, and wait until its group has taken it in.
    #[serde(rename = "replace-node")]
    ReplaceNode {
        /// Its name, or an alias.
        name: String,
        /// Where it is to be from then on, if that is another place.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        address: Option<agora_net::Address>,
    },
    /// Add a node to a database, and wait until it has caught up and votes.
    #[serde(rename = "add-node")]
    AddNode {
        /// Which database.
        database: Role,
        /// What it is to be called, if that matters.
        #[serde(default)]
        name: Option<String>,
    },
    /// Remove a database node: its group lets it go, it is stopped, and what it had is set aside.
    #[serde(rename = "remove-node")]
    RemoveNode {
        /// Its name, or an alias.
        name: String,
    },
    /// Stop the whole cluster, and the launcher.
    Stop,
}

impl Request {
    /// The wish for a status with these checksums.
    pub fn status(checksums: Checksums) -> Request {
        let at = match checksums {
            Checksums::At { customer, product } => Some((customer, product)),
            Checksums::Skip | Checksums::Compute => None,
        };
        Request::Status { checksums: checksums != Checksums::Skip, at }
    }
}

/// The answer, one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Response {
    /// To a status request.
    Status(ClusterStatus),
    /// Done, to the process of this name.
    Done(String),
    /// Done, and what there is to say of it.
    Told(String),
    /// Not done, and why.
    Error(String),
    /// Not done: the cluster is being stopped.
    Stopping,
}

/// The socket of the launcher of a data directory.
fn socket_path(data: &Path) -> PathBuf {
    run_directory(data).join(SOCKET)
}

/// A way to that socket which the system takes: it wants paths of about a hundred bytes at most.
#[derive(Debug)]
struct Way {
    path: PathBuf,
    /// Open for as long as the path leads through it.
    _directory: Option<File>,
}

impl Way {
    /// # Errors
    /// The path is too long, and the directory can't be opened.
    fn to_socket(data: &Path) -> io::Result<Way> {
        let path = socket_path(data);
        if SocketAddr::from_pathname(&path).is_ok() {
            return Ok(Way { path, _directory: None });
        }
        let directory = File::open(run_directory(data))?;
        let path = Path::new(OPEN_FILES).join(directory.as_raw_fd().to_string()).join(SOCKET);
        Ok(Way { path, _directory: Some(directory) })
    }
}

/// Checks that the launcher of this data directory can have a socket there.
///
/// # Errors
/// The path is too long, and this system has no way around that.
pub(crate) fn check_path(data: &Path) -> Result<(), ClusterError> {
    let is_short = SocketAddr::from_pathname(socket_path(data)).is_ok();
    if is_short || Path::new(OPEN_FILES).exists() {
        return Ok(());
    }
    Err(ClusterError::PathTooLong(data.to_owned()))
}

/// Whether the last launcher of this data directory, which must not run any more, ended without any order.
pub(crate) fn was_left_behind(data: &Path) -> bool {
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
            let listener = UnixListener::bind(Way::to_socket(&data).unwrap().path).unwrap();
            assert!(was_left_behind(&data));
            UnixStream::connect(Way::to_socket(&data).unwrap().path).unwrap();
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
