//! Repeated kill -9 during installation and compaction leaves either the old or the new state.
//!
//! A child process installs, changes and compacts one state after another.
//! `AGORA_KILLS=200 cargo test -p agora-storage --test crash install:: -- --nocapture`

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use agora_storage::{Compaction, Directory, Identity, StateStore};

/// Set to the data directory in the child process.
const INSTALLER: &str = "AGORA_INSTALL_TEST_DIRECTORY";
const KILLS: &str = "AGORA_KILLS";
const DEFAULT_KILLS: u32 = 6;
const INSTALLATION: &str = "installation";
const COMPACTION: &str = "compaction";
/// Records of a state: enough for several batches.
const RECORDS: u64 = 4000;
const RECORD_BYTES: usize = 200;
/// Fills one part and never changes, so compaction reuses it.
const FIRST_RECORD_BYTES: usize = 4 << 20;

fn open(path: &Path) -> Directory {
    let identity = Identity { cluster: "agora".into(), node: "product-1".into(), database: "product".into() };
    Directory::open(path, &identity).unwrap()
}

fn number(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(bytes.try_into().unwrap())
}

/// Each round has two positions: after its installation, and after its changes.
fn position_of(state: &StateStore) -> u64 {
    state.position().map_or(0, |position| number(&position))
}

/// Whether a round changes this record. Rounds alternate between a bulk batch and one that fits in sled.
fn is_changed(round: u64, at: u64) -> bool {
    at % [3, 10][round as usize % 2] == 1
}

/// A record as of `position`. Its value encodes the position that wrote it.
fn record(position: u64, at: u64) -> ([u8; 8], Vec<u8>) {
    let round = position / 2;
    let written = if is_changed(round, at) { position } else { 2 * round };
    let bytes = if at == 0 { FIRST_RECORD_BYTES } else { RECORD_BYTES };
    (at.to_be_bytes(), written.to_be_bytes().repeat(bytes / 8))
}

/// Record counts differ, so that a round cannot mask the leftovers of another.
fn count(round: u64) -> u64 {
    RECORDS + round % 7 * 100
}

/// The child process. Before each step it prints the step and the durable position.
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
    let _alone = crate::run_alone();
    let kills = std::env::var(KILLS).map_or(DEFAULT_KILLS, |text| text.parse().unwrap());
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("node");
    let (mut tries, mut hits) = (0, 0);
    // Count only the kills that hit the intended step.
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

/// Kills a child at fraction `share` of a step, estimated from the step's previous duration. Returns the last
/// step started, and the position durable then.
fn run_and_kill(path: &Path, step: &str, share: f64) -> (String, u64) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--nocapture", "--exact"])
        .arg("install::the_state_is_whole_after_each_kill_9_in_the_middle_of_an_installation")
        .env(INSTALLER, path)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let mut steps = lines.filter_map(|line| {
        let (step, durable) = line.split_once("begins ")?.1.split_once(' ')?;
        Some((step.to_owned(), durable.parse().ok()?))
    });
    steps.find(|(steps, _)| steps == step).unwrap();
    let beginning = Instant::now();
    steps.next().unwrap();
    let took = beginning.elapsed();
    let aimed_at = steps.find(|(steps, _)| steps == step).unwrap();
    std::thread::sleep(took.mul_f64(share));
    child.kill().unwrap();
    child.wait().unwrap();
    steps.last().unwrap_or(aimed_at)
}
