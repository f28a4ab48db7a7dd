//! An async client for the Agora marketplace's REST API, with failover and safe retries.
//!
//! [`BuyerClient`] and [`SellerClient`] have one method per API call, and run on Tokio. Requests and
//! responses are in [`model`].
//!
//! ```no_run
//! # async fn shop() -> Result<(), agora_clients::Error> {
//! use agora_clients::{BuyerClient, ClientOptions, model::Search};
//!
//! let servers = vec!["http://127.0.0.1:8201".into(), "http://127.0.0.1:8202".into()];
//! let buyer = BuyerClient::new(servers, ClientOptions::default())?;
//! buyer.login("ada", "secret").await?;
//! for item in buyer.search(&Search::keywords(["lamp"])).await?.items {
//!     println!("{} {} {}", item.item_id, item.name, item.price);
//! }
//! # Ok(()) }
//! ```
//!
//! `examples/shop.rs` is a complete program, from listing an item to buying it. `examples/ship.rs` follows a
//! seller's [order events](EventStream), and ships each paid line exactly once.
//!
//! # Failover and retries
//!
//! A client uses one frontend while it is healthy, and fails over to another when it is not. The login
//! session is valid on all of them. A call is retried until its [deadline](ClientOptions::deadline), so a
//! crashed frontend or a leader election shows as latency rather than as an error.
//!
//! All attempts of a write carry the same idempotency key, so the write takes effect at most once. If it
//! fails, [`Error::may_have_happened`] says whether its outcome is unknown. Retry such a write through
//! [`Client::with_key`]: calling the method again would use a new key, and could apply the write twice.
//!
//! # Features
//!
//! `cli` (default) adds the `cli` module, the `buyer` and `seller` binaries, and `clap::ValueEnum` for the
//! model's enums. With `default-features = false` the library depends on no terminal crate.

mod buyer;
#[cfg(feature = "cli")]
pub mod cli;
mod client;
mod error;
mod events;
pub mod model;
mod options;
mod seller;
mod transport;

pub use agora_proto::Cents;
pub use agora_proto::common::ItemId;
pub use buyer::{Buyer, BuyerClient};
pub use client::{Client, Role};
pub use error::{Error, Failure};
pub use events::EventStream;
pub use options::{ClientOptions, Start};
pub use seller::{Seller, SellerClient};
