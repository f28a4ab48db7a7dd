//! Notices that nobody reads standard output any more, without writing to it.

use std::io::{self, ErrorKind};
use std::os::fd::AsFd;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// Resolves once the other end of standard output is closed, as by `| head`. For a file, it never does.
pub async fn reader_gone() {
    if until_closed().await.is_err() {
        // A file can't be polled. After any other failure, the next write still finds out.
        std::future::pending().await
    }
}

async fn until_closed() -> io::Result<()> {
    // The checked constructor refuses sockets, and makes the pipe non-blocking for every process that shares it.
    let stdout = Sender::from_owned_fd_unchecked(io::stdout().as_fd().try_clone_to_owned()?)?;
    while !stdout.ready(Interest::WRITABLE).await?.is_write_closed() {
        // Clears the readiness, so that `ready` waits for the next change.
        drop(stdout.try_io(|| Err::<(), _>(ErrorKind::WouldBlock.into())));
    }
    Ok(())
}
