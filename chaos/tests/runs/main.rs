//! Runs of `chaos` on real clusters. They are slow, and share one test binary to keep all test threads busy.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod cpu;
mod gray;
#[cfg(feature = "sabotage")]
mod injected_bugs;
#[cfg(feature = "sabotage")]
mod plans;
mod power;
mod program;
mod run;
mod search;
#[allow(dead_code, reason = "each test program uses a part of it")]
#[path = "../../../cluster/tests/common/tool.rs"]
mod tool;

/// `chaos run`, with a progress check that only a hang fails. `agora bench` measures the speed of failover.
fn chaos_run() -> std::process::Command {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_chaos"));
    command.args(["run", "--progress-within", "60"]);
    command
}

/// Doubles the length of a run until it has done the work that its test needs, which `run` tells by returning it.
/// `run` panics on anything that is wrong, so no failure is retried.
fn until_enough<T>(seconds: u64, run: impl FnMut(u64) -> Option<T>) -> T {
    [1, 2, 4, 8].map(|times| times * seconds).into_iter().find_map(run).expect("no run did enough")
}

/// The first seed, unless `AGORA_SEED` overrides it. It is fixed because exploration is left to longer runs,
/// and its plan kills a process even in the shortest run here.
fn seed() -> u64 {
    let seed =
        std::env::var("AGORA_SEED").ok().map_or(21, |seed| seed.parse().expect("a number in AGORA_SEED"));
    println!("AGORA_SEED={seed}");
    seed
}

/// No cache and the smallest write buffers, so that even a short run reads history from disk.
const HISTORY_ON_DISK: [(&str, &str); 1] = [("AGORA_HISTORY_CACHE_MIB", "0")];
