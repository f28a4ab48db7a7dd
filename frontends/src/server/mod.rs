//! The frontend server: routing, middleware, probes, startup and shutdown.

mod admission;
mod backup_metric;
mod cors;
mod deadline;
mod health;
mod observe;
mod process;
mod routes;

pub use process::run;
