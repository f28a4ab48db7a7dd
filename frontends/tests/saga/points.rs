//! The crash point listener. It pauses processes at armed points, and lets the others pass.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::wait::HANG;

/// Matches any purchase.
pub const ANY: &str = "*";

/// A process paused at a crash point. Dropping this resumes it.
#[derive(Debug)]
pub struct Held {
    pub pid: u32,
    pub point: String,
    pub purchase: String,
    _connection: BufReader<TcpStream>,
}

impl Held {
    fn is(&self, point: &str, purchase: &str) -> bool {
        self.point == point && (purchase == ANY || self.purchase == purchase)
    }
}

#[derive(Default)]
struct State {
    armed: HashSet<(String, String)>,
    held: Vec<Held>,
}

/// All crash points of a cluster.
#[derive(Clone)]
pub struct Points {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
    arrived: Arc<Notify>,
}

impl Points {
    pub async fn listen() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let points = Points {
            address: listener.local_addr().unwrap(),
            state: Arc::default(),
            arrived: Arc::default(),
        };
        tokio::spawn(points.clone().accept(listener));
        points
    }

    async fn accept(self, listener: TcpListener) {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(self.clone().handle(connection));
        }
    }

    async fn handle(self, connection: TcpStream) {
        let (mut connection, mut line) = (BufReader::new(connection), String::new());
        if connection.read_line(&mut line).await.is_err() {
            return;
        }
        let [pid, point, purchase] = line.split_whitespace().collect::<Vec<_>>()[..] else { return };
        let (pid, point, purchase) = (pid.parse().unwrap(), point.to_owned(), purchase.to_owned());
        let mut state = self.state.lock().unwrap();
        let is_armed = |purchase: &str| state.armed.contains(&(point.clone(), purchase.to_owned()));
        if is_armed(&purchase) || is_armed(ANY) {
            state.held.push(Held { pid, point, purchase, _connection: connection });
            self.arrived.notify_waiters();
        }
    }

    /// From now on, processes are held at this point of this purchase.
    pub fn arm(&self, point: &str, purchase: &str) {
        self.state.lock().unwrap().armed.insert((point.to_owned(), purchase.to_owned()));
    }

    /// Also resumes the processes that are waiting there.
    pub fn disarm(&self, point: &str, purchase: &str) {
        let mut state = self.state.lock().unwrap();
        state.armed.remove(&(point.to_owned(), purchase.to_owned()));
        state.held.retain(|held| !held.is(point, purchase));
    }

    /// Waits until a process is held at this point.
    pub async fn held(&self, point: &str, purchase: &str) -> Held {
        let come = async {
            loop {
                let arrived = self.arrived.notified();
                if let Some(held) = self.take(point, purchase) {
                    return held;
                }
                arrived.await;
            }
        };
        let come = tokio::time::timeout(HANG, come).await;
        come.unwrap_or_else(|_| panic!("no process reached the point {point} of purchase {purchase}"))
    }

    fn take(&self, point: &str, purchase: &str) -> Option<Held> {
        let held = &mut self.state.lock().unwrap().held;
        let at = held.iter().position(|held| held.is(point, purchase))?;
        Some(held.swap_remove(at))
    }
}
