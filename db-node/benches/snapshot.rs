//! How long writes stand still beside snapshots of a million items: while all nodes make their states durable and purge their logs,
//! and while the leader builds and sends one for a follower that has lost its disk, which installs it. It ends with an error if a
//! write has then taken more than 50 ms, or the nodes do not hold the same afterwards.
//!
//! `cargo bench -p agora-db-node --bench snapshot`; `AGORA_ITEMS` and `AGORA_SEED` set the number of items and the
//! randomness, `TMPDIR` the disk. All nodes are real ones on this machine. One client changes prices, one after the other.

// A benchmark that can't go on stops.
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

use agora_process::Role;
use agora_proto::product::Command;
use futures::FutureExt;
use futures::future::join_all;
use market::Market;
use nodes::deadline;
use tokio::time::sleep;

/// After so long what filling or a killed node left behind holds up nobody: it is on disk or removed, and its memory is given back. A
/// virtual machine's disk may stand still while its host takes back memory.
const SETTLE: Duration = Duration::from_secs(20);
/// For so long writes are watched after a snapshot, too: files are removed later.
const AFTERMATH: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_millis(50);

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
    let kept = longest_beside(&market, &mut changes, "all nodes purge their logs", purged).await;

    let lost = market.follower().await;
    market.nodes.kill(&lost);
    market.nodes.delete_data(&lost);
    // On a machine of its own it would not keep the others busy with its memory and with what was removed.
    sleep(SETTLE).await;
    market.nodes.start(Role::Product, &lost);
    let installed = market.status(&lost, false, |status| status.ready).map(drop);
    let sent =
        longest_beside(&market, &mut changes, "a snapshot is built, sent and installed", installed).await;

    let all = market.names.iter().map(|name| market.status(name, false, |_| true));
    let last = join_all(all).await.iter().map(|status| status.applied).max();
    let mut states = BTreeSet::new();
    for name in &market.names {
        market.status(name, false, |status| Some(status.applied) >= last).await;
        let status = market.status(name, true, |_| true).await;
        states.insert((status.applied, status.checksum));
    }
    assert_eq!(states.len(), 1, "the nodes differ: {states:?}");
    println!("all nodes hold the same");
    if kept.max(sent) > WAIT_MAX {
        eprintln!("error: a write has taken {:.1?}, more than {WAIT_MAX:?}", kept.max(sent));
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Writes until something has happened, and tells the longest that a write took.
async fn longest_beside(
    market: &Market,
    changes: &mut impl Iterator<Item = Command>,
    what: &str,
    happened: impl Future<Output = ()>,
) -> Duration {
    let (begun, mut waits) = (Instant::now(), Vec::new());
    let is_over = Cell::new(false);
    let watch = async {
        happened.await;
        sleep(AFTERMATH).await;
        is_over.set(true);
    };
    let write = async {
        for change in changes.take_while(|_| !is_over.get()) {
            let begun = Instant::now();
            items::check(market.database.execute(&change, deadline()).await.expect("a write"));
            waits.push(begun.elapsed());
        }
    };
    tokio::join!(watch, write);
    waits.sort_unstable();
    let (median, longest) = (waits[waits.len() / 2], waits[waits.len() - 1]);
    println!(
        "{what}: {} writes in {:.1?}, median {median:.1?}, longest {longest:.1?}",
        waits.len(),
        begun.elapsed()
    );
    longest
}
