//! Chunked snapshot transfer. Only the receiver knows openraft.

mod file;
pub(crate) mod receiver;
pub(crate) mod sender;
