//! How much disk a product node uses for its data in an hour of writes: everything in its directory, the log among it, as a
//! multiple of the records of its state. It ends with an error if that is ever more than three.
//!
//! `cargo bench -p agora-db-node --bench disk`; `AGORA_MINUTES` (60), `AGORA_RATE` (800 writes a second; what they answered is
//! remembered for a day and bounded, so ten times as many would be refused in the end), `AGORA_ITEMS` (a million) and
//! `AGORA_SEED` set what is done, `TMPDIR` the disk. All three members run in this process, over loopback and real disks.

// A benchmark that can't go on stops.
#![allow(clippy::expect_used, clippy::panic)]

mod group;
mod interrupt;
mod items;

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use agora_machine::{Record, StateMachine};
use agora_product::ProductDb;
use agora_storage::StateStore;
use group::{MEMBERS, addresses, encoded, fill, leader, member, open, setting};
use items::{CATEGORIES, change, register};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Writes of so much time are begun at once.
const TICK: Duration = Duration::from_millis(100);
/// How often it is looked: what compacts a log or a state holds two copies for seconds only.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Every so many looks the live data is counted anew, and a line printed. It grows meanwhile, by the answers that are remembered, so it is never taken for more than it is.
const LOOKS_A_LINE: u32 = 60;
const RATIO_MAX: f64 = 3.0;

#[tokio::main]
async fn main() -> ExitCode {
    interrupt::or_ctrl_c(measure()).await
}

async fn measure() -> ExitCode {
    let (items, seed) = (setting("AGORA_ITEMS", 1_000_000), setting("AGORA_SEED", 1));
    let (minutes, rate) = (setting("AGORA_MINUTES", 60), setting("AGORA_RATE", 800));
    let root = tempfile::tempdir().expect("a directory");
    let addresses = addresses().await;
    let mut group = Vec::new();
    let directories: Vec<_> = (0..MEMBERS).map(|me| open(root.path(), me, &addresses)).collect();
    let state = directories[0].state();
    for (me, directory) in directories.into_iter().enumerate() {
        group.push(member(directory, me, &addresses).await);
    }
    let writer = group[leader(&group).await].handle.clone();
    let (mut random, mut numbers) = (StdRng::seed_from_u64(seed), vec![0; CATEGORIES as usize]);
    fill(&writer, (0..items).map(|at| encoded(at, register(&mut random, &mut numbers)))).await;
    println!("{items} items, seed {seed}; {rate} changes of prices a second for {minutes} minutes");

    let (begun, mut next, mut looked) = (Instant::now(), items, 0);
    let (mut live, mut most, mut most_lately) = (live(&state).await, 0.0_f64, 0.0_f64);
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while begun.elapsed() < Duration::from_secs(60 * minutes) {
        ticks.tick().await;
        let due = items + (begun.elapsed().as_secs_f64() * rate as f64) as u64;
        fill(&writer, (next..due).map(|at| encoded(at, change(&mut random, &numbers)))).await;
        next = next.max(due);
        if begun.elapsed() >= LOOK_EVERY * (looked + 1) {
            looked += 1;
            most_lately = most_lately.max(most_used(root.path()).await as f64 / live as f64);
            if looked % LOOKS_A_LINE == 0 {
                let (minute, writes) = (looked / LOOKS_A_LINE, next - items);
                println!(
                    "minute {minute}, {writes} writes: {} MiB live, at most {most_lately:.2} times on disk",
                    live >> 20
                );
                most = most.max(std::mem::take(&mut most_lately));
                live = self::live(&state).await;
            }
        }
    }
    for member in group {
        member.kill().await;
    }
    let most = most.max(most_lately);
    println!("at most {most:.2} times the live data");
    if most <= RATIO_MAX { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Bytes of the records of a state, as a snapshot has them: a store's amendments of items do not count.
async fn live(state: &StateStore) -> u64 {
    let stored = state.records().map(|record| record.expect("a record"));
    let counted = tokio::task::spawn_blocking(move || {
        let state =
            ProductDb::load(stored.map(|(key, value)| Record { key: key.into(), value: value.into() }));
        state
            .expect("a state")
            .records()
            .map(|record| (record.key.len() + record.value.len()) as u64)
            .sum::<u64>()
    });
    counted.await.expect("a count").max(1)
}

/// Bytes that the member has on its disk that has most.
async fn most_used(root: &Path) -> u64 {
    let root = root.to_owned();
    let looked = tokio::task::spawn_blocking(move || {
        (0..MEMBERS).map(|me| used(&root.join(me.to_string()), &mut HashSet::new())).max().unwrap_or(0)
    });
    looked.await.expect("a look")
}

/// What a directory and those in it take; a file with several names counts once. Files come and go meanwhile.
fn used(directory: &Path, seen: &mut HashSet<u64>) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => used(&entry.path(), seen),
        Ok(metadata) if seen.insert(metadata.ino()) => 512 * metadata.blocks(),
        _ => 0,
    };
    entries.flatten().map(size).sum()
}
