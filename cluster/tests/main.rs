//! The integration tests, in one binary so that they compile and link once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may fail")]

mod backup;
mod bench;
mod clocks;
mod closed;
mod common;
mod copies;
mod damage;
mod dedup;
mod demo;
mod erasure;
mod examples;
mod handshakes;
mod health;
mod identity;
mod jwt;
mod laboratory;
mod launcher;
mod ledger;
mod logging;
mod market;
mod members;
mod moving;
mod observability;
mod operator;
mod protocols;
mod released;
mod signals;
#[path = "../../db-node/tests/skip.rs"]
mod skip;
#[path = "../../db-node/tests/small_disk.rs"]
mod small_disk;
mod strays;
mod support;
mod tls;
#[path = "common/tool.rs"]
mod tool;
mod trace;
mod upgrade;
