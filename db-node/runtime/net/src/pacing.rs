//! Admission control for TLS handshakes: they start in order of arrival, and starting them gets a bounded share
//! of the time. So a starved node finishes the first ones instead of advancing all of them too slowly.
//!
//! A cap on handshakes in flight would let stalled ones block the rest.

use std::task::Poll;
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The whole handshake costs both ends about this many times the server's first flight.
const COST_FACTOR: u32 = 10;
/// A longer first flight measures a pause of this process.
const COST_MAX: Duration = Duration::from_millis(250);
const BURST: Duration = Duration::from_millis(10);

/// When the cost of the handshakes started so far is paid off.
static PAID_AT: Mutex<Option<Instant>> = Mutex::const_new(None);

/// Runs a handshake when its turn has come. `None` if the client has given up by then.
pub(crate) async fn paced<F: Future + Unpin>(
    tcp: TcpStream,
    start: impl FnOnce(TcpStream) -> F,
) -> Option<F::Output> {
    tcp.readable().await.ok()?;
    let mut paid_at = PAID_AT.lock().await;
    if let Some(at) = paid_at.filter(|at| *at > Instant::now() + BURST) {
        sleep_until(at).await;
    }
    if tcp.ready(Interest::READABLE).await.ok()?.is_read_closed() {
        return None;
    }
    let (began, mut handshake) = (Instant::now(), start(tcp));
    let first_flight = futures::poll!(&mut handshake);
    *paid_at =
        Some(paid_at.map_or(began, |at| at.max(began)) + (began.elapsed() * COST_FACTOR).min(COST_MAX));
    drop(paid_at);
    Some(match first_flight {
        Poll::Ready(ended) => ended,
        Poll::Pending => handshake.await,
    })
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    async fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(b"hello").await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        server.readable().await.unwrap();
        (client, server)
    }

    #[tokio::test]
    async fn a_costly_handshake_delays_the_next_without_blocking_it_and_an_abandoned_one_is_skipped() {
        let ((_client, stalled), (_waiting, next)) = (connection().await, connection().await);
        let (gone, abandoned) = connection().await;
        drop(gone);
        tokio::time::sleep(BURST).await;
        let began = Instant::now();
        let costly = |_| {
            std::thread::sleep(COST_MAX / COST_FACTOR);
            pending::<()>()
        };
        let mut stalled = Box::pin(paced(stalled, costly));
        assert!(futures::poll!(&mut stalled).is_pending());
        assert_eq!(paced(next, |_| ready(1)).await, Some(1));
        assert!(began.elapsed() >= COST_MAX - BURST);
        assert_eq!(paced(abandoned, |_| ready(1)).await, None);
    }
}
