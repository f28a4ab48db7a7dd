//! What frontends of earlier releases say only in words.

/// Whether the `detail` of a 503 blames the financial service. Up to release d048094, problems have no `service`.
pub(crate) fn says_payments_are_down(detail: &str) -> bool {
    detail.contains("the financial service is unavailable")
}
