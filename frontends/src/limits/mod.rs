//! Per-client limits on rate and concurrency.

pub mod concurrency;
pub mod rate;
