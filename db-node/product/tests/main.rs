//! The integration tests, in one binary so that they compile and link once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may fail")]

mod common;
mod dedup;
mod details;
mod feedback;
mod items;
mod large;
mod load;
mod model;
mod prices;
mod reservations;
mod returns;
mod search;
mod text;
