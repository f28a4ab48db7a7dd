//! Carries one chunk across reconnects.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::peer::{Lane, LinkError, Links, NodeId};

/// Both ends keep an interrupted transfer for this long.
pub(crate) const RESUME_WITHIN: Duration = Duration::from_secs(60);
const BACKOFF: Duration = Duration::from_millis(20);

/// Sends a request that carries or asks for a chunk, and repeats it after an outage of up to `outage_max`.
pub(crate) async fn exchange(
    links: &Links,
    peer: NodeId,
    request: Bytes,
    outage_max: Duration,
) -> Result<Bytes, LinkError> {
    let attempts = async {
        loop {
            timeout(outage_max, links.until_up(peer)).await.map_err(|_| LinkError::Down)?;
            match async { links.call(peer, Lane::Bulk, request.clone())?.await }.await {
                Err(LinkError::Down | LinkError::Broken) => sleep(BACKOFF).await,
                reply => return reply,
            }
        }
    };
    timeout(RESUME_WITHIN, attempts).await.map_err(|_| LinkError::Broken)?
}
