//! The rule at work: nodes, a frontend and an operator in one simulated world.
//!
//! - `world`: the three parties, without consensus, sockets or time.
//! - `steps`: what can happen to them. The stories and the simulation share these.
//! - `stories`: golden scripts of the main cases.
//! - `simulation`: random mishaps from a seed, and the three properties.
//! - `upgrades`, `callers`: shops without a record, and tables of a caller's verdicts.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod callers;
mod simulation;
mod steps;
mod stories;
mod upgrades;
mod world;
