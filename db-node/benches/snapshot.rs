//! Write stalls with a million items: while all nodes sync their states and purge their logs, and while a
//! follower that lost its disk gets a snapshot. Fails if a write exceeds 50 ms or the replicas diverge.
//!
//! `cargo bench -p agora-db-node --bench snapshot`, with `AGORA_ITEMS` and `AGORA_SEED`. `TMPDIR` selects the
//! disk. The nodes are processes on this machine, and one client changes prices sequentially.

// A benchmark may panic.
#![allow(clippy::expect_used, clippy::panic)]

mod interrupt;
mod items;
mod market;
#[path = "../tests/nodes/mod.rs"]
mod nodes;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_proto::v1::product::Command;
use agora_runtime::Role;
use futures::FutureExt;
use futures::future::join_all;
use market::Market;
use nodes::deadline;
use tokio::time::sleep;

/// Time for writeback, deletion and memory reclaim to finish after the fill or a kill. A VM's disk may stall
/// while its host reclaims memory.
const SETTLE: Duration = Duration::from_secs(20);
/// Measurement continues this long after a snapshot, since files are deleted later.
const AFTERMATH: Duration = Duration::from_secs(1);
const LATENCY_MAX: Duration = Duration::from_millis(50);

#[tokio::main]
async fn main() -> ExitCode {
    interrupt::or_ctrl_c(measure()).await
}

async fn measure() -> ExitCode {
    let (mut market, mut changes) = Market::filled().await;
    sleep(SETTLE).await;

    let purged = async {
        for name in &market.names {
            let before = market.status(name, false, |_| true).await;
            market.status(name, false, |status| status.first > before.first).await;
        }
    };
    let kept = max_latency_during(&market, &mut changes, "all nodes purge their logs", purged).await;

    let lost = market.follower().await;
    market.nodes.kill(&lost);
    market.nodes.delete_data(&lost);
    // On separate machines, reclaiming this node's memory and files would not slow the others.
    sleep(SETTLE).await;
    market.nodes.start(Role::Product, &lost);
    let installed = market.status(&lost, false, |status| status.ready).map(drop);
    let sent =
        max_latency_during(&market, &mut changes, "a snapshot is built, sent and installed", installed).await;

    let all = market.names.iter().map(|name| market.status(name, false, |_| true));
    let last = join_all(all).await.iter().map(|status| status.applied).max();
    let mut states = BTreeSet::new();
    for name in &market.names {
        market.status(name, false, |status| Some(status.applied) >= last).await;
        let status = market.status(name, true, |_| true).await;
        states.insert((status.applied, status.checksum));
    }
    assert_eq!(states.len(), 1, "the nodes differ: {states:?}");
    println!("all replicas agree");
    if kept.max(sent) > LATENCY_MAX {
        eprintln!("error: a write has taken {:.1?}, more than {LATENCY_MAX:?}", kept.max(sent));
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Writes until `happened` completes, and returns the maximum latency.
async fn max_latency_during(
    market: &Market,
    changes: &mut impl Iterator<Item = Command>,
    what: &str,
    happened: impl Future<Output = ()>,
) -> Duration {
    let (started, mut latencies) = (Instant::now(), Vec::new());
    let is_over = Cell::new(false);
    let watch = async {
        happened.await;
        sleep(AFTERMATH).await;
        is_over.set(true);
    };
    let write = async {
        for change in changes.take_while(|_| !is_over.get()) {
            let started = Instant::now();
            items::check(market.database.execute(&change, deadline()).await.expect("a write"));
            latencies.push(started.elapsed());
        }
    };
    tokio::join!(watch, write);
    latencies.sort_unstable();
    let (median, longest) = (latencies[latencies.len() / 2], latencies[latencies.len() - 1]);
    println!(
        "{what}: {} writes in {:.1?}, median {median:.1?}, longest {longest:.1?}",
        latencies.len(),
        started.elapsed()
    );
    longest
}
