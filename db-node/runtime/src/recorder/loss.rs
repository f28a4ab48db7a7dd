//! Message loss on request, so that one can watch the broadcast recover from it.
//!
//! A request lapses by itself, so a console that crashes leaves no lossy node behind.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use agora_proto::trace::lose_request::What;
use parking_lot::Mutex;
use tokio::time::Instant;

/// With more, the group hardly commits.
pub const PERCENT_MAX: u32 = 50;
/// How long a request lasts.
pub const LEASE: Duration = Duration::from_secs(3);

static IS_REQUESTED: AtomicBool = AtomicBool::new(false);
static REQUEST: Mutex<Option<(What, Instant)>> = Mutex::new(None);

pub(crate) fn request(what: Option<What>) {
    let mut request = REQUEST.lock();
    if what.is_some() && what != request.map(|(what, _)| what) {
        tracing::warn!(?what, "dropping messages to peers on request, for as long as that is renewed");
    }
    *request = what.map(|what| (what, Instant::now() + LEASE));
    IS_REQUESTED.store(request.is_some(), Ordering::Relaxed);
}

/// Whether to drop this copy of a message.
#[inline]
pub fn takes(is_sequence: impl FnOnce() -> bool) -> bool {
    if !IS_REQUESTED.load(Ordering::Relaxed) {
        return false;
    }
    let mut request = REQUEST.lock();
    request.take_if(|(_, until)| *until <= Instant::now());
    let is_lost = match *request {
        Some((What::Percent(percent), _)) => rand::random_range(0..100) < percent,
        Some((What::NextSequence(_), _)) => request.take_if(|_| is_sequence()).is_some(),
        _ => false,
    };
    IS_REQUESTED.store(request.is_some(), Ordering::Relaxed);
    is_lost
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_takes_what_it_names_and_lapses() {
        let lost = |is_sequence| (0..10_000).filter(|_| takes(|| is_sequence)).count();
        assert_eq!(lost(true), 0);
        request(Some(What::NextSequence(true)));
        assert_eq!([lost(false), lost(true), lost(true)], [0, 1, 0]);
        request(Some(What::Percent(20)));
        assert!((1_500..2_500).contains(&lost(false)));
        tokio::time::advance(LEASE).await;
        assert_eq!(lost(false), 0);
    }
}
