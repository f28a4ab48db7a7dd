//! The limit on wrong passwords: the generic cell rate algorithm, in log time.
//!
//! An account has a bucket for each source, and a larger one that all unfamiliar sources share. One source cannot
//! drain the shared bucket, and many cannot lock the owner out of a familiar source. Throttled attempts cost nothing,
//! so a lockout ends at most one interval after the guessing does.

use agora_machine::{Table, TableId, Timestamp};
use agora_proto::v1::customer::{Attempt, Throttled};
use imbl::OrdSet;

use crate::limits::DROPPED_PER_ADDED;

const PER_SOURCE: Rate = Rate { burst: 10, interval_ms: 5_000 };
const SHARED: Rate = Rate { burst: 30, interval_ms: 2_000 };
/// Beyond this, the buckets that would refill first are dropped.
const BUCKETS_MAX: usize = 1_000_000;

struct Rate {
    burst: u64,
    interval_ms: u64,
}

/// An account, and a source unless the bucket is the shared one.
type Bucket = (u64, Option<u64>);

#[derive(Clone, Debug)]
pub(crate) struct Throttle {
    /// When each bucket is full again.
    pub(crate) rows: Table<Bucket, u64>,
    by_refill: OrdSet<(u64, Bucket)>,
}

fn buckets(attempt: Attempt) -> impl Iterator<Item = (Bucket, Rate)> {
    let shared = (!attempt.familiar).then_some(((attempt.account, None), SHARED));
    shared.into_iter().chain([((attempt.account, Some(attempt.source)), PER_SOURCE)])
}

impl Throttle {
    pub(crate) fn new(id: TableId) -> Self {
        Throttle { rows: Table::new(id), by_refill: OrdSet::new() }
    }

    pub(crate) fn check(&self, now: Timestamp, attempt: Attempt) -> Option<Throttled> {
        let waits = buckets(attempt).filter_map(|(bucket, rate)| {
            self.rows.get(&bucket)?.checked_sub(now.0)?.checked_sub((rate.burst - 1) * rate.interval_ms)
        });
        waits.max().filter(|wait| *wait > 0).map(|retry_after_ms| Throttled { retry_after_ms })
    }

    pub(crate) fn charge(&mut self, now: Timestamp, attempt: Attempt) {
        for (bucket, rate) in buckets(attempt) {
            self.expire(now, DROPPED_PER_ADDED);
            let before = self.rows.get(&bucket).copied().unwrap_or(0);
            let refill = before.max(now.0).saturating_add(rate.interval_ms);
            self.by_refill.remove(&(before, bucket));
            self.by_refill.insert((refill, bucket));
            self.rows.insert(bucket, refill);
        }
    }

    pub(crate) fn expire(&mut self, now: Timestamp, most: usize) {
        for _ in 0..most {
            let Some((refill, bucket)) = self.by_refill.get_min().copied() else { return };
            if refill > now.0 && self.rows.len() < BUCKETS_MAX {
                return;
            }
            self.by_refill.remove(&(refill, bucket));
            self.rows.remove(&bucket);
        }
    }

    pub(crate) fn index(&mut self) {
        self.by_refill = self.rows.iter().map(|(bucket, refill)| (*refill, *bucket)).collect();
    }
}
