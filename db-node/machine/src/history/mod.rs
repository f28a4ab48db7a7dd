//! History: tables that grow with time, and so are read from a store instead of being held in RAM.
//!
//! A table is a write buffer on top of an immutable view of the store. Commands write only to the buffer; the
//! replica decides when to flush it. Where a row is never changes a response, a record or a checksum.
//!
//! Without a store the buffer is never flushed, and the table is an ordinary one in RAM.

mod memory;
mod queue;
mod rows;
mod store;
mod table;
#[cfg(test)]
mod tests;

pub use memory::MemoryHistory;
pub use queue::HistoryQueue;
pub(crate) use rows::FIRST_INDEX;
pub use rows::HistoryRows;
pub use store::{History, HistoryStore, HistoryView, Order};
pub use table::HistoryTable;
