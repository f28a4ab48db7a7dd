//! Carries one chunk across reconnects.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::peer::{Lane, LinkError, Links, NodeId};

/// Both ends keep an interrupted transfer for this long.
pub(crate) const RESUME_WITHIN: Duration = Duration::from_secs(60);
/// A peer that stays disconnected for this long fails the attempt, since another may be able to help.
const RECONNECT_WITHIN: Duration = Duration::from_secs(5);
const BACKOFF: Duration = Duration::from_millis(20);

/// Sends a request that carries or asks for a chunk, and repeats it if the connection breaks.
pub(crate) async fn exchange(links: &Links, peer: NodeId, request: Bytes) -> Result<Bytes, LinkError> {
    let attempts = async {
        loop {
            timeout(RECONNECT_WITHIN, links.until_up(peer)).await.map_err(|_| LinkError::Down)?;
            match async { links.call(peer, Lane::Bulk, request.clone())?.await }.await {
                Err(LinkError::Down | LinkError::Broken) => sleep(BACKOFF).await,
                reply => return reply,
            }
        }
    };
    timeout(RESUME_WITHIN, attempts).await.map_err(|_| LinkError::Broken)?
}
