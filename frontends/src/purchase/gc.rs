//! Garbage collection of committed reservations.
//!
//! A reservation is the proof of sale for as long as its purchase can be resumed, and only the customer
//! database knows when that ends. Frontends relay this to the product database in batches, off the request
//! path. A crash loses nothing: the next round lists the same reservations.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_proto::limits::PURCHASES_AT_ONCE;
use agora_proto::v1::customer::{self, GetOver};
use agora_proto::v1::product::{self, ForgetSold, ListSold};

use crate::app::App;
use crate::databases::{Failure, expected};

pub const POLL_INTERVAL: Duration = Duration::from_secs(30);
const ROUND_TIMEOUT: Duration = Duration::from_secs(5);

/// Deletes one batch. Returns whether there may be more.
pub async fn round(app: &Arc<App>) -> Result<bool, Failure> {
    let deadline = Instant::now() + ROUND_TIMEOUT;
    // Must run under overload too: a full reservation table blocks all purchases.
    let databases = app.databases.routine();
    let query = product::query::Body::ListSold(ListSold { limit: PURCHASES_AT_ONCE });
    let sold = expected!(product::Sold, databases.query_product(deadline, query).await?)?;
    if sold.purchase_ids.is_empty() {
        return Ok(false);
    }
    let query = customer::query::Body::GetOver(GetOver { purchase_ids: sold.purchase_ids });
    let over = expected!(customer::Over, databases.query_customer(deadline, query).await?)?;
    if over.purchase_ids.is_empty() {
        return Ok(false);
    }
    let count = over.purchase_ids.len();
    let command = product::command::Body::ForgetSold(ForgetSold { purchase_ids: over.purchase_ids });
    databases.change_product(deadline, None, command).await?;
    tracing::debug!(count, "removed sold reservations");
    // After a partial batch, the remaining reservations are too recent.
    Ok(count == PURCHASES_AT_ONCE as usize)
}
