//! Triggers for elections. openraft decides who wins.

pub(crate) mod timer;
pub(crate) mod transfer;
