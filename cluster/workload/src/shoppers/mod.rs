//! Simulated sellers and buyers, on the client library.
//!
//! A [`Shopper`] follows a script and times each call. To record a history instead, draw the same
//! [`BuyerCall`]s and send them under your own idempotency keys.

mod buyer;
mod call;
pub(crate) mod checkout;
mod function;
mod script;
mod seller;
pub(crate) mod shop;
mod shopper;

pub use call::{BuyerCall, Catalog, Reply, card};
pub use function::Function;
pub use shop::{Profile, Shop};
pub use shopper::{Sample, Shopper};
