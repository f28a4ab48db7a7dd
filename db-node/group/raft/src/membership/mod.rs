//! Bootstrap and membership changes.

pub(crate) mod address_book;
pub(crate) mod bootstrap;
pub(crate) mod change;
pub(crate) mod reconcile;
pub(crate) mod roster;
