//! The HTTP server of the frontends and the financial service. It knows no route.

mod client;
mod concurrency;
mod connections;
mod forwarded;
mod handler;

pub use client::Client;
pub use concurrency::{ConcurrencyLimit, Permit};
pub use connections::{Connection, Connections, GrpcCallers, HttpService, Peer, Timeouts};
pub use handler::erase;
