//! When the leader changes. openraft decides who wins.

pub(crate) mod timer;
pub(crate) mod transfer;
