//! Runs of the program on real clusters. They take long, and are one test program so that no thread waits for the last of each kind.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod gray;
#[cfg(feature = "sabotage")]
mod it_can_fail;
#[cfg(feature = "sabotage")]
mod plans;
mod power;
mod program;
mod run;
#[allow(dead_code, reason = "each test program uses a part of it")]
#[path = "../../../cluster/tests/common/tool.rs"]
mod tool;

/// The seed to begin with: one unless `AGORA_SEED` asks for another, since what is new is for longer runs to find. Its faults kill somebody
/// also in the shortest runs here.
fn seed() -> u64 {
    let seed =
        std::env::var("AGORA_SEED").ok().map_or(21, |seed| seed.parse().expect("a number in AGORA_SEED"));
    println!("AGORA_SEED={seed}");
    seed
}
