//! The frontend server: routing, middleware, probes, startup and shutdown.

mod admission;
mod bare_errors;
mod cors;
mod health;
mod observe;
mod process;
mod routes;

pub use process::run;
