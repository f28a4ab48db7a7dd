//! A product node's time from process start to readiness, with a million items by default. A follower is
//! killed repeatedly after heavy writes. Fails if any restart exceeds 2 s.
//!
//! `cargo bench -p agora-db-node --bench restart`, with `AGORA_ITEMS` and `AGORA_SEED`. `TMPDIR` selects the
//! disk. The nodes are processes on this machine.

// A benchmark may panic.
#![allow(clippy::expect_used, clippy::panic)]

mod interrupt;
mod items;
mod market;
#[path = "../tests/nodes/mod.rs"]
mod nodes;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use agora_runtime::Role;
use market::Market;

const RESTARTS: usize = 5;
const READY_WITHIN: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> ExitCode {
    interrupt::or_ctrl_c(measure()).await
}

async fn measure() -> ExitCode {
    let (mut market, changes) = Market::filled().await;
    market.execute(changes.take(market::items() as usize)).await;
    println!("and as many changes of them");

    let follower = market.follower().await;
    let mut longest = Duration::ZERO;
    for _ in 0..RESTARTS {
        market.nodes.kill(&follower);
        let started = Instant::now();
        market.nodes.start(Role::Product, &follower);
        market.status(&follower, false, |status| status.ready).await;
        println!("ready {:.2?} after its start", started.elapsed());
        longest = longest.max(started.elapsed());
    }
    if longest > READY_WITHIN {
        eprintln!("error: a start has taken {longest:.2?}, more than {READY_WITHIN:?}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
