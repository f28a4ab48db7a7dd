//! Prometheus metrics and OpenTelemetry traces of a server process.
//!
//! Everything else records through the `metrics` facade and [`Span`]. This module knows nothing of what is measured.

mod catalog;
mod http;
mod otlp;
mod prometheus;
mod span;

pub use http::serve;
pub use otlp::Exporter;
pub use prometheus::{install, render};
pub use span::{Span, TRACEPARENT, in_current_trace};
