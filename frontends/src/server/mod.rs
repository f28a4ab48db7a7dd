//! The frontend server: routing, middleware, probes, startup and shutdown.

mod admission;
mod cors;
mod health;
mod observe;
mod process;
mod routes;

pub use process::run;
