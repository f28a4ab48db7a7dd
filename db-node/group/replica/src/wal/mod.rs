//! Group commit to the WAL, under both protocols. It never looks into an entry.

mod batch;
mod disk;
mod health;
mod writer;

pub use batch::{Batch, Outcome, Queue, Write};
pub use disk::LogDisk;
pub use health::DiskHealth;
pub use writer::Writer;
