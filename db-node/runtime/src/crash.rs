//! Crash points: named steps of the saga at which a test can pause a process, to kill it or another.
//!
//! They are no-ops except in debug builds with the `crash-points` feature. Even there, a process pauses only
//! if the environment names a listener.

#[cfg(all(feature = "crash-points", debug_assertions))]
pub use held::point;

#[cfg(not(all(feature = "crash-points", debug_assertions)))]
/// Does nothing in this build.
pub async fn point(_name: &'static str, _purchase_id: impl std::fmt::Display) {}

#[cfg(all(feature = "crash-points", debug_assertions))]
mod held {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    /// The variable with the listener's address.
    const LISTENER: &str = "AGORA_CRASH_POINTS";

    /// Sends `PROCESS-ID NAME PURCHASE-ID`, and waits for the listener to close the connection.
    pub async fn point(name: &'static str, purchase_id: impl std::fmt::Display) {
        let Ok(address) = std::env::var(LISTENER) else { return };
        let Ok(mut listener) = TcpStream::connect(address).await else { return };
        let line = format!("{} {name} {purchase_id}\n", std::process::id());
        if listener.write_all(line.as_bytes()).await.is_ok() {
            // An error also resumes the process.
            drop(listener.read_to_end(&mut Vec::new()).await);
        }
    }
}
