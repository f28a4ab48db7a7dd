//! The integration tests, in one binary so that they compile and link once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may fail")]

mod bounded;
mod common;
mod dedup;
mod details;
mod feedback;
mod items;
mod large;
mod load;
mod model;
mod own_search;
mod prices;
mod reservations;
mod reserved_details;
mod returns;
mod search;
mod shop;
mod text;
