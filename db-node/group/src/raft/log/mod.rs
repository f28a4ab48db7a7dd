//! The log store, with group commit. It knows nothing of peers.

pub(crate) mod cache;
pub(crate) mod disk;
pub(crate) mod health;
pub(crate) mod store;
pub(crate) mod writer;
