//! Size bounds and durations specific to this database. A full table refuses additions with `rate_limited`
//! instead of evicting.

use std::time::Duration;

use agora_proto::limits::{ANSWER_KEPT, SESSION_KNOWN, SESSION_TOUCH_AFTER};

/// Maximum accounts of both roles together.
pub const ACCOUNTS_MAX: usize = 20_000_000;
/// Maximum concurrent sessions.
pub const SESSIONS_MAX: usize = 2_000_000;
/// Maximum concurrent sessions per user. The next login evicts the least recently used one; before cluster
/// version 4 it is refused.
pub const SESSIONS_PER_USER_MAX: usize = 1_000;
/// Maximum purchases before cluster version 6: completed, unfinished and recently aborted.
pub const PURCHASES_MAX: usize = 50_000_000;
/// Maximum lines on a page of purchases, which always has at least one purchase. It keeps pages well below
/// the message limit, and bounds the frontend memory that unread responses hold.
pub const PAGE_LINES_MAX: usize = 500;
/// A page of orders ends at the one whose details reach this size. One order's have under 1 MB, so a page fits into a
/// gRPC message.
pub(crate) const PAGE_BYTES: usize = 1 << 20;
/// Maximum rows that one sweep deletes.
pub const SWEEP_MAX: usize = 256;
/// Expired rows that a command deletes for each one it adds, so that cleanup keeps pace under load without
/// sweeps.
pub(crate) const DROPPED_PER_ADDED: usize = 2;

/// The largest error of log time or a node's clock under which the session timeout is guaranteed. The group
/// keeps both within a second of its members' median clock.
pub const CLOCK_ERROR_MAX: Duration = Duration::from_millis(2_500);
/// The age of a session's last recorded use at which the next use is recorded. It is `SESSION_TOUCH_AFTER`
/// less a margin for the frontends' session cache and for clock error.
pub const TOUCH_DUE_AFTER: Duration =
    SESSION_TOUCH_AFTER.saturating_sub(SESSION_KNOWN).saturating_sub(CLOCK_ERROR_MAX.saturating_mul(2));
/// The lag of log time behind the local clock that triggers a sweep while a lease is pending.
pub const TIME_LAG_PROPOSED: Duration = Duration::from_secs(2);

/// Retention of an aborted, settled purchase. It outlasts the deduplication entry, so that a retry never
/// restarts the purchase.
pub const PURCHASE_KEPT: Duration = ANSWER_KEPT.saturating_add(Duration::from_secs(60 * 60));

/// An abort reason's detail and field name are truncated to this length.
pub(crate) const REASON_CHARS: usize = 256;

/// Converts to milliseconds, the unit of log time.
pub(crate) const fn ms(span: Duration) -> u64 {
    span.as_secs() * 1000 + span.subsec_millis() as u64
}

/// How many of a buyer's latest purchases count as proof of purchase.
pub(crate) const PURCHASES_SEARCHED: usize = 1_000;
