//! Metrics and spans of calls. The metrics are registered once, since a lookup costs as much as a query.

use std::time::Instant;

use agora_group::Failure;
use agora_runtime::telemetry::Span;
use bytes::Bytes;
use metrics::{Counter, Histogram, counter, histogram};

pub(super) struct Meter {
    commit: Histogram,
    commands: Counter,
    queries: Counter,
}

/// A call that is being measured.
#[derive(Default)]
pub(super) struct Measurement {
    /// Only commands are timed.
    pub received: Option<Instant>,
    pub span: Span,
}

impl Meter {
    pub fn new() -> Self {
        Meter {
            commit: histogram!("agora_commit_seconds"),
            commands: calls("command", "ok"),
            queries: calls("query", "ok"),
        }
    }

    pub fn record(&self, call: &Measurement, outcome: &Result<Bytes, Failure>) {
        match (outcome, call.received) {
            (Ok(_), Some(received)) => {
                self.commands.increment(1);
                self.commit.record(received.elapsed());
            }
            (Ok(_), None) => self.queries.increment(1),
            (Err(failure), received) => {
                let outcome = match failure {
                    Failure::Malformed(_) => "malformed",
                    Failure::Overloaded { .. } => "overloaded",
                    Failure::Unavailable(_) => "unavailable",
                    Failure::OutcomeUnknown(_) => "unknown",
                };
                calls(received.map_or("query", |_| "command"), outcome).increment(1);
                call.span.fail(failure);
            }
        }
    }
}

fn calls(kind: &'static str, outcome: &'static str) -> Counter {
    counter!("agora_calls_total", "kind" => kind, "outcome" => outcome)
}
