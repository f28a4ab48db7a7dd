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
#[allow(dead_code, reason = "each test program uses a part of it")]
#[path = "../../../cluster/tests/common/tool.rs"]
mod tool;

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
