//! Canary writes to each database, past the frontends and the link proxies, for the progress check.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_checker::history::Recorder;
use agora_process::{ClusterFile, Role};
use agora_workload::canary::{Canary, connect};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::liveness::{STALL_MAX, Writes};

/// An open loop, so that one lost write does not look like a stall. At most 40 are in flight for each database.
const WRITE_EVERY: Duration = Duration::from_millis(250);

type Successes = Arc<Mutex<Vec<u64>>>;

pub(super) struct Canaries {
    successes: Vec<(Role, Successes)>,
    tasks: JoinSet<()>,
}

impl Canaries {
    pub fn start(file: &ClusterFile, recorder: &Arc<Recorder>) -> anyhow::Result<Self> {
        let mut canaries = Canaries { successes: Vec::new(), tasks: JoinSet::new() };
        let (customer, product) = (Canary::Customer(connect(file)?), Canary::Product(connect(file)?));
        for (role, canary) in [(Role::Customer, customer), (Role::Product, product)] {
            let successes = Successes::default();
            canaries.tasks.spawn(write(canary, Arc::clone(recorder), Arc::clone(&successes)));
            canaries.successes.push((role, successes));
        }
        Ok(canaries)
    }

    pub fn stop(self) -> Vec<Writes> {
        self.successes.iter().map(|(role, times)| Writes::direct(*role, times.lock().clone())).collect()
    }
}

async fn write(canary: Canary, recorder: Arc<Recorder>, successes: Successes) {
    let mut in_flight = JoinSet::new();
    loop {
        let (canary, recorder, successes) = (canary.clone(), Arc::clone(&recorder), Arc::clone(&successes));
        in_flight.spawn(async move {
            if canary.write(Instant::now() + STALL_MAX).await.is_ok() {
                successes.lock().push(recorder.now_ns());
            }
        });
        tokio::time::sleep(WRITE_EVERY).await;
        while in_flight.try_join_next().is_some() {}
    }
}
