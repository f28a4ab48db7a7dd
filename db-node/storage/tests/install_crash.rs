//! kill -9 in the middle of the installation or the compaction of a state, again and again: the state is the old one or the new
//! one, as a whole.
//!
//! A process of its own installs one state after the other over what is there, changes it, and compacts it.
//! `AGORA_KILLS=200 cargo test -p agora-storage --test install_crash -- --nocapture`
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail")]

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use agora_storage::{Compaction, Directory, Identity, StateStore};

/// Set in the process that installs: where to.
const INSTALLER: &str = "AGORA_INSTALL_TEST_DIRECTORY";
const KILLS: &str = "AGORA_KILLS";
const KILLS_IF_NOT_SET: u32 = 6;
const INSTALLATION: &str = "installation";
const COMPACTION: &str = "compaction";
/// Records of a state: enough for several batches.
const RECORDS: u64 = 4000;
const RECORD_BYTES: usize = 200;
/// It fills a part of the base, and does not change: compactions keep it.
const FIRST_RECORD_BYTES: usize = 4 << 20;

fn open(path: &Path) -> Directory {
    let identity = Identity { cluster: "agora".into(), node: "product-1".into(), database: "product".into() };
    Directory::open(path, &identity).unwrap()
}

fn number(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(bytes.try_into().unwrap())
}

/// Two for each round: when its state is installed, and when that has been changed.
fn position_of(state: &StateStore) -> u64 {
    state.position().map_or(0, |position| number(&position))
}

/// Whether the changes of a round are about this record: now so many that they lie beside sled, now so few that they lie in there.
fn is_changed(round: u64, at: u64) -> bool {
    at % [3, 10][round as usize % 2] == 1
}

/// A record of the state at a position: it says at which one it was written.
fn record(position: u64, at: u64) -> ([u8; 8], Vec<u8>) {
    let round = position / 2;
    let written = if is_changed(round, at) { position } else { 2 * round };
    let bytes = if at == 0 { FIRST_RECORD_BYTES } else { RECORD_BYTES };
    (at.to_be_bytes(), written.to_be_bytes().repeat(bytes / 8))
}

/// Rounds have different numbers of records, so that none covers another one.
fn count(round: u64) -> u64 {
    RECORDS + round % 7 * 100
}

/// What the installing process does until it is killed. It says what it begins, and which position is durable then.
fn install_until_killed(path: &Path) -> ! {
    let directory = open(path);
    let state = directory.state();
    for round in position_of(&state) / 2 + 1.. {
        let (installed, changed) = (2 * round, 2 * round + 1);
        println!("begins {INSTALLATION} {}", position_of(&state));
        state.install((0..count(round)).map(|at| record(installed, at)), &installed.to_be_bytes()).unwrap();
        println!("begins changes {installed}");
        let changes = (0..count(round)).filter(|at| is_changed(round, *at)).map(|at| record(changed, at));
        state.commit(changes.map(|(key, value)| (key, Some(value))), &changed.to_be_bytes()).unwrap();
        state.sync().unwrap();
        println!("begins {COMPACTION} {changed}");
        assert!(matches!(state.compact(&mut || true), Ok(Compaction::Done { kept: 1.., .. })));
    }
    unreachable!()
}

#[test]
fn the_state_is_whole_after_each_kill_9_in_the_middle_of_an_installation() {
    if let Some(path) = std::env::var_os(INSTALLER) {
        install_until_killed(Path::new(&path));
    }
    let kills = std::env::var(KILLS).map_or(KILLS_IF_NOT_SET, |text| text.parse().unwrap());
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let (mut tries, mut hits) = (0, 0);
    // Only those count that have hit what they were aimed at.
    while hits < kills {
        assert!(tries < 10 * kills + 20, "only {hits} of {tries} kills have hit");
        let aim = [INSTALLATION, COMPACTION][hits as usize % 2];
        let (hit, durable) = run_and_kill(&path, aim, f64::from(tries * 37 % 100) / 100.0);
        check(&path, durable, &format!("kill {tries}, in the {hit}"));
        tries += 1;
        hits += u32::from(hit == aim);
    }
    println!(
        "{tries} kills, {hits} of them in installations and compactions by turns: the state was whole each time"
    );
}

fn check(path: &Path, durable: u64, kill: &str) {
    let directory = open(path);
    let state = directory.state();
    let position = position_of(&state);
    assert!(position >= durable, "{kill}: {durable} was durable, but {position} is there");
    let mut found = 0;
    for (at, entry) in (0..).zip(state.records()) {
        let ((key, value), (expected_key, expected)) = (entry.unwrap(), record(position, at));
        assert!(key == expected_key && value == expected, "{kill}: record {at} is not of {position}");
        found += 1;
    }
    assert_eq!(found, count(position / 2), "{kill}: the records of {position}");
}

/// Lets a process work, and kills it when such a share of that step has passed, by how long it took the time before. Returns what it had
/// begun last, and the position that was durable then.
fn run_and_kill(path: &Path, step: &str, share: f64) -> (String, u64) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--nocapture", "--exact"])
        .arg("the_state_is_whole_after_each_kill_9_in_the_middle_of_an_installation")
        .env(INSTALLER, path)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let said = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let mut begun = said.filter_map(|line| {
        let (step, durable) = line.split_once("begins ")?.1.split_once(' ')?;
        Some((step.to_owned(), durable.parse().ok()?))
    });
    begun.find(|(begun, _)| begun == step).unwrap();
    let beginning = Instant::now();
    begun.next().unwrap();
    let took = beginning.elapsed();
    let aimed_at = begun.find(|(begun, _)| begun == step).unwrap();
    std::thread::sleep(took.mul_f64(share));
    child.kill().unwrap();
    child.wait().unwrap();
    begun.last().unwrap_or(aimed_at)
}
