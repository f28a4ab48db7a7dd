//! Publishes the date of the last backup. It is replicated state, because `backup` exits before it can be scraped.

use std::time::{Duration, Instant};

use agora_db_client::{Customer, Database};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub async fn run(customer: Database<Customer>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match customer.last_backup(Instant::now() + POLL_INTERVAL).await {
            Ok(Ok(date)) => metrics::gauge!("agora_last_backup_timestamp_seconds").set(date),
            failure => tracing::debug!(?failure, "can't read the date of the last backup"),
        }
    }
}
