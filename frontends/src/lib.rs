//! The stateless frontends: REST for buyers and sellers, the sagas, and the client of the financial service.
//!
//! A frontend reads its state from the databases on each request, and responds only after a change is
//! replicated. It may crash at any time: any other frontend can serve the retry.

use std::ffi::OsString;
use std::process::ExitCode;

use agora_proto::common::Role;

mod app;
mod auth;
mod bank;
mod currency;
mod databases;
mod feed;
mod idempotency;
mod origins;
pub mod payment;
mod problem;
mod purchase;
mod rate_limit;
mod rest;
mod server;
mod single_flight;
mod tcp;
mod votes;
mod web;
mod withdrawals;

pub use auth::passwords::hash_password;
#[cfg(fuzzing)]
pub use payment::fuzz::fuzz_soap_reply;
pub use rest::{Purchase, Sale};
#[cfg(fuzzing)]
pub use tcp::fuzz::fuzz_tcp;

/// Runs a buyer frontend until a shutdown signal.
pub fn buyer_main(args: Vec<OsString>) -> ExitCode {
    server::run(Role::Buyer, args)
}

/// Runs a seller frontend until a shutdown signal.
pub fn seller_main(args: Vec<OsString>) -> ExitCode {
    server::run(Role::Seller, args)
}
