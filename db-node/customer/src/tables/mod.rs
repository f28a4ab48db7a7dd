//! The stored tables and their in-memory indexes. They know nothing of commands or of the whole state.

pub(crate) mod accounts;
pub(crate) mod carts;
pub(crate) mod feeds;
pub(crate) mod order_rows;
pub(crate) mod orders;
pub(crate) mod purchase_row;
pub(crate) mod purchases;
pub(crate) mod security;
pub(crate) mod sessions;
pub(crate) mod throttle;
pub(crate) mod unfinished;
