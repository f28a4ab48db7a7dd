//! The TCP proxy of one link. Each direction is a delay line: reading continues while earlier bytes wait, so a
//! delay adds latency without limiting bandwidth.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use agora_net::HostPort;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, watch};

const CHUNK_BYTES: usize = 64 << 10;
/// Bounds on what is in flight in one direction; larger than the TCP window that Linux would allow.
const WINDOW_BYTES: usize = 16 << 20;
const WINDOW_CHUNKS: usize = 64 << 10;
/// Callers redial for as long as a link is stalled, and each waiting connection holds a descriptor.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the receiver of a connection that stalled for good stays unaware that the sender has closed it.
const LINGER: Duration = Duration::from_secs(30);
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// The last part of a delay, which is slept on a thread.
const PRECISE_SLEEP: Duration = Duration::from_millis(10);

/// The state of one direction of a link, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flow {
    /// Bytes arrive.
    #[default]
    Open,
    /// Bytes arrive this much later.
    Delayed(Duration),
    /// Bytes are held until the link heals.
    Stalled,
    /// Connections break, and new ones are refused.
    Broken,
}

/// In which directions a process is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Inbound and outbound.
    Both,
    /// Inbound only.
    Deaf,
    /// Outbound only.
    Mute,
}

/// A fault on the links of one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The affected process.
    pub process: String,
    /// Limits the fault to the link to this peer.
    pub peer: Option<String>,
    /// The direction, seen from `process`.
    pub direction: Direction,
    /// The effect on traffic.
    pub flow: Flow,
}

impl Cut {
    /// A fault on all links of a process.
    #[must_use]
    pub fn of(process: &str, direction: Direction, flow: Flow) -> Self {
        Cut { process: process.to_owned(), peer: None, direction, flow }
    }

    pub(super) fn hits(&self, from: &str, to: &str) -> bool {
        let is_peer = |other: &str| self.peer.as_deref().is_none_or(|peer| peer == other);
        let mute = from == self.process && is_peer(to) && self.direction != Direction::Deaf;
        let deaf = to == self.process && is_peer(from) && self.direction != Direction::Mute;
        mute || deaf
    }
}

/// A black hole. It stalls a connection for good at its first send of more than `over_bytes`, while the link's
/// other connections keep working.
#[derive(Debug)]
pub(super) struct Hole {
    pub links: Vec<Cut>,
    pub over_bytes: usize,
    pub stalls_max: usize,
    pub stalls: AtomicUsize,
}

pub(super) type Holes = Arc<Mutex<Vec<Arc<Hole>>>>;

/// One direction of a link, and the holes of its network.
#[derive(Clone, Default)]
pub(super) struct Path {
    pub from: String,
    pub to: String,
    pub holes: Holes,
}

impl Path {
    pub(crate) fn reversed(&self) -> Path {
        Path { from: self.to.clone(), to: self.from.clone(), holes: Arc::clone(&self.holes) }
    }

    /// Whether a send of this size stalls its connection.
    pub(crate) fn swallows(&self, bytes: usize) -> bool {
        let holes = self.holes.lock();
        let hit = holes.iter().find(|hole| {
            bytes > hole.over_bytes
                && hole.stalls.load(Ordering::Relaxed) < hole.stalls_max
                && hole.links.iter().any(|link| link.hits(&self.from, &self.to))
        });
        hit.map(|hole| hole.stalls.fetch_add(1, Ordering::Relaxed)).is_some()
    }
}

#[derive(Clone)]
pub(super) struct Proxy {
    pub target: HostPort,
    pub there: watch::Receiver<Flow>,
    pub back: watch::Receiver<Flow>,
    pub path: Path,
}

impl Proxy {
    pub async fn run(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                // Both ends see a failure as a closed connection.
                Ok((caller, _)) => drop(tokio::spawn(self.clone().carry(caller))),
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    async fn carry(mut self, caller: TcpStream) -> io::Result<()> {
        // A handshake needs both directions, and its refusal takes a round trip.
        let handshake =
            async { io::Result::Ok(passable(&mut self.there).await? + passable(&mut self.back).await?) };
        let rtt = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??;
        let target = self.target.resolve().await?;
        let callee = delay_error(TcpStream::connect(&*target).await, rtt).await?;
        caller.set_nodelay(true)?;
        callee.set_nodelay(true)?;
        let ((from_caller, to_caller), (from_callee, to_callee)) = (caller.into_split(), callee.into_split());
        // A half-close leaves the other direction open; an error does not.
        let back = pump(from_callee, to_caller, self.back, self.path.reversed());
        tokio::try_join!(pump(from_caller, to_callee, self.there, self.path), back)?;
        Ok(())
    }
}

/// One read in flight. The end of the stream (no bytes) and a reset are delayed like data.
struct Chunk<'a> {
    read: io::Result<Vec<u8>>,
    due: Instant,
    _window: SemaphorePermit<'a>,
}

