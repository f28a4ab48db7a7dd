//! The product database: items, search, stock, reservations and feedback as a pure state machine.
//!
//! [`ProductDb`] is a function of its commands and their log time. It does no I/O and reads no clock.
//!
//! - `calls`: the table of commands and queries
//! - `machine`: dispatch and deduplication; `request` and `validate`: decoding and field limits
//! - `items`, `describe`, `currency`, `feedback`, `stock`, `sweep`: commands; `listing`, `scan`: queries
//! - `search`, `duplicates`, `by_seller`: indexes
//! - `state`, `details`, `categories`, `reservations`: the tables; `rows`: their contents
//! - `load` and `audit`: recovery
//!
//! Invariants:
//!
//! - Units listed = on sale + reserved + sold.
//! - Buyers find an item exactly while it is shown to buyers and in stock.
//! - Item numbers are never reused.
//! - A committed reservation is kept until a frontend reports that its purchase has ended.
//! - A purchase line is returned at most once.
//! - A refusal changes only the deduplication table.

mod audit;
pub mod bounds;
mod by_seller;
mod calls;
mod categories;
mod currency;
mod describe;
mod details;
mod duplicates;
mod feedback;
mod items;
mod listing;
mod load;
mod machine;
mod request;
mod reservations;
mod rows;
mod scan;
mod search;
mod state;
mod stock;
mod sweep;
mod validate;

pub use state::ProductDb;
