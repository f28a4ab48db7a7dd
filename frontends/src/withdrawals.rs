//! Takes the items of closed sellers off sale.
//!
//! The customer database lists a closed seller until that is done (an outbox), so it survives any frontend's crash.

use std::time::{Duration, Instant};

use agora_proto::v1::customer::{self, ListWithdrawals};
use agora_proto::v1::product::{self, WithdrawItems};

use crate::databases::{Databases, Failure, expected};

const POLL_INTERVAL: Duration = Duration::from_secs(10);

pub async fn withdraw(databases: &Databases, deadline: Instant, seller_id: u64) -> Result<(), Failure> {
    loop {
        let batch = product::command::Body::WithdrawItems(WithdrawItems { seller_id });
        if !expected!(product::Withdrawn, databases.change_product(deadline, None, batch).await?)?.more {
            return Ok(());
        }
    }
}

/// Drains the outbox, forever.
pub async fn run(databases: Databases) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Err(error) = drain(&databases.routine()).await {
            tracing::debug!(%error, "can't withdraw the items of closed sellers");
        }
    }
}

async fn drain(databases: &Databases) -> Result<(), Failure> {
    let deadline = || Instant::now() + POLL_INTERVAL;
    let list = customer::query::Body::ListWithdrawals(ListWithdrawals {});
    let due = expected!(customer::Withdrawals, databases.query_customer(deadline(), list).await?)?;
    for seller_id in &due.seller_ids {
        withdraw(databases, deadline(), *seller_id).await?;
    }
    if !due.seller_ids.is_empty() {
        databases.change_customer(deadline(), None, customer::command::Body::FinishWithdrawals(due)).await?;
    }
    Ok(())
}
