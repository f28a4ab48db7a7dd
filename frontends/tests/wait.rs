//! Tests of real processes wait for events, and never measure how long those take.

use std::time::{Duration, Instant};

use agora_frontends::payment::PaymentTimeouts;

/// Only catches a hang. It covers several leases of an abandoned purchase.
pub const HANG: Duration = Duration::from_secs(90);

pub const PAYMENT_TIMEOUTS: PaymentTimeouts = PaymentTimeouts { connect: HANG, request: HANG };

/// Repeats the attempt until it has a result.
pub async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let (began, mut pause) = (Instant::now(), Duration::from_millis(10));
    loop {
        if let Some(result) = attempt().await {
            return result;
        }
        assert!(began.elapsed() < HANG, "timed out waiting until {what}");
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(Duration::from_millis(200));
    }
}

pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    eventually(what, async || condition().await.then_some(())).await;
}
