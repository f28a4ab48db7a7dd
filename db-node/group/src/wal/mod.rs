//! Group commit to the WAL, under both protocols. It never looks into an entry.

mod batch;
mod disk;
mod health;
mod writer;

pub(crate) use batch::{Batch, Outcome, Write};
pub(crate) use disk::LogDisk;
pub(crate) use health::DiskHealth;
#[cfg(test)]
pub(crate) use writer::Queue;
pub(crate) use writer::Writer;
