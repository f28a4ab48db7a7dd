//! Clients that write until dropped, and the times at which their writes were acknowledged.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_workload::gaps::Gaps;
use anyhow::Result;
use parking_lot::Mutex;

use crate::runner::driver::{Call, Client, Driver, Pace, Window};

pub struct Writers {
    /// By client, in ascending order. Cleared for each fault, which bounds it.
    acks: Arc<Mutex<Vec<Vec<Instant>>>>,
    _driver: Driver,
}

impl Writers {
    pub fn start(clients: Vec<Box<dyn Client>>, pace: Pace) -> Result<Self> {
        let acks = Arc::new(Mutex::new(vec![Vec::new(); clients.len()]));
        let shared = Arc::clone(&acks);
        let observer = Arc::new(move |call: &Call| {
            if call.result.is_ok() {
                shared.lock()[call.client].push(call.ended);
            }
        });
        Ok(Writers { acks, _driver: Driver::start(clients, pace, Window::open_ended(), observer)? })
    }

    pub fn clear(&self) {
        self.acks.lock().iter_mut().for_each(Vec::clear);
    }

    /// Waits until every client has had an ack, and returns the first of each.
    pub async fn first_acks(&self) -> Vec<Instant> {
        loop {
            if let Some(firsts) = self.acks.lock().iter().map(|acks| acks.first().copied()).collect() {
                return firsts;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub fn has_ack_since(&self, moment: Instant) -> bool {
        self.acks.lock().iter().any(|acks| acks.last() >= Some(&moment))
    }

    pub fn longest_gap(&self, from: Instant, until: Instant) -> Duration {
        Gaps::new(self.acks.lock().iter().flatten().copied(), from, until).longest().length()
    }
}
