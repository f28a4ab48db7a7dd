//! Prometheus metrics and OpenTelemetry traces of a server process.
//!
//! Other crates record through the `metrics` facade and [`Span`]. This one knows nothing of what they do.

mod catalog;
mod http;
mod otlp;
mod recorder;
mod registry;
mod span;

pub use http::serve;
pub use otlp::Exporter;
pub use recorder::{install, render};
pub use span::{Span, TRACEPARENT, in_current_trace};
