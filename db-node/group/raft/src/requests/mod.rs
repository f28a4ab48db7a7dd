//! Batches and pipelines the callers' commands and queries. It knows nothing of elections.

pub(crate) mod commands;
pub(crate) mod proposer;
pub(crate) mod read_index;
pub(crate) mod reads;
mod window;
