//! Bounds and timeouts.

use std::time::Duration;

use crate::ids::MemberId;
use crate::rules::{Rule, RuleSet};

/// A member's configuration. All members must agree on `members` and on the request and slot bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This member's id.
    pub me: MemberId,
    /// The number of member ids, at most [`Config::MOST_MEMBERS`]. They start at 0. A group bootstraps with all of
    /// them, unless it is [resizable](crate::Member::resizable).
    pub members: u16,
    /// Seeds the jitter that prevents duelling coordinators.
    pub seed: u64,
    /// Size limits.
    pub bounds: Bounds,
    /// Timeouts and delays.
    pub timing: Timing,
    /// A safety rule to disable, for mutation tests.
    #[cfg(feature = "breakable")]
    pub broken: Option<Rule>,
}

/// Limits on buffers and messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Maximum size of a request. Larger proposals are refused.
    pub max_request_bytes: usize,
    /// Maximum unsequenced local requests. Further proposals are refused as overload.
    pub max_unsequenced_requests: usize,
    /// Like `max_unsequenced_requests`, in bytes.
    pub max_unsequenced_bytes: usize,
    /// Maximum requests in a slot. The rest wait for the next slot.
    pub max_slot_requests: usize,
    /// The size at which a slot takes no further request.
    pub max_slot_bytes: usize,
    /// Maximum uncommitted slots. At the limit, owners stop assigning and proposals are refused as overload.
    pub max_uncommitted_slots: u64,
    /// Like `max_uncommitted_slots`, in bytes.
    pub max_uncommitted_bytes: usize,
    /// The reorder window beyond the end of the log. Sequences outside it are dropped and fetched later.
    pub max_future_slots: u64,
    /// How far a member may trail the longest log and still join the roster.
    pub max_roster_lag_slots: u64,
    /// Log size kept for lagging peers. Older entries are purged once the durable state covers them.
    pub keep_log_bytes: usize,
    /// Like `keep_log_bytes`, in slots.
    pub keep_log_slots: u64,
    /// Log size retained for a snapshot's recipient. Beyond it, the recipient needs another snapshot.
    pub hold_log_bytes: usize,
    /// Like `hold_log_bytes`, in slots.
    pub hold_log_slots: u64,
    /// Target size of a retransmission. At least one entry or request is sent, whatever its size.
    pub max_resend_bytes: usize,
    /// Retransmission budget per peer and heartbeat interval. Further NACKs are ignored; the peer retries.
    pub max_resend_bytes_per_interval: usize,
    /// Maximum pending reads. Further reads are refused as overload.
    pub max_waiting_reads: usize,
    /// Maximum read rounds in flight. Further reads share the next round.
    pub max_read_rounds: usize,
}

impl Bounds {
    /// The log size above which proposals are refused. It is reached if a stalled state store blocks purging.
    pub(crate) fn log_bytes_max(&self) -> usize {
        self.hold_log_bytes.max(2 * self.keep_log_bytes) + self.max_uncommitted_bytes
    }

    /// Requests buffered per sender. Twice the sender's limit, because its log may be ahead of this one.
    pub(crate) fn request_window(&self) -> u64 {
        2 * self.max_unsequenced_requests as u64
    }
}

/// Timeouts and delays. Safety depends on none of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between heartbeats.
    pub heartbeat: Duration,
    /// Maximum delay of an acknowledgement that no peer is waiting for.
    pub ack_delay: Duration,
    /// Group-commit delay on members that a slot's quorum does not need. Must exceed `ack_delay`, so that
    /// they learn of the commit within it.
    pub write_delay: Duration,
    /// Delay before the first NACK, which tolerates reordering. Doubles with each retry.
    pub ask_delay: Duration,
    /// Maximum interval between NACKs.
    pub ask_delay_most: Duration,
    /// Hedging delay: a read round first asks a minimal quorum, and after this delay all other members.
    pub read_widen: Duration,
    /// Initial retry interval of a read round.
    pub read_retry: Duration,
    /// Timeout after which a read is refused as unavailable.
    pub read_timeout: Duration,
    /// Failure-detection timeout: a peer not heard from for this long is considered silent.
    pub silence: Duration,
    /// How long after a disconnect a peer's messages count as already in flight, not as proof of life.
    pub lost_grace: Duration,
    /// Failure-detection timeout at startup, for peers not yet heard from.
    pub first_contact: Duration,
    /// How long an owner may leave requests unassigned before it is blamed for stalling its slot.
    pub stall_timeout: Duration,
    /// Mean turn latency above which an owner is excluded, if it is also much slower than the others. Should
    /// be several times a turn's latency under load, and far below `stall_timeout`.
    pub slow_turn: Duration,
    /// Write latency above which a disk is unhealthy.
    pub slow_disk: Duration,
    /// Maximum distance of a healthy clock from the group's median. [`Duration::MAX`] disables the check.
    pub clock_skew: Duration,
    /// Delay per rank before a pre-vote, plus jitter, so that members do not all start one at once.
    pub change_stagger: Duration,
    /// Retry interval for pre-votes, `Prepare` and `AskEpoch`.
    pub change_retry: Duration,
    /// How long a coordinator with a quorum of promises waits for other live members. A healthy roster member
    /// gets at least 40% of `change_timeout`.
    pub promise_grace: Duration,
    /// Timeout of an epoch change, for coordinator and followers. Grows with slow disks and after failures.
    pub change_timeout: Duration,
    /// How long a member must stay caught up before it asks to join the roster.
    pub join_delay: Duration,
    /// Initial backoff before an excluded member is readmitted. Doubles with each exclusion.
    pub excluded: Duration,
    /// Maximum readmission backoff. The backoff resets after this long without an exclusion.
    pub put_out_most: Duration,
    /// Retry interval for snapshot requests.
    pub snapshot_retry: Duration,
    /// How long the log is retained for a snapshot's recipient that makes no progress.
    pub log_retention: Duration,
}

