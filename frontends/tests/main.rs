//! The integration tests, in one binary so that they compile and link once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may fail")]

mod api;
mod cluster;
mod financial_service;
mod rest;
mod saga;
#[path = "../../db-node/tests/skip.rs"]
mod skip;
mod wait;
