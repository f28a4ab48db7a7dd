//! Counts purchases by the state in which this frontend left them.

use agora_proto::common::Code;
use agora_proto::v1::customer::{Purchase, PurchaseState};
use metrics::Counter;

/// Starts each series at zero, so that a rate includes its first purchase.
pub fn register() {
    ["completed", "declined", "aborted", "unfinished"]
        .into_iter()
        .for_each(|state| counter(state).increment(0));
}

/// `None`: it was left to a retry or a finisher.
pub(super) fn count(ended: Option<&Purchase>) {
    let state = match ended {
        Some(ended) if ended.state() == PurchaseState::Completed => "completed",
        Some(Purchase { reason: Some(reason), .. }) if reason.code() == Code::PaymentDeclined => "declined",
        Some(_) => "aborted",
        None => "unfinished",
    };
    counter(state).increment(1);
}

fn counter(state: &'static str) -> Counter {
    metrics::counter!("agora_purchases_total", "state" => state)
}
