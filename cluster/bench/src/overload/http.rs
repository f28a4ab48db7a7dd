//! A minimal HTTP/1.1 client, cheap enough to overload a cluster from its own machine. A request is raw
//! bytes, and only the status of a response is read.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Far above any response to the calls made here.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Half of the time after which a frontend closes an idle connection.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Keep-alive connections to frontends that are called round-robin.
pub struct Pool {
    /// Each with its idle connections, oldest first.
    frontends: Vec<(SocketAddr, Mutex<Vec<Connection>>)>,
    next: AtomicUsize,
    connections: Arc<Semaphore>,
}

struct Connection {
    stream: TcpStream,
    buffer: BytesMut,
    last_used: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Pool {
    pub fn new(addresses: &[SocketAddr], first: usize, connections_max: usize) -> Self {
        let frontends = addresses.iter().map(|address| (*address, Mutex::default())).collect();
        Pool { frontends, next: first.into(), connections: Arc::new(Semaphore::new(connections_max)) }
    }

    /// Returns the status and the send time, or `None` without a connection or a response.
    pub async fn call(&self, request: &[u8]) -> Option<(u16, Instant)> {
        let index = self.next.fetch_add(1, Ordering::Relaxed).checked_rem(self.frontends.len())?;
        let (address, idle) = &self.frontends[index];
        let newest = idle.lock().pop().filter(|connection| connection.last_used.elapsed() < IDLE_MAX);
        let mut connection = match newest {
            Some(connection) => connection,
            None => {
                idle.lock().clear();
                self.connect(*address).await?
            }
        };
        let sent = Instant::now();
        let status = tokio::time::timeout(RESPONSE_TIMEOUT, connection.exchange(request)).await.ok()?.ok()?;
        idle.lock().push(Connection { last_used: Instant::now(), ..connection });
        Some((status, sent))
    }

    async fn connect(&self, address: SocketAddr) -> Option<Connection> {
        let _permit = Arc::clone(&self.connections).try_acquire_owned().ok()?;
        let stream = TcpStream::connect(address).await.ok()?;
        stream.set_nodelay(true).ok()?;
        Some(Connection { stream, buffer: BytesMut::with_capacity(4096), last_used: Instant::now(), _permit })
    }
}

impl Connection {
    async fn exchange(&mut self, request: &[u8]) -> Result<u16> {
        self.stream.write_all(request).await?;
        loop {
            if let Some((status, length)) = parse_head(&self.buffer)?
                && self.buffer.len() >= length
            {
                self.buffer.advance(length);
                return Ok(status);
            }
            ensure!(self.buffer.len() <= RESPONSE_BYTES_MAX, "response too long");
            ensure!(self.stream.read_buf(&mut self.buffer).await? > 0, "the connection was closed");
        }
    }
}

/// The status, and the length of head and body together. `None` until the head is complete.
fn parse_head(bytes: &[u8]) -> Result<Option<(u16, usize)>> {
    let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else { return Ok(None) };
    let head = std::str::from_utf8(&bytes[..end]).context("the response header is not text")?;
    let mut lines = head.split("\r\n");
    let status = lines.next().and_then(|line| line.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok());
    let status = status.context("not an HTTP response")?;
    let length = lines.find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>())
    });
    let length = length.transpose().context("invalid Content-Length")?.unwrap_or(0);
    Ok(Some((status, length.saturating_add(end + 4))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_gives_status_and_length() {
        let text =
            b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 2\r\nretry-after: 1\r\n\r\n{}HTTP/1.1 200";
        assert_eq!(parse_head(text).unwrap(), Some((503, text.len() - 12)));
        assert_eq!(parse_head(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap().unwrap().1, 27);
        assert_eq!(parse_head(&text[..40]).unwrap(), None);
        assert!(parse_head(b"SSH-2.0\r\n\r\n").is_err());
        assert!(parse_head(b"HTTP/1.1 200 OK\r\ncontent-length: many\r\n\r\n").is_err());
    }

    #[tokio::test]
    async fn calls_fail_beyond_the_connection_limit_and_without_a_server() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent_address = silent.local_addr().unwrap();
        let pool = Arc::new(Pool::new(&[silent_address], 0, 1));
        let waits = tokio::spawn({
            let pool = Arc::clone(&pool);
            async move { pool.call(b"x").await }
        });
        let (stream, _) = silent.accept().await.unwrap();
        assert_eq!(pool.call(b"x").await, None, "its only connection is in use");
        drop(stream);
        assert_eq!(waits.await.unwrap(), None);
        drop(silent);
        assert_eq!(pool.call(b"x").await, None);
        assert_eq!(pool.connections.available_permits(), 1);
    }
}
