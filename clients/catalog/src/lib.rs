//! Parses and writes a seller's catalog as CSV. Does no I/O.
//!
//! [`Import`] decodes a file (`encoding`, `sheet`), assigns its columns to fields (`header`, `field`), stops at
//! ignored columns that may matter (`suspects`), turns each row into an [`Offer`] (`product`, `pricing`, `rows`), and
//! compares the offers with what is on sale (`listings`, `update`, `plan`).

mod cells;
mod currency;
mod date;
mod details;
mod digits;
mod encoding;
mod export;
mod field;
mod findings;
mod header;
mod html;
mod import;
mod interface;
mod item;
mod listings;
mod magento;
mod mapping;
mod merge;
mod naming;
mod offer;
mod phrase;
mod plan;
mod pricing;
mod product;
mod rows;
mod sheet;
mod sku;
mod split_prices;
mod status;
mod survey;
mod suspects;
#[cfg(test)]
mod tests;
pub mod typed;
mod update;
mod verbatim;
mod words;

pub use details::ItemDetails;
pub use export::write;
pub use findings::Problem;
pub use import::{EndingSales, Import, ImportOptions, LongNames};
pub use interface::Interface;
pub use item::{Condition, NewItem};
pub use listings::Listings;
pub use offer::Offer;
pub use plan::{Change, Plan, Stock};
pub use update::{Restock, Update};
