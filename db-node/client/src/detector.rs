//! The failure detector of one stream. It tells a silent node from a slow one by probing while calls are overdue.
//!
//! A node answers a probe without its disk, its peers or admission control. It is *silent* once it has sent
//! nothing at all for a probe timeout, and until it answers that probe. A mistake costs a duplicate call but
//! no error, since the first attempt stays in flight.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use agora_proto::{TICKS, smoothed_rtt, until_silent_for};
use tokio::time::{Instant, sleep};

use crate::pipeline::Pipeline;

/// The age at which a call is overdue, and the pause between probes.
pub(crate) fn probe_interval(attempt_timeout: Duration) -> Duration {
    attempt_timeout / 20
}

/// Monitors a stream, starting from this estimate of its round-trip time.
pub(crate) async fn monitor(
    pipeline: Arc<Pipeline>,
    attempt_timeout: Duration,
    mut rtt: Duration,
) -> Infallible {
    let (interval, liveness) = (probe_interval(attempt_timeout), &pipeline.liveness);
    let mut was_late = false;
    loop {
        if !was_late {
            liveness.until_overdue().await;
        }
        let began = Instant::now();
        let mut probe = pin!(pipeline.probe());
        let is_late = tokio::select! {
            biased;
            () = &mut probe => false,
            () = no_reply_for(&pipeline, 2 * (interval + rtt)) => true,
        };
        if is_late {
            liveness.suspect_during(probe).await;
        }
        // One late probe measures an outage; two in a row measure the path.
        if !is_late || was_late {
            rtt = smoothed_rtt(rtt, began.elapsed().min(attempt_timeout));
        }
        was_late = is_late;
        sleep(interval).await;
    }
}

/// Opens a second stream whenever this one is silent and has had no reply for `timeout`. Returns it if this one
/// stays silent: then the connection is at fault, not the node.
pub(crate) async fn when_stalled<T, F: Future<Output = Option<T>>>(
    pipeline: &Pipeline,
    timeout: Duration,
    replace: impl Fn() -> F,
) -> T {
    loop {
        pipeline.liveness.until_suspected().await;
        no_reply_for(pipeline, timeout).await;
        let replies = pipeline.replies();
        if pipeline.liveness.is_silent()
            && let Some(replacement) = replace().await
        {
            // A node that was paused answers on both streams.
            sleep(timeout / TICKS).await;
            if pipeline.replies() == replies {
                return replacement;
            }
        }
    }
}

async fn no_reply_for(pipeline: &Pipeline, timeout: Duration) {
    until_silent_for(timeout, || pipeline.replies(), sleep).await;
}
