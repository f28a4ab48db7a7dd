//! The stateless frontends: REST for buyers and sellers, the purchase saga, and the financial service.
//!
//! A frontend reads its state from the databases on each request, and responds only after a change is
//! replicated. It may crash at any time: any other frontend can serve the retry.

use std::ffi::OsString;
use std::process::ExitCode;

use agora_proto::common::Role;

mod app;
mod auth;
mod bank;
mod card;
mod compat;
mod connections;
mod crash;
mod databases;
mod feed;
pub mod financial;
mod handler;
mod idempotency;
mod limits;
pub mod payment;
mod problem;
mod purchase;
mod rest;
mod server;
mod single_flight;
mod tcp;
mod web;
mod withdrawals;

pub use compat::ledger_dump;
pub use financial::financial_main;
#[cfg(fuzzing)]
pub use {financial::fuzz::fuzz_soap_request, payment::fuzz::fuzz_soap_reply, tcp::fuzz::fuzz_tcp};

/// For Agora's own crates. This is no API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::auth::passwords::hash_password;
}

/// Runs a buyer frontend until a shutdown signal.
pub fn buyer_main(args: Vec<OsString>) -> ExitCode {
    server::run(Role::Buyer, args)
}

/// Runs a seller frontend until a shutdown signal.
pub fn seller_main(args: Vec<OsString>) -> ExitCode {
    server::run(Role::Seller, args)
}
