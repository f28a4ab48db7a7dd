//! Settings that a group derives from its members' reports: cluster version, clock offset, budget.

use std::collections::BTreeMap;

use agora_proto::system::Report;
use serde::{Deserialize, Serialize};

use crate::dedup::DEDUP_BYTES_MAX;

/// The version in force at the start of every log.
pub const FIRST_CLUSTER_VERSION: u32 = agora_identity::FIRST_VERSION;
/// The newest version that this build implements. Raise it for any change by which the same log could give
/// another state or response, and keep the old behavior for entries that precede the raise.
pub const CLUSTER_VERSION: u32 = BRANCHES;
/// Records the branches of the log. Only writes, and no chores, raise the progress in the shop's record.
pub const BRANCHES: u32 = 14;
/// Binds a reservation to the items as the buyer saw them. Stores the currency, suspends sellers and retracts votes.
/// Adds the operator's refund.
pub const QUOTES: u32 = 13;
/// Adds the grant by which a damaged member repairs itself.
pub const REPAIRS: u32 = 12;
/// Binds a purchase to the cart that the buyer saw. Adds the correction of a tracking note, and the password reset.
pub const CHECKOUT: u32 = 11;
/// Adds the sellers' feeds of order events. A purchase records the SKU, title and image of each line.
pub const EVENTS: u32 = 10;
/// Adds the shop's identity. Erases expired responses, and the address of a purchase that completes after its parties
/// have left.
pub const IDENTITY: u32 = agora_identity::RECORD_VERSION;
/// Adds delivery addresses, shipping, refunds, item details and category names.
pub const ORDERS: u32 = 8;
/// Adds the rotation of the JWT key, and the date of the last backup.
pub const OPERATIONS: u32 = 7;
/// Moves history to disk, lifts the limits on its size, and refuses new work while the disks are nearly full.
const HISTORY: u32 = 6;
/// Makes client sessions per user.
pub(super) const USER_SESSIONS: u32 = 5;
/// Adds edits of items and accounts, folded usernames, the login throttle and session eviction.
pub const EDITS: u32 = 4;
/// Adds client sessions and the fair deduplication budget.
pub(super) const CLIENT_SESSIONS: u32 = 3;

/// The latest report of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// Identifies the report.
    pub nonce: u64,
    /// The highest cluster version that the member accepts.
    pub max_version: u32,
    /// Its wall clock minus log time.
    pub clock_offset_ms: i64,
    /// The space that it has for chosen idempotency keys. 0 if its disk is nearly full.
    pub dedup_budget_bytes: u64,
}

/// A group's replicated settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// The version by which the next entry is applied. It never goes back.
    pub version: u32,
    /// The date minus log time: the members' median.
    pub clock_offset_ms: i64,
    /// Space for idempotency keys that callers chose: the members' median.
    pub dedup_budget_bytes: u64,
    /// New account ids and item numbers exceed this.
    pub id_floor: u64,
    /// All voters and learners by member id, with their reports.
    pub members: BTreeMap<u64, Option<MemberReport>>,
    /// The log position of that membership.
    pub members_since: u64,
}

impl Default for ClusterState {
    fn default() -> Self {
        ClusterState {
            version: FIRST_CLUSTER_VERSION,
            clock_offset_ms: 0,
            dedup_budget_bytes: DEDUP_BYTES_MAX,
            id_floor: 0,
            members: BTreeMap::new(),
            members_since: 0,
        }
    }
}

impl ClusterState {
    /// The latest report of a member.
    pub fn report_of(&self, member: u64) -> Option<MemberReport> {
        self.members.get(&member).copied().flatten()
    }

    /// Whether the version in force keeps history on disk, where it has no fixed limit.
    pub fn has_history_store(&self) -> bool {
        self.version >= HISTORY
    }

    /// Whether the disks of a majority are nearly full. A minority must not stop the group: it may be down.
    pub fn is_disk_full(&self) -> bool {
        self.has_history_store() && self.dedup_budget_bytes == 0
    }

    pub(super) fn record(&mut self, report: &Report) {
        if report.members_since >= self.members_since {
            self.members = report.members.iter().map(|id| (*id, self.report_of(*id))).collect();
            self.members_since = report.members_since;
        }
        if let Some(latest) = self.members.get_mut(&report.member) {
            let Report { nonce, max_version, clock_offset_ms, dedup_budget_bytes, .. } = *report;
            *latest = Some(MemberReport { nonce, max_version, clock_offset_ms, dedup_budget_bytes });
        }
        let accepted = self.members.values().map(|report| report.map_or(0, |report| report.max_version));
        self.version = self.version.max(accepted.min().unwrap_or(0));
        self.clock_offset_ms = self.median(self.clock_offset_ms, |report| report.clock_offset_ms);
        self.dedup_budget_bytes = self.median(self.dedup_budget_bytes, |report| report.dedup_budget_bytes);
    }

    /// Members without a report count for the current value, and so does a tie: only a majority moves it.
    fn median<T: Copy + Ord>(&self, current: T, of: fn(MemberReport) -> T) -> T {
        let mut values: Vec<T> = self.members.values().map(|report| report.map_or(current, of)).collect();
        if values.len().is_multiple_of(2) {
            values.push(current);
        }
        values.sort_unstable();
        values[values.len() / 2]
    }

    /// Why this build must not serve this state.
    pub(super) fn unsupported(&self) -> Option<String> {
        (self.version > CLUSTER_VERSION).then(|| {
            let version = self.version;
            format!("the cluster version is {version}, and this build supports up to {CLUSTER_VERSION}: upgrade it")
        })
    }
}
