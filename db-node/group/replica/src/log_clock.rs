//! A node's estimate of log time, which follows elapsed time whatever the wall clocks do.
//!
//! The time of an applied entry, plus the monotonic time since, is a lower bound: log time advances when
//! clocks are set back. Once an entry is known to have been fresh the bound is tight, and a step forward is
//! ignored too. Until then only the wall clock can tell how long the group was down.

use std::sync::Arc;
use std::time::Instant;

use agora_machine::{ClusterState, Summary};
use agora_proto::shop;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::machine::AnyMachine;

/// A group's settings and what it knows about its shop, at one log position.
pub type ShopView = (Arc<ClusterState>, Arc<shop::State>);

/// The wall clock may lead the lower bound by this much, which covers the commit latency.
const LEAD_MS: u64 = 100;

/// Maps wall time to log time.
#[derive(Clone, Copy, Debug)]
pub struct TimeBase {
    /// Wall time minus log time.
    pub offset_ms: i64,
    /// A known lower bound on log time.
    pub earliest_ms: u64,
    /// A reading beyond this is a clock step, not elapsed time.
    pub latest_ms: u64,
}

const WALL_TIME: TimeBase = TimeBase { offset_ms: 0, earliest_ms: 0, latest_ms: u64::MAX };

impl TimeBase {
    /// The log time at `wall_ms`. An implausible reading yields `earliest_ms`.
    pub fn log_time_ms(self, wall_ms: u64) -> u64 {
        let reading = wall_ms.saturating_sub_signed(self.offset_ms);
        if (self.earliest_ms..=self.latest_ms).contains(&reading) { reading } else { self.earliest_ms }
    }
}

/// Follows a replica's system tables, so that reading them never waits for the state. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LogClock {
    seen: Arc<Mutex<Option<Seen>>>,
    pub(crate) shop: watch::Sender<ShopView>,
}

#[derive(Debug)]
struct Seen {
    system: Summary,
    /// Log time was at least this at that instant.
    anchor: (u64, Instant),
    is_synchronized: bool,
}

impl Seen {
    fn earliest_ms(&self) -> u64 {
        let (time_ms, at) = self.anchor;
        time_ms.saturating_add(u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX))
    }
}

impl LogClock {
    /// Notes the system tables after a change of the state. A machine without them goes by wall time.
    pub(crate) fn observe(&self, machine: &dyn AnyMachine) {
        let Some(system) = machine.system() else { return };
        let is_seen = |shop| {
            let seen = self.shop.borrow();
            Arc::ptr_eq(&seen.0, &system.cluster) && Arc::ptr_eq(&seen.1, shop)
        };
        if let Some(shop) = machine.shop().filter(|shop| !is_seen(*shop)) {
            self.shop.send_replace((Arc::clone(&system.cluster), Arc::clone(shop)));
        }
        let anchor = (system.time.0, Instant::now());
        match &mut *self.seen.lock() {
            Some(seen) if seen.earliest_ms() >= anchor.0 => seen.system = system,
            Some(seen) => (seen.system, seen.anchor) = (system, anchor),
            unseen => *unseen = Some(Seen { system, anchor, is_synchronized: false }),
        }
    }

    /// An entry that was proposed a moment ago has been applied here.
    pub(crate) fn synchronize(&self) {
        self.seen.lock().iter_mut().for_each(|seen| seen.is_synchronized = true);
    }

    pub(crate) fn is_synchronized(&self) -> bool {
        self.seen.lock().as_ref().is_some_and(|seen| seen.is_synchronized)
    }

    pub fn system(&self) -> Option<Summary> {
        self.seen.lock().as_ref().map(|seen| seen.system.clone())
    }

    pub fn time_base(&self) -> TimeBase {
        self.seen.lock().as_ref().map_or(WALL_TIME, |seen| {
            let earliest_ms = seen.earliest_ms();
            let latest_ms = if seen.is_synchronized { earliest_ms.saturating_add(LEAD_MS) } else { u64::MAX };
            TimeBase { offset_ms: seen.system.cluster.clock_offset_ms, earliest_ms, latest_ms }
        })
    }
}
