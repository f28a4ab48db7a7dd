//! A scripted HTTP server on loopback that records its requests.

pub mod feed;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;

/// What to do with a request.
#[derive(Clone, Debug)]
pub enum Step {
    Answer {
        status: u16,
        headers: Vec<(&'static str, String)>,
        body: String,
    },
    /// Run the inner step once notified.
    When(Arc<Notify>, Box<Step>),
    /// Never respond, but keep answering health probes.
    Hang,
    /// Stop responding altogether, including to probes.
    Freeze,
    /// Freeze for this long, then run the inner step.
    Pause(Duration, Box<Step>),
    /// Close the connection in the middle of the response.
    CloseMidAnswer,
    /// Close the connection without responding.
    Close,
}

impl Step {
    pub fn ok(body: &str) -> Step {
        Step::status(200, body)
    }

    pub fn status(status: u16, body: &str) -> Step {
        Step::Answer { status, headers: Vec::new(), body: body.into() }
    }

    pub fn problem(status: u16, code: &str, detail: &str) -> Step {
        let body = format!(
            r#"{{"type":"about:blank","title":"No","status":{status},"detail":"{detail}","code":"{code}"}}"#
        );
        Step::status(status, &body)
    }

    pub fn retry_after(self, seconds: u32) -> Step {
        self.with_header("Retry-After", seconds.to_string())
    }

    pub fn in_currency(self, code: &str) -> Step {
        self.with_header("Agora-Currency", code.into())
    }

    fn with_header(self, name: &'static str, value: String) -> Step {
        match self {
            Step::Answer { status, mut headers, body } => {
                headers.push((name, value));
                Step::Answer { status, headers, body }
            }
            other => other,
        }
    }
}

/// A recorded request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    pub method: String,
    pub path: String,
    pub key: Option<String>,
    pub authorization: Option<String>,
    pub body: String,
}

pub struct Server {
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    script: Mutex<VecDeque<Step>>,
    seen: Mutex<Vec<Seen>>,
    /// Health probes received.
    probes: AtomicUsize,
    draining: AtomicBool,
    frozen: AtomicBool,
    /// Held during a pause.
    paused: tokio::sync::Mutex<()>,
}

impl Server {
    /// Runs one step per request, and repeats the last step forever.
    pub async fn playing(steps: impl IntoIterator<Item = Step>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared {
            script: Mutex::new(steps.into_iter().collect()),
            seen: Mutex::default(),
            probes: AtomicUsize::new(0),
            draining: AtomicBool::new(false),
            frozen: AtomicBool::new(false),
            paused: tokio::sync::Mutex::default(),
        });
        let state = Arc::clone(&shared);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if state.draining.load(Ordering::SeqCst) {
                    state.probes.fetch_add(1, Ordering::SeqCst);
                } else {
                    tokio::spawn(serve(stream, Arc::clone(&state)));
                }
            }
        });
        Server { address, shared }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.shared.seen.lock().unwrap().clone()
    }

    pub async fn wait_for_request(&self) {
        while self.seen().is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Replaces the rest of the script.
    pub fn go_on_with(&self, step: Step) {
        *self.shared.script.lock().unwrap() = [step].into();
    }

    /// Closes new connections, but finishes requests in flight.
    pub fn drain(&self) {
        self.shared.draining.store(true, Ordering::SeqCst);
    }

    pub fn probes(&self) -> usize {
        self.shared.probes.load(Ordering::SeqCst)
    }
}

/// An address that refuses connections: the port is bound, to reserve it, but not listening.
pub struct Refusing {
    port: TcpSocket,
}

impl Refusing {
    pub fn somewhere() -> Refusing {
        let port = TcpSocket::new_v4().unwrap();
        port.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        Refusing { port }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.port.local_addr().unwrap())
    }
}

async fn serve(mut stream: TcpStream, state: Arc<Shared>) {
    let mut buffer = Vec::new();
    while let Some(seen) = read_request(&mut stream, &mut buffer).await {
        if state.frozen.load(Ordering::SeqCst) {
            return std::future::pending().await;
        }
        if seen.path == "/healthz" {
            state.probes.fetch_add(1, Ordering::SeqCst);
            drop(state.paused.lock().await);
            if stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.is_err() {
                return;
            }
            continue;
        }
        state.seen.lock().unwrap().push(seen);
        let step = {
            let mut script = state.script.lock().unwrap();
            if script.len() > 1 { script.pop_front() } else { script.front().cloned() }
        };
        let mut step = step.expect("a script has at least one step");
        while let Step::When(signal, then) = step {
            signal.notified().await;
            step = *then;
        }
        let paused = state.paused.lock().await;
        if let Step::Pause(time, then) = step {
            tokio::time::sleep(time).await;
            step = *then;
        }
        drop(paused);
        match step {
            Step::Answer { status, headers, body } => {
                let mut text = format!("HTTP/1.1 {status} Scripted\r\nContent-Length: {}\r\n", body.len());
                for (name, value) in headers {
                    text.push_str(&format!("{name}: {value}\r\n"));
                }
                if stream.write_all(format!("{text}\r\n{body}").as_bytes()).await.is_err() {
                    return;
                }
            }
            Step::When(..) | Step::Pause(..) | Step::Hang => std::future::pending().await,
            Step::Freeze => {
                state.frozen.store(true, Ordering::SeqCst);
                std::future::pending().await
            }
            Step::Close => return,
            Step::CloseMidAnswer => {
                drop(stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n{\"item_id\":").await);
                return;
            }
        }
    }
}

async fn read_request(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Option<Seen> {
    let end = loop {
        if let Some(end) = buffer.windows(4).position(|window| window == b"\r\n\r\n") {
            break end + 4;
        }
        if stream.read_buf(buffer).await.ok()? == 0 {
            return None;
        }
    };
    let head = String::from_utf8(buffer[..end].to_vec()).ok()?;
    let mut lines = head.lines();
    let mut first = lines.next()?.split(' ');
    let mut seen = Seen { method: first.next()?.into(), path: first.next()?.into(), ..Seen::default() };
    let mut length = 0;
    for line in lines {
        let Some((name, value)) = line.split_once(": ") else { continue };
        match name.to_ascii_lowercase().as_str() {
            "idempotency-key" => seen.key = Some(value.into()),
            "authorization" => seen.authorization = Some(value.into()),
            "content-length" => length = value.parse().ok()?,
            _ => {}
        }
    }
    while buffer.len() < end + length {
        if stream.read_buf(buffer).await.ok()? == 0 {
            return None;
        }
    }
    seen.body = String::from_utf8(buffer[end..end + length].to_vec()).ok()?;
    buffer.drain(..end + length);
    Some(seen)
}
