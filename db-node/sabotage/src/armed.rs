//! Reads the faults that an armed process injects.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::Guarantee;

/// How often the file is read.
const READ_EVERY: Duration = Duration::from_millis(50);

static INJECTED_BUG: LazyLock<String> = LazyLock::new(|| std::env::var("AGORA_SABOTAGE").unwrap_or_default());
static FILES: LazyLock<Vec<PathBuf>> = LazyLock::new(files);
static MACHINE: Mutex<Option<(Instant, Machine)>> = Mutex::new(None);

/// The injected machine faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Machine {
    /// The clock's offset.
    pub clock_ms: i64,
    /// Extra latency of each sync.
    pub sync_ms: u64,
    /// Extra latency of each read of the history store.
    pub history_read_ms: u64,
    /// Whether the disk is full.
    pub full: bool,
    /// Whether the node rejects every command.
    pub refuse_writes: bool,
}

pub(crate) fn breaks(guarantee: Guarantee) -> bool {
    *INJECTED_BUG == guarantee.breach()
}

pub(crate) fn fakes_fsync() -> bool {
    *INJECTED_BUG == "fake-fsync"
}

pub(crate) fn ignores_shop_identity() -> bool {
    *INJECTED_BUG == "ignore-shop-identity" || fakes_fsync() || breaks(Guarantee::Durability)
}

pub(crate) fn skips_events() -> bool {
    *INJECTED_BUG == "skip-events"
}

pub(crate) fn skips_repair_grant() -> bool {
    *INJECTED_BUG == "skip-repair-grant"
}

/// The candidate paths of the fault file.
fn files() -> Vec<PathBuf> {
    let arguments: Vec<String> = std::env::args().collect();
    let after = |flag: &str| {
        let mut pairs = arguments.windows(2);
        pairs.find(|pair| pair[0] == flag).map(|pair| pair[1].clone())
    };
    let (Some(name), Some(config)) = (after("--name"), after("--config")) else { return Vec::new() };
    let directories = Path::new(&config).ancestors().skip(1).take(3);
    directories.map(|directory| directory.join("sabotage").join(&name)).collect()
}

pub(crate) fn machine() -> Machine {
    let mut known = MACHINE.lock().unwrap_or_else(PoisonError::into_inner);
    match *known {
        Some((read, machine)) if read.elapsed() < READ_EVERY => machine,
        _ => {
            let text = FILES.iter().find_map(|file| std::fs::read_to_string(file).ok());
            let machine = parse(&text.unwrap_or_default());
            *known = Some((Instant::now(), machine));
            machine
        }
    }
}

fn parse(text: &str) -> Machine {
    let mut machine = Machine::default();
    for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
        match key {
            "clock_ms" => machine.clock_ms = value.parse().unwrap_or_default(),
            "sync_ms" => machine.sync_ms = value.parse().unwrap_or_default(),
            "history_read_ms" => machine.history_read_ms = value.parse().unwrap_or_default(),
            "full" => machine.full = value == "yes",
            "refuse_writes" => machine.refuse_writes = value == "yes",
            _ => {}
        }
    }
    machine
}

pub(crate) fn room() -> io::Result<()> {
    if machine().full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
}

pub(crate) fn sync() -> io::Result<()> {
    room()?;
    std::thread::sleep(Duration::from_millis(machine().sync_ms));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_parsed_per_line_and_default_to_none() {
        assert_eq!(parse(""), Machine::default());
        let machine = parse("clock_ms=-5000\nsync_ms=30\nfull=yes\n");
        assert_eq!(machine, Machine { clock_ms: -5000, sync_ms: 30, full: true, ..Machine::default() });
    }
}
