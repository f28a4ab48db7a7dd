//! Orders: what follows a purchase.

mod addresses;
mod details;
mod events;
mod lines;
mod listing;
mod support;
