//! Repeated kill -9 during log writes: acknowledged entries survive, and none is torn.
//!
//! A child process writes to a log in files or in sled, and prints its position after each sync.
//! `AGORA_KILLS` sets the number of kills: `AGORA_KILLS=200 cargo test -p agora-storage --test crash log:: --
//! --nocapture`.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use agora_storage::{Directory, Identity, LogBatch, Medium};

/// Set to the data directory in the child process.
const WRITER: &str = "AGORA_CRASH_TEST_DIRECTORY";
const KILLS: &str = "AGORA_KILLS";
const DEFAULT_KILLS: u32 = 5;
/// The approximate number of entries that a purge retains.
const KEEP: u64 = 500;

fn open(path: &Path, medium: Medium) -> Directory {
    let identity = Identity { cluster: "agora".into(), node: "product-1".into(), database: "product".into() };
    Directory::open_with(path, &identity, medium).unwrap()
}

/// A self-verifying entry, which may span several pieces. `round` distinguishes rewrites of a position.
fn entry(position: u64, round: u64) -> Vec<u8> {
    let length = 16 + (position * 7919 % 20_000) as usize;
    let mut bytes: Vec<u8> = [position, round].iter().flat_map(|number| number.to_be_bytes()).collect();
    bytes.resize(length, (position ^ round) as u8);
    bytes
}

fn number(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(bytes.try_into().unwrap())
}

/// The child process.
fn write_until_killed(path: &Path, medium: Medium) -> ! {
    let directory = open(path, medium);
    let log = directory.log();
    let mut round = log.meta("round").map_or(0, |bytes| number(&bytes)) + 1;
    let mut next = log.last().or(log.purged()).unwrap_or(0) + 1;
    // Truncate the tail, as after a leader change.
    let first_new = next.saturating_sub(3).max(log.first().unwrap_or(next)).max(2);
    let meta = |round: u64| vec![("round", Some(round.to_be_bytes().to_vec()))];
    log.write(LogBatch { meta: meta(round), truncate_after: Some(first_new - 1), ..LogBatch::default() })
        .unwrap();
    log.sync().unwrap();
    next = next.min(first_new.max(log.last().or(log.purged()).unwrap_or(0) + 1));
    let started = next;
    for turn in 0_u64.. {
        // Sometimes truncate and append in one batch.
        let replaced = if turn % 4 == 3 { (turn % 5).min(next - started) } else { 0 };
        round += u64::from(replaced > 0);
        next -= replaced;
        let truncate_after = (replaced > 0).then(|| next - 1);
        let count = replaced + 1 + turn % 7;
        let append = (next..next + count).map(|position| (position, entry(position, round))).collect();
        let purge_upto = (turn % 16 == 0 && next > KEEP).then(|| next - KEEP);
        log.write(LogBatch { meta: meta(round), truncate_after, append, purge_upto }).unwrap();
        log.sync().unwrap();
        next += count;
        println!("durable {} {round}", next - 1);
    }
    unreachable!()
}

#[test]
fn a_log_in_files_is_intact_after_each_kill_9() {
    kill_repeatedly(Medium::Files);
}

#[test]
fn a_log_in_sled_is_intact_after_each_kill_9() {
    kill_repeatedly(Medium::Sled);
}

fn kill_repeatedly(medium: Medium) {
    if let Some(path) = std::env::var_os(WRITER) {
        write_until_killed(Path::new(&path), medium);
    }
    let _alone = crate::run_alone();
    let kills = std::env::var(KILLS).map_or(DEFAULT_KILLS, |text| text.parse().unwrap());
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let mut farthest = 0;
    for kill in 0..kills {
        let (last, round) = run_and_kill(&path, medium, kill);
        let directory = open(&path, medium);
        let log = directory.log();
        let (first, found) = (log.first().unwrap(), log.last().unwrap());
        assert!(found >= last, "kill {kill}: {last} was durable, but the log ends at {found}");
        assert_eq!(first, log.purged().unwrap_or(0) + 1, "kill {kill}: more is gone than was purged");
        farthest = farthest.max(found);
        // The writer may have been a few entries further before a truncation.
        assert!(
            first <= (farthest + 8).saturating_sub(KEEP).max(1),
            "kill {kill}: it is purged up to {first}"
        );
        let entries = log.read(.., usize::MAX).unwrap();
        assert_eq!(entries.len() as u64, found - first + 1, "kill {kill}: no gap");
        let mut newest = 0;
        for (position, bytes) in entries {
            let of_round = number(&bytes[8..16]);
            assert_eq!(bytes, entry(position, of_round), "kill {kill}: position {position}");
            assert!(
                of_round >= newest,
                "kill {kill}: position {position} came back from before a truncation"
            );
            newest = of_round;
        }
        // The last write may be durable without having been reported.
        assert!((round..=round + 1).contains(&newest), "kill {kill}: entries of {newest}, not of {round}");
    }
    println!("{medium:?}: {kills} kills, {farthest} positions written: the log was intact each time");
}

/// Starts and kills a writer. Returns the last position that it reported durable, and its round.
fn run_and_kill(path: &Path, medium: Medium, kill: u32) -> (u64, u64) {
    let test = format!("log::a_log_in_{medium:?}_is_intact_after_each_kill_9").to_lowercase();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--nocapture", "--exact", &test])
        .env(WRITER, path)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let durable = |line: String| {
        let (position, round) = line.split_once("durable ")?.1.split_once(' ')?;
        Some((position.parse().ok()?, round.parse().ok()?))
    };
    let mut last = lines.by_ref().find_map(durable).unwrap();
    // Vary the delay to hit every phase of a write.
    let killer = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_micros(u64::from(kill * 7919 % 40) * 997));
        child.kill().unwrap();
        child.wait().unwrap();
    });
    for line in lines {
        last = durable(line).unwrap_or(last);
    }
    killer.join().unwrap();
    last
}
