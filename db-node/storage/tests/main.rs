//! The integration tests, in one binary so that they compile and link once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may fail")]

mod condition;
mod directory;
mod log_crash;
mod log_in_sled;
mod log_model;
