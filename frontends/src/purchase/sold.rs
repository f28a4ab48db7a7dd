//! Has the product database forget sold reservations.
//!
//! While a purchase can still be asked for, its reservation is what tells that it is sold. The product database does not know
//! when that is over, and the customer database does. So frontends carry it from the one to the other, many at once, and no
//! purchase waits for it. Whoever dies at it leaves nothing behind: what is to be forgotten is listed again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_proto::customer::{self, GetOver};
use agora_proto::limits::PURCHASES_AT_ONCE;
use agora_proto::product::{self, ForgetSold, ListSold};

use crate::app::App;
use crate::databases::{Failure, expected};

/// How often a frontend looks.
pub const PERIOD: Duration = Duration::from_secs(30);
/// How long one round may take.
const TIME: Duration = Duration::from_secs(5);

/// Has some reservations forgotten, and says whether there may be more.
pub async fn round(app: &Arc<App>) -> Result<bool, Failure> {
    let deadline = Instant::now() + TIME;
    // Without it the product database fills up, and then nobody can buy.
    let databases = app.databases.patient();
    let question = product::query::Body::ListSold(ListSold { limit: PURCHASES_AT_ONCE });
    let sold = expected!(product::Sold, databases.ask_product(deadline, question).await?)?;
    if sold.purchase_ids.is_empty() {
        return Ok(false);
    }
    let question = customer::query::Body::GetOver(GetOver { purchase_ids: sold.purchase_ids });
    let over = expected!(customer::Over, databases.ask_customer(deadline, question).await?)?;
    if over.purchase_ids.is_empty() {
        return Ok(false);
    }
    let count = over.purchase_ids.len();
    let command = product::command::Body::ForgetSold(ForgetSold { purchase_ids: over.purchase_ids });
    databases.change_product(deadline, None, command).await?;
    tracing::debug!(count, "removed sold reservations");
    // Where only some were over, the rest needs time.
    Ok(count == PURCHASES_AT_ONCE as usize)
}
