//! Space amplification of a product node over an hour of writes: its directory's size, WAL included, divided
//! by its live records. Fails if that ever exceeds 3.
//!
//! `cargo bench -p agora-db-node --bench disk`, with `AGORA_MINUTES` (60), `AGORA_RATE` (800 writes a second;
//! ten times that would fill the deduplication table), `AGORA_ITEMS` (a million) and `AGORA_SEED`. `TMPDIR`
//! selects the disk. All three members run in this process, over loopback and real disks.

// A benchmark may panic.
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
use agora_proto::TimeUnit::Minutes;
use agora_storage::StateStore;
use group::{MEMBERS, addresses, encoded, fill, leader, member, open, setting};
use items::{CATEGORIES, change, register};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Writes are issued in bursts at this interval.
const TICK: Duration = Duration::from_millis(100);
/// Short, since compaction holds two copies for only seconds.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The live data is recounted for each line printed. The deduplication table only grows in between, so the
/// ratio is never understated.
const SAMPLES_PER_LINE: u32 = 60;
const RATIO_MAX: f64 = 3.0;

#[tokio::main]
async fn main() -> ExitCode {
    interrupt::or_ctrl_c(measure()).await
}

async fn measure() -> ExitCode {
    let (items, seed) = (setting("AGORA_ITEMS", 1_000_000), setting("AGORA_SEED", 1));
    let length = std::env::var("AGORA_MINUTES").unwrap_or_else(|_| "60".into());
    let length = Minutes.parse(&length, 0.0..=1e6).unwrap_or_else(|error| panic!("AGORA_MINUTES: {error}"));
    let (minutes, rate) = (length.as_secs_f64() / 60.0, setting("AGORA_RATE", 800));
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

    let (started, mut next, mut sampled) = (Instant::now(), items, 0);
    let (mut live, mut most, mut recent_peak) = (live(&state).await, 0.0_f64, 0.0_f64);
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while started.elapsed() < length {
        ticks.tick().await;
        let due = items + (started.elapsed().as_secs_f64() * rate as f64) as u64;
        fill(&writer, (next..due).map(|at| encoded(at, change(&mut random, &numbers)))).await;
        next = next.max(due);
        if started.elapsed() >= SAMPLE_INTERVAL * (sampled + 1) {
            sampled += 1;
            recent_peak = recent_peak.max(max_disk_use(root.path()).await as f64 / live as f64);
            if sampled % SAMPLES_PER_LINE == 0 {
                let (minute, writes) = (sampled / SAMPLES_PER_LINE, next - items);
                println!(
                    "minute {minute}, {writes} writes: {} MiB live, at most {recent_peak:.2} times on disk",
                    live >> 20
                );
                most = most.max(std::mem::take(&mut recent_peak));
                live = self::live(&state).await;
            }
        }
    }
    for member in group {
        member.kill().await;
    }
    let most = most.max(recent_peak);
    println!("at most {most:.2} times the live data");
    if most <= RATIO_MAX { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The size of a state's records as in a snapshot, which excludes deltas.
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

/// The highest disk use among the members.
async fn max_disk_use(root: &Path) -> u64 {
    let root = root.to_owned();
    let sampled = tokio::task::spawn_blocking(move || {
        (0..MEMBERS).map(|me| used(&root.join(me.to_string()), &mut HashSet::new())).max().unwrap_or(0)
    });
    sampled.await.expect("a sample")
}

/// A directory's disk use, counting hard-linked files once. Tolerates concurrent deletion.
fn used(directory: &Path, seen: &mut HashSet<u64>) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => used(&entry.path(), seen),
        Ok(metadata) if seen.insert(metadata.ino()) => 512 * metadata.blocks(),
        _ => 0,
    };
    entries.flatten().map(size).sum()
}