async fn pump(
    from: OwnedReadHalf,
    to: OwnedWriteHalf,
    mut flow: watch::Receiver<Flow>,
    path: Path,
) -> io::Result<()> {
    let window = Semaphore::new(WINDOW_BYTES);
    let (line, in_flight) = mpsc::channel(WINDOW_CHUNKS);
    let (received, delivered) =
        (receive(from, line, &window, flow.clone(), path), deliver(in_flight, to, flow.clone()));
    tokio::select! {
        Err(error) = received => Err(error),
        delivered = delivered => delivered,
        _ = flow.wait_for(|flow| *flow == Flow::Broken) => Err(io::ErrorKind::ConnectionReset.into()),
    }
}

async fn receive<'a>(
    mut from: OwnedReadHalf,
    line: mpsc::Sender<Chunk<'a>>,
    window: &'a Semaphore,
    mut flow: watch::Receiver<Flow>,
    path: Path,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let read = from.read(&mut buffer).await.map(|count| buffer[..count].to_vec());
        let count = read.as_ref().map_or(0, Vec::len);
        if path.swallows(count) {
            // Later bytes queue behind the lost ones. Keep reading only to learn when to free the sockets.
            while from.read(&mut buffer).await.is_ok_and(|count| count > 0) {}
            tokio::time::sleep(LINGER).await;
            return Err(io::ErrorKind::TimedOut.into());
        }
        let delay = passable(&mut flow).await?;
        let _window = window.acquire_many(count as u32).await.map_err(io::Error::other)?;
        if line.send(Chunk { read, due: Instant::now() + delay, _window }).await.is_err() || count == 0 {
            return Ok(());
        }
    }
}

async fn deliver(
    mut in_flight: mpsc::Receiver<Chunk<'_>>,
    mut to: OwnedWriteHalf,
    mut flow: watch::Receiver<Flow>,
) -> io::Result<()> {
    while let Some(chunk) = in_flight.recv().await {
        sleep_until(chunk.due).await;
        let delay = passable(&mut flow).await?;
        delay_error(to.write_all(&chunk.read?).await, delay).await?;
    }
    to.shutdown().await
}

/// Waits while the link is stalled, and returns its delay.
async fn passable(flow: &mut watch::Receiver<Flow>) -> io::Result<Duration> {
    let passable = flow.wait_for(|flow| *flow != Flow::Stalled).await.map_err(io::Error::other)?;
    match *passable {
        Flow::Delayed(delay) => Ok(delay),
        Flow::Broken => Err(io::ErrorKind::ConnectionReset.into()),
        Flow::Open | Flow::Stalled => Ok(Duration::ZERO),
    }
}

/// Keeps the news of a dead peer from travelling faster than data.
async fn delay_error<T>(result: io::Result<T>, delay: Duration) -> io::Result<T> {
    if result.is_err() {
        sleep_until(Instant::now() + delay).await;
    }
    result
}

/// tokio's timers fire about a millisecond late, which would turn an RTT of 10 ms into 12.
async fn sleep_until(due: Instant) {
    let left = move || due.saturating_duration_since(Instant::now());
    if let Some(coarse) = left().checked_sub(PRECISE_SLEEP) {
        tokio::time::sleep(coarse).await;
    }
    if !left().is_zero() {
        // Fails only when the runtime shuts down.
        let _ = tokio::task::spawn_blocking(move || std::thread::sleep(left())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_handshake_on_a_stalled_link_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = listener.local_addr().unwrap();
        let caller = TcpStream::connect(target).await.unwrap();
        let (_link, flow) = watch::channel(Flow::Stalled);
        tokio::time::pause();
        let carried = Proxy { target: target.into(), there: flow.clone(), back: flow, path: Path::default() }
            .carry(caller);
        let carried = tokio::time::timeout(2 * HANDSHAKE_TIMEOUT, carried).await.unwrap();
        assert_eq!(carried.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_delay_keeps_order_and_does_not_limit_bandwidth() {
        const DELAY: Duration = Duration::from_millis(500);
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (entrance, target) = (bind().await, bind().await);
        let mut sender = TcpStream::connect(entrance.local_addr().unwrap()).await.unwrap();
        let (_link, flow) = watch::channel(Flow::Delayed(DELAY));
        let proxy = Proxy {
            target: target.local_addr().unwrap().into(),
            there: flow.clone(),
            back: flow,
            path: Path::default(),
        };
        tokio::spawn(proxy.run(entrance));
        let (mut receiver, _) = target.accept().await.unwrap();

        // At one chunk per delay this would take over three minutes.
        let sent = (0..=250).collect::<Vec<u8>>().repeat(100_000);
        let (began, mut received) = (Instant::now(), Vec::new());
        let send = async {
            sender.write_all(&sent).await?;
            sender.shutdown().await
        };
        let transfer = async { tokio::try_join!(send, receiver.read_to_end(&mut received)) };
        tokio::time::timeout(Duration::from_secs(90), transfer).await.unwrap().unwrap();
        assert!(received == sent);
        assert!(began.elapsed() >= 2 * DELAY, "it is more than one window");
    }
}
