//! The caller's side: one wish, one answer.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::{Request, Response, Way};
use crate::cluster::lock_path;

const RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// Why a launcher did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// There is no launcher on that data directory.
    #[error(
        "no cluster runs on the data directory {0}; start one with `agora up`, or name another directory \
         with --data"
    )]
    NotRunning(PathBuf),
    /// The conversation broke off.
    #[error("the launcher does not answer: {0}")]
    Broken(io::Error),
    /// The launcher is about to end.
    #[error("the cluster is being stopped")]
    Stopping,
    /// The launcher says no.
    #[error("{0}")]
    Refused(String),
}

/// Stops the cluster that runs on this data directory and its launcher, and waits until they are gone. Tells its name.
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

/// Asks the launcher that runs on this data directory.
///
/// # Errors
/// None runs there, it broke off, or it said no.
pub async fn call(data: &Path, request: &Request) -> Result<Response, ControlError> {
    let connected = async { UnixStream::connect(&Way::to_socket(data)?.path).await };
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
