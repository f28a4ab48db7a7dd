//! The integration tests, in one binary so that they compile and link once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may fail")]

mod bad_input;
mod customer_members;
mod durability;
mod faults;
mod garbage;
mod history;
mod leaders;
mod nodes;
mod process;
mod product_faults;
mod repair;
mod returning;
mod service;
mod shop;
mod skip;
mod small_disk;
mod support;
