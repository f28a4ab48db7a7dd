//! A real HTTP server on the loopback that does what a test scripts, request by request, and remembers what it was asked.

// Each test binary uses its own part of this.
#![allow(dead_code)]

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
    /// Answer it.
    Answer { status: u16, headers: Vec<(&'static str, String)>, body: String },
    /// Do it when the test says so.
    When(Arc<Notify>, Box<Step>),
    /// Read it and never answer. The server still says that it lives.
    Hang,
    /// From now on answer nothing at all.
    Freeze,
    /// Answer nothing, not even probes, for this long; then do it.
    Pause(Duration, Box<Step>),
    /// Begin an answer, and close the connection in the middle of it.
    CloseMidAnswer,
    /// Read it and close the connection without a word.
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
        match self {
            Step::Answer { status, mut headers, body } => {
                headers.push(("Retry-After", seconds.to_string()));
                Step::Answer { status, headers, body }
            }
            other => other,
        }
    }
}

/// What a request said.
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
    played: Arc<Played>,
}

/// What all connections of a server share.
struct Played {
    script: Mutex<VecDeque<Step>>,
    seen: Mutex<Vec<Seen>>,
    /// How often it was asked whether it lives.
    checks: AtomicUsize,
    ends: AtomicBool,
    frozen: AtomicBool,
    /// Held during a pause.
    paused: tokio::sync::Mutex<()>,
}

impl Server {
    /// Plays the steps in order, one a request, and then the last one for ever.
    pub async fn playing(steps: impl IntoIterator<Item = Step>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let played = Arc::new(Played {
            script: Mutex::new(steps.into_iter().collect()),
            seen: Mutex::default(),
            checks: AtomicUsize::new(0),
            ends: AtomicBool::new(false),
            frozen: AtomicBool::new(false),
            paused: tokio::sync::Mutex::default(),
        });
        let plays = Arc::clone(&played);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if plays.ends.load(Ordering::SeqCst) {
                    plays.checks.fetch_add(1, Ordering::SeqCst);
                } else {
                    tokio::spawn(serve(stream, Arc::clone(&plays)));
                }
            }
        });
        Server { address, played }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.played.seen.lock().unwrap().clone()
    }

    /// Waits until it was asked for something.
    pub async fn is_asked(&self) {
        while self.seen().is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Closes those that come, and goes on with what is under way.
    pub fn takes_no_more_connections(&self) {
        self.played.ends.store(true, Ordering::SeqCst);
    }

    pub fn checks(&self) -> usize {
        self.played.checks.load(Ordering::SeqCst)
    }
}

/// An address that refuses connections, because nobody listens there. While this is held, nobody else can.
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

async fn serve(mut stream: TcpStream, plays: Arc<Played>) {
    let mut buffer = Vec::new();
    while let Some(seen) = read_request(&mut stream, &mut buffer).await {
        if plays.frozen.load(Ordering::SeqCst) {
            return std::future::pending().await;
        }
        if seen.path == "/healthz" {
            plays.checks.fetch_add(1, Ordering::SeqCst);
            drop(plays.paused.lock().await);
            if stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.is_err() {
                return;
            }
            continue;
        }
        plays.seen.lock().unwrap().push(seen);
        let step = {
            let mut script = plays.script.lock().unwrap();
            if script.len() > 1 { script.pop_front() } else { script.front().cloned() }
        };
        let mut step = step.expect("a script has at least one step");
        while let Step::When(said, then) = step {
            said.notified().await;
            step = *then;
        }
        let paused = plays.paused.lock().await;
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
                plays.frozen.store(true, Ordering::SeqCst);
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