/// The error for an invalid member id or group size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("member {me} of {members}: a group has 1 to {most} members, numbered from 0", most = Config::MOST_MEMBERS)]
pub struct NoSuchMember {
    me: MemberId,
    members: u16,
}

impl Config {
    /// Validates the member id and group size.
    ///
    /// # Errors
    /// The group is empty or too large, or `me` is out of range.
    pub fn check(&self) -> Result<(), NoSuchMember> {
        let exists = self.me.0 < self.members && self.members <= Config::MOST_MEMBERS;
        if exists { Ok(()) } else { Err(NoSuchMember { me: self.me, members: self.members }) }
    }

    /// The maximum group size.
    pub const MOST_MEMBERS: u16 = 64;

    /// A configuration with default bounds and timing.
    #[must_use]
    pub fn new(me: MemberId, members: u16) -> Self {
        Config {
            me,
            members,
            seed: 0,
            bounds: Bounds::default(),
            timing: Timing::default(),
            #[cfg(feature = "breakable")]
            broken: None,
        }
    }

    /// The quorum size of a group that uses all member ids.
    #[must_use]
    pub fn majority(&self) -> usize {
        usize::from(self.members) / 2 + 1
    }

    #[inline(always)]
    pub(crate) fn rules(&self) -> RuleSet {
        RuleSet {
            #[cfg(feature = "breakable")]
            disabled: self.broken.map(Into::into),
        }
    }

    #[inline(always)]
    pub(crate) fn enforces(&self, rule: Rule) -> bool {
        self.rules().enforces(rule)
    }
}

impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            max_request_bytes: 1 << 20,
            max_unsequenced_requests: 1024,
            max_unsequenced_bytes: 16 << 20,
            max_slot_requests: 4096,
            max_slot_bytes: 1 << 20,
            max_uncommitted_slots: 4096,
            max_uncommitted_bytes: 64 << 20,
            max_future_slots: 4096,
            max_roster_lag_slots: 256,
            keep_log_bytes: 64 << 20,
            keep_log_slots: 100_000,
            hold_log_bytes: 1 << 30,
            hold_log_slots: 2_000_000,
            max_resend_bytes: 256 << 10,
            max_resend_bytes_per_interval: 8 << 20,
            max_waiting_reads: 4096,
            max_read_rounds: 4,
        }
    }
}

impl Timing {
    /// The defaults, with everything that waits for a peer extended by the round trips that it takes.
    #[must_use]
    pub fn for_network(rtt: Duration, heartbeat: Duration, silence: Duration) -> Timing {
        let local = Timing::default();
        Timing {
            heartbeat,
            silence,
            first_contact: local.first_contact.max(silence),
            stall_timeout: local.stall_timeout.max(silence),
            read_timeout: local.read_timeout.max(2 * silence),
            ask_delay: local.ask_delay + rtt,
            ask_delay_most: local.ask_delay_most + rtt,
            read_widen: local.read_widen + 2 * rtt,
            read_retry: local.read_retry + rtt,
            slow_turn: local.slow_turn + rtt,
            change_stagger: local.change_stagger + rtt,
            change_retry: local.change_retry + rtt,
            promise_grace: local.promise_grace + rtt,
            change_timeout: local.change_timeout + 4 * rtt,
            ..local
        }
    }

    /// The window of the moving average of an owner's latency, in turns.
    pub(crate) const TURN_WINDOW: u32 = 32;
    /// Caps each latency sample at this multiple of `slow_turn`. About half of an owner's turns must then be
    /// late, so neither one long pause nor occasional loss makes it slow.
    pub(crate) const TURN_SAMPLE_CAP: u32 = 2;
    /// Minimum latency of a slow owner, in percent of the others' median. A slow owner also makes its
    /// successor look late, but by less.
    pub(crate) const SLOW_PERCENT: u32 = 200;
    /// A slow owner's initial readmission backoff, as a multiple of `excluded`.
    pub(crate) const SLOW_BACKOFF_FACTOR: u32 = 8;
}

impl Default for Timing {
    fn default() -> Self {
        let ms = Duration::from_millis;
        Timing {
            heartbeat: ms(50),
            ack_delay: ms(10),
            write_delay: ms(15),
            ask_delay: ms(10),
            ask_delay_most: ms(200),
            read_widen: ms(5),
            read_retry: ms(20),
            read_timeout: ms(2000),
            silence: ms(600),
            lost_grace: ms(20),
            first_contact: ms(700),
            stall_timeout: ms(500),
            slow_turn: ms(5),
            slow_disk: ms(1000),
            clock_skew: ms(1000),
            change_stagger: ms(15),
            change_retry: ms(10),
            promise_grace: ms(20),
            change_timeout: ms(200),
            join_delay: ms(100),
            excluded: ms(500),
            put_out_most: ms(30_000),
            snapshot_retry: ms(5000),
            log_retention: ms(600_000),
        }
    }
}
