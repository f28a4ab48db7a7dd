//! Orders: what follows a purchase.

mod addresses;
mod lines;
mod listing;
