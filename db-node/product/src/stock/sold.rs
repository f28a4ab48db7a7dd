//! Garbage collection of committed reservations.
//!
//! Saga recovery relies on a committed reservation to learn that the units are sold. Age alone cannot expire
//! it, since the cluster may have been down for days before the purchase was recorded. Frontends list the old
//! ones, check in the customer database that their purchases have ended, and then request deletion.

use agora_machine::Timestamp;
use agora_proto::common::Refusal;
use agora_proto::limits::PURCHASES_AT_ONCE;
use agora_proto::v1::product::{Done, Sold, response::Body};
use bytes::Bytes;

use crate::rows::reservation::{PurchaseId, Status};
use crate::state::ProductDb;

impl ProductDb {
    /// Candidates for deletion, oldest first. A wrong local clock is harmless, since deletion checks log
    /// time.
    pub(crate) fn list_sold(&self, local_now: Timestamp, limit: u32) -> Result<Body, Refusal> {
        if !(1..=PURCHASES_AT_ONCE).contains(&limit) {
            return Err(Refusal::field("limit", format!("from 1 to {PURCHASES_AT_ONCE}, not {limit}")));
        }
        let old = self.reservations.sold_due(local_now.0).take(limit as usize);
        let purchase_ids = old.map(|id| Bytes::copy_from_slice(&id.0)).collect();
        Ok(Body::Sold(Sold { purchase_ids }))
    }

    /// Deletes these reservations if they are committed and old enough.
    pub(crate) fn forget_sold(&mut self, now: Timestamp, ids: &[PurchaseId]) -> Result<Body, Refusal> {
        if ids.len() > PURCHASES_AT_ONCE as usize {
            return Err(Refusal::field("purchase_ids", format!("at most {PURCHASES_AT_ONCE}")));
        }
        for id in ids {
            let sold = self.reservations.get(*id).filter(|found| found.standing == Status::Committed);
            if let Some(due_ms) = sold.map(|sold| sold.due_ms()).filter(|due_ms| *due_ms <= now.0) {
                self.reservations.remove((due_ms, *id), Status::Committed);
            }
        }
        Ok(Body::Done(Done {}))
    }
}
