//! openraft's log store over the WAL. It knows nothing of peers.

pub(crate) mod cache;
pub(crate) mod change;
pub(crate) mod show;
pub(crate) mod store;
#[cfg(test)]
mod store_tests;
