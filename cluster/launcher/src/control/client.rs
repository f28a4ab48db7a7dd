//! The control socket's client: one request for each connection.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use agora_admin::{Checksums, ClusterStatus};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::control::{Request, Response};
use crate::run_directory::{SocketPath, lock_path};

const RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// A failed request to a launcher.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// There is no launcher on that data directory.
    #[error(
        "no cluster runs on the data directory {0}; start one with `agora up`, or name another directory \
         with --data"
    )]
    NotRunning(PathBuf),
    /// The connection failed.
    #[error("the launcher does not answer: {0}")]
    Broken(io::Error),
    /// The launcher is shutting down.
    #[error("the cluster is being stopped")]
    Stopping,
    /// The launcher returned an error.
    #[error("{0}")]
    Refused(String),
}

/// Stops the cluster on this data directory, and waits for its launcher to exit. Returns the cluster's name.
///
/// # Errors
/// As [`call`].
pub async fn stop(data: &Path) -> Result<String, ControlError> {
    let lock = File::open(lock_path(data));
    let Response::Done(name) = call(data, &Request::Stop).await? else {
        return Err(ControlError::Broken(io::Error::other("unexpected response")));
    };
    let lock = lock.map_err(ControlError::Broken)?;
    let released = tokio::task::spawn_blocking(move || lock.lock());
    released.await.map_err(io::Error::other).flatten().map_err(ControlError::Broken)?;
    Ok(name)
}

/// Sends a request to the launcher of this data directory.
///
/// # Errors
/// No launcher runs there, the connection fails, or the request is refused.
pub async fn call(data: &Path, request: &Request) -> Result<Response, ControlError> {
    let connected = async { UnixStream::connect(&SocketPath::of(data)?.path).await };
    let mut stream = connected.await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
            ControlError::NotRunning(data.to_owned())
        }
        _ => ControlError::Broken(error),
    })?;
    let mut line = serde_json::to_vec(request).map_err(|error| ControlError::Broken(error.into()))?;
    line.push(b'\n');
    stream.write_all(&line).await.map_err(ControlError::Broken)?;
    let mut answer = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut answer).await.map_err(ControlError::Broken)?;
    match serde_json::from_slice(&answer).map_err(|error| ControlError::Broken(error.into()))? {
        Response::Error(why) => Err(ControlError::Refused(why)),
        Response::Stopping => Err(ControlError::Stopping),
        response => Ok(response),
    }
}

/// Asks the launcher of this data directory for the status.
///
/// # Errors
/// As [`call`].
pub async fn fetch_status(data: &Path, checksums: Checksums) -> Result<ClusterStatus, ControlError> {
    match call(data, &Request::status(checksums)).await? {
        Response::Status(status) => Ok(status),
        other => Err(ControlError::Refused(format!("unexpected response from the launcher: {other:?}"))),
    }
}
