//! `shoppers SECONDS checkout|read`: the load generator for both shops. It is bare HTTP, so that it leaves the CPU to them.
//!
//! Each line of standard input is a client: `ADDRESS TOKEN ITEM`. In a closed loop, all check out with keys of their
//! own choice, or read their item. The result is one JSON object. The first call that fails ends the run.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const WARMUP: Duration = Duration::from_secs(2);
const CARD: &str =
    r#"{"card":{"name":"A Buyer","number":"4111111111111111","expiry":"12/2099","security_code":"123"}}"#;

struct Shopper {
    socket: BufReader<TcpStream>,
    token: String,
    /// The last idempotency key. Keys need only be unique for one buyer, and each run has new buyers.
    key: u64,
}

impl Shopper {
    async fn call(&mut self, route: &str, body: &str) -> Result<()> {
        let mut head = format!("{route} HTTP/1.1\r\nhost: shop\r\nauthorization: Bearer {}\r\n", self.token);
        if !body.is_empty() {
            self.key += 1;
            head += &format!("idempotency-key: shopper-{:016}\r\n", self.key);
            head += &format!("content-type: application/json\r\ncontent-length: {}\r\n", body.len());
        }
        self.socket.write_all(format!("{head}\r\n{body}").as_bytes()).await?;
        let (mut status, mut line, mut length) = (String::new(), String::new(), 0);
        self.socket.read_line(&mut status).await?;
        while self.socket.read_line(&mut line).await? > "\r\n".len() {
            if let Some(value) = line.strip_prefix("content-length: ") {
                length = value.trim().parse()?;
            }
            line.clear();
        }
        let mut answer = vec![0; length];
        self.socket.read_exact(&mut answer).await?;
        ensure!(status.starts_with("HTTP/1.1 2"), "{route}: {status}{}", String::from_utf8_lossy(&answer));
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Op {
    Checkout,
    Read,
}

/// When each checkout or read ended, and how long it took.
async fn shop(client: String, op: Op, end: Instant) -> Result<Vec<(Instant, Duration)>> {
    let [address, token, item] = client.split(' ').collect::<Vec<_>>()[..] else {
        bail!("a line must be ADDRESS TOKEN ITEM, not {client:?}");
    };
    let socket = TcpStream::connect(address).await.with_context(|| format!("can't reach {address}"))?;
    socket.set_nodelay(true)?;
    let mut shopper = Shopper { socket: BufReader::new(socket), token: token.into(), key: 0 };
    let (addition, mut done) = (json!({"item_id": item, "quantity": 1}).to_string(), Vec::new());
    while let Some(began) = Some(Instant::now()).filter(|now| *now < end) {
        match op {
            Op::Checkout => {
                shopper.call("POST /v1/cart/items", &addition).await?;
                shopper.call("GET /v1/cart", "").await?;
                shopper.call("POST /v1/purchases", CARD).await?;
            }
            Op::Read => shopper.call(&format!("GET /v1/items/{item}"), "").await?,
        }
        done.push((Instant::now(), began.elapsed()));
    }
    Ok(done)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (seconds, op): (u16, _) = match &std::env::args().collect::<Vec<_>>()[..] {
        [_, seconds, op] if op == "checkout" => (seconds.parse()?, Op::Checkout),
        [_, seconds, op] if op == "read" => (seconds.parse()?, Op::Read),
        _ => bail!("usage: shoppers SECONDS checkout|read < CLIENTS"),
    };
    let clients = std::io::stdin().lines().collect::<Result<Vec<_>, _>>()?;
    let start = Instant::now() + WARMUP;
    let window = start..start + Duration::from_secs(seconds.into());
    let mut shopping: JoinSet<_> = clients.into_iter().map(|client| shop(client, op, window.end)).collect();
    let mut all = Vec::new();
    while let Some(done) = shopping.join_next().await {
        all.extend(done??);
    }
    let measured = all.iter().filter(|(ended, _)| window.contains(ended));
    let mut times: Vec<_> = measured.map(|(_, took)| took.as_secs_f64() * 1e3).collect();
    times.sort_by(f64::total_cmp);
    let percentile = |percent: usize| times.get(times.len() * percent / 100);
    let rate = times.len() as f64 / f64::from(seconds);
    println!(
        "{}",
        json!({"rate": rate, "p50_ms": percentile(50), "p99_ms": percentile(99), "total": all.len()})
    );
    Ok(())
}
