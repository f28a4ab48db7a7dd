//! The requests that wait for events, and the notices that wake them.
//!
//! A listener registers before its first read. An event that this read lacks is applied later at some node, whose
//! stream either names its seller, or is new and starts with a notice about all.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use agora_db_client::{Customer, Database};
use agora_proto::common::Code;
use agora_proto::news::Notice;
use agora_runtime::http::{Client, ConcurrencyLimit, Permit};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::problem::Problem;

/// How many woken listeners read at once. A notice about all would otherwise crowd out other calls at the database.
const READS_MAX: usize = 32;
/// How often it is checked whether anyone still needs the notices.
const IDLE_CHECK: Duration = Duration::from_secs(30);

pub struct Listeners {
    by_address: Arc<ConcurrencyLimit>,
    per_seller_max: usize,
    /// Only the sellers who have a listener.
    by_seller: Mutex<HashMap<u64, Bell>>,
    reads: Semaphore,
    joined: Notify,
    closed: CancellationToken,
}

/// Wakes the listeners of one seller. It holds no queue: a slow one just finds that it has rung.
#[derive(Default)]
struct Bell {
    sender: watch::Sender<()>,
    listeners: usize,
}

/// Why a listener stopped waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Woken {
    /// The feed may have grown, or the session may have ended.
    News,
    TimeIsUp,
    /// The frontend is shutting down.
    Closed,
}

impl Listeners {
    /// Listeners get half of a frontend's connections, and those of one seller an eighth.
    pub fn new(connections_max: usize) -> Arc<Self> {
        Arc::new(Listeners {
            by_address: ConcurrencyLimit::new(connections_max * 2 / 5),
            per_seller_max: (connections_max / 8).max(1),
            by_seller: Mutex::default(),
            reads: Semaphore::new(READS_MAX),
            joined: Notify::new(),
            closed: CancellationToken::new(),
        })
    }

    /// # Errors
    /// `rate_limited`: the frontend, the address or the seller has too many listeners.
    pub fn join(self: &Arc<Self>, seller: u64, address: Client) -> Result<Listener, Problem> {
        let full = |whose| Problem::new(Code::RateLimited, format!("{whose} too many listeners for events"));
        let permit = self.by_address.try_acquire(address).ok_or_else(|| full("this frontend has"))?;
        let mut by_seller = self.by_seller.lock();
        let bell = by_seller.entry(seller).or_default();
        if bell.listeners >= self.per_seller_max {
            return Err(full("you have"));
        }
        bell.listeners += 1;
        self.joined.notify_one();
        metrics::gauge!(GAUGE).increment(1);
        Ok(Listener { all: Arc::clone(self), seller, bell: bell.sender.subscribe(), _permit: permit })
    }

    /// Follows the customer database's notices while anyone listens. After `stop`, it ends all waits.
    pub async fn run(self: Arc<Self>, customer: Database<Customer>, stop: CancellationToken) {
        metrics::gauge!(GAUGE).increment(0);
        let relay = async {
            loop {
                self.joined.notified().await;
                tokio::select! {
                    never = customer.follow_news(|notice| self.ring(&notice)) => match never {},
                    () = self.until_unused() => {}
                }
            }
        };
        stop.run_until_cancelled(relay).await;
        self.closed.cancel();
    }

    async fn until_unused(&self) {
        while !self.by_seller.lock().is_empty() {
            sleep(IDLE_CHECK).await;
        }
    }

    fn ring(&self, notice: &Notice) {
        let (by_seller, ring) = (self.by_seller.lock(), |bell: &Bell| bell.sender.send_replace(()));
        if notice.is_about_all {
            by_seller.values().for_each(ring);
        } else {
            notice.subjects.iter().filter_map(|seller| by_seller.get(seller)).for_each(ring);
        }
    }
}

const GAUGE: &str = "agora_event_listeners";

/// Counts towards the limits until it is dropped.
pub struct Listener {
    all: Arc<Listeners>,
    seller: u64,
    bell: watch::Receiver<()>,
    _permit: Permit,
}

impl Listener {
    /// Returns at once if there was news since it last returned, or since the listener joined.
    pub async fn wait(&mut self, until: Instant) -> Woken {
        match self.all.closed.run_until_cancelled(timeout_at(until, self.bell.changed())).await {
            Some(Ok(Ok(()))) => Woken::News,
            Some(Err(_)) => Woken::TimeIsUp,
            Some(Ok(Err(_))) | None => Woken::Closed,
        }
    }

    /// The permit for a read, in place of the admission slot that the request has given back.
    ///
    /// # Errors
    /// `unavailable`: the reads of other listeners take too long, or the frontend is shutting down.
    pub async fn turn(&self, patience: Duration) -> Result<SemaphorePermit<'_>, Problem> {
        let permit = self.all.closed.run_until_cancelled(timeout(patience, self.all.reads.acquire())).await;
        permit.and_then(|it| it.ok()?.ok()).ok_or_else(|| Problem::unavailable("the feed can't be read now"))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut by_seller = self.all.by_seller.lock();
        let left = by_seller.get_mut(&self.seller).map(|bell| {
            bell.listeners -= 1;
            bell.listeners
        });
        if left == Some(0) {
            by_seller.remove(&self.seller);
        }
        metrics::gauge!(GAUGE).decrement(1);
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn listeners_are_bounded_by_seller_by_address_and_in_all() {
        let all = Listeners::new(40);
        let join = |seller, address: u8| all.join(seller, Client::of(address)).ok();
        let of_one_seller = Vec::from_iter((0..99).map_while(|_| join(1, 0)));
        let at_one_address = Vec::from_iter((2..99).map_while(|seller| join(seller, 0)));
        let elsewhere = Vec::from_iter((2..99).map_while(|seller| join(seller, 1)));
        assert_eq!([&of_one_seller, &at_one_address, &elsewhere].map(Vec::len), [5, 11, 4]);
        drop((of_one_seller, at_one_address, elsewhere));
        assert!(all.by_seller.lock().is_empty() && join(1, 0).is_some());
    }

    #[tokio::test]
    async fn a_notice_wakes_only_its_sellers_listeners_and_is_kept_for_a_busy_one() {
        let all = Listeners::new(40);
        let mut listeners = [1, 2].map(|seller| all.join(seller, Client::of(())).unwrap());
        let mut woken = async || {
            let [first, second] = &mut listeners;
            [first.wait(Instant::now()).await, second.wait(Instant::now()).await]
        };
        (0..3).for_each(|_| all.ring(&Notice { subjects: vec![1, 7], ..Default::default() }));
        assert_eq!(woken().await, [Woken::News, Woken::TimeIsUp]);
        all.ring(&Notice::default());
        assert_eq!(woken().await, [Woken::TimeIsUp; 2]);
        all.ring(&Notice { is_about_all: true, ..Default::default() });
        assert_eq!(woken().await, [Woken::News; 2]);
        all.closed.cancel();
        assert_eq!(woken().await, [Woken::Closed; 2]);
    }
}
