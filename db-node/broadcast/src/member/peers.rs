//! Per-peer state, failure detection and clock agreement.
//!
//! Only acknowledgements, with their disk and epoch, matter for safety. Everything else is a hint.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::Member;
use crate::config::Timing;
use crate::ids::{DiskId, Epoch, Incarnation, MemberId, Slot};
use crate::message::{Body, Envelope, Health};
use crate::rules::Rule;

#[derive(Clone, Debug, Hash)]
pub(super) struct Peers {
    peers: Vec<Peer>,
    started: Duration,
    /// Messages before this time are too old to justify removing a voter.
    stale_until: Option<Duration>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Peer {
    /// The peer's current disk, which all other fields describe.
    pub(super) disk: Option<DiskId>,
    /// Its group id; 0 if it has no group.
    pub(super) group: DiskId,
    /// The highest incarnation seen; 0 before the first message.
    pub(super) incarnation: Incarnation,
    /// The highest accepted epoch that this incarnation has reported.
    pub(super) epoch: Epoch,
    /// Its acknowledgement in `epoch`.
    pub(super) acknowledged: Slot,
    /// Its highest promised epoch. `stuck_since` is set while it has not accepted that epoch.
    pub(super) promised: Epoch,
    pub(super) stuck_since: Option<Duration>,
    /// The last acknowledgement sent to it.
    pub(super) last_ack_sent: Slot,
    /// The slot up to which its reads wait for this member's acknowledgement.
    pub(super) awaits: Slot,
    pub(super) health: Health,
    /// Its wall clock minus the local monotonic clock, so that local clock steps do not affect it.
    pub(super) clock_offset_ms: Option<i64>,
    pub(super) exclusion: Exclusion,
    pub(super) resend_budget: ResendBudget,
    last_heard: Option<Duration>,
    lost: Option<Duration>,
}

/// Bytes that may be retransmitted to a peer before the next heartbeat.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResendBudget(usize);

impl ResendBudget {
    /// Deducts `bytes` unless the budget is exhausted. The last retransmission may overshoot.
    pub(super) fn take(&mut self, bytes: usize) -> bool {
        let may = self.0 > 0;
        self.0 = self.0.saturating_sub(bytes);
        may
    }
}

impl Hash for ResendBudget {
    /// Only exhaustion affects the next step.
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.0 > 0).hash(state);
    }
}

/// Exponential readmission backoff for a member excluded from the roster.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Exclusion {
    until: Duration,
    length: Duration,
}

impl Exclusion {
    pub(super) fn is_active(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Starts a backoff of at least `first`, doubling the previous one if that was recent.
    pub(super) fn start(&mut self, now: Duration, first: Duration, timing: &Timing) {
        let is_repeated = self.length > Duration::ZERO && now < self.until + timing.put_out_most;
        self.length = if is_repeated { first.max(self.length * 2) } else { first }.min(timing.put_out_most);
        self.until = now + self.length;
    }
}

impl Peer {
    fn unknown() -> Self {
        let nothing = Epoch { counter: 0, coordinator: MemberId(0) };
        Peer {
            disk: None,
            group: DiskId(0),
            incarnation: Incarnation(0),
            epoch: nothing,
            acknowledged: Slot(0),
            promised: nothing,
            stuck_since: None,
            last_ack_sent: Slot(0),
            awaits: Slot(0),
            health: Health::Healthy,
            clock_offset_ms: None,
            exclusion: Exclusion::default(),
            resend_budget: ResendBudget(0),
            last_heard: None,
            lost: None,
        }
    }
}

impl Peers {
    pub(super) fn new(members: u16, now: Duration) -> Self {
        Peers { peers: vec![Peer::unknown(); usize::from(members)], started: now, stale_until: None }
    }

    pub(super) fn get(&self, member: MemberId) -> &Peer {
        &self.peers[usize::from(member.0)]
    }

    pub(super) fn get_mut(&mut self, member: MemberId) -> &mut Peer {
        &mut self.peers[usize::from(member.0)]
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.peers.iter_mut()
    }

    /// Records a peer's new disk, and discards the state of its old one.
    pub(super) fn set_disk(&mut self, member: MemberId, disk: DiskId) {
        let peer = self.get_mut(member);
        *peer = Peer { disk: Some(disk), resend_budget: peer.resend_budget, ..Peer::unknown() };
    }

    /// Like `set_disk`, for a disk learned from the voter list. It gets a full failure-detection timeout.
    pub(super) fn expect_disk(&mut self, member: MemberId, disk: DiskId, now: Duration) {
        self.set_disk(member, disk);
        self.get_mut(member).last_heard = Some(now);
    }

    /// Records an envelope, which must not be from a stale incarnation.
    pub(super) fn heard(&mut self, from: MemberId, envelope: &Envelope, now: Duration, timing: &Timing) {
        let peer = self.get_mut(from);
        if envelope.incarnation > peer.incarnation {
            peer.incarnation = envelope.incarnation;
            (peer.epoch, peer.acknowledged) = (envelope.epoch, Slot(0));
            (peer.promised, peer.stuck_since) = (envelope.epoch, None);
            peer.health = Health::Healthy;
            peer.awaits = Slot(0);
            peer.lost = None;
        }
        peer.group = envelope.group;
        peer.last_heard = Some(now);
        if peer.lost.is_some_and(|lost| now >= lost + timing.lost_grace) {
            peer.lost = None;
        }
        if envelope.promised > peer.promised {
            peer.promised = envelope.promised;
            peer.stuck_since = Some(now);
        }
        if envelope.epoch >= peer.promised {
            peer.stuck_since = None;
        }
        if envelope.epoch > peer.epoch {
            (peer.epoch, peer.acknowledged) = (envelope.epoch, envelope.acknowledged);
        } else if envelope.epoch == peer.epoch {
            peer.acknowledged = peer.acknowledged.max(envelope.acknowledged);
        }
    }

    /// Whether the peer is disconnected or has not been heard from within `limit`.
    pub(super) fn is_silent(
        &self,
        member: MemberId,
        now: Duration,
        limit: Duration,
        timing: &Timing,
    ) -> bool {
        let peer = self.get(member);
        match peer.last_heard {
            None => now >= self.started + timing.first_contact,
            Some(heard) => peer.lost.is_some() || now >= heard + limit,
        }
    }
}

impl Member {
    /// Follows the member list, and drops unlisted peers that have gone silent.
    pub(super) fn update_contacts(&mut self) {
        let listed = if self.is_empty() { self.initial_members } else { self.voters().ids() }.with(self.me);
        for stranger in self.contacts.minus(listed).iter() {
            if self.is_silent(stranger) {
                self.contacts = self.contacts.without(stranger);
                self.nacks.forget(stranger);
            }
        }
        self.contacts = self.contacts.union(listed);
    }

    pub(super) fn peer_lost(&mut self, peer: MemberId) {
        if peer == self.me || peer.0 >= self.config.members {
            self.counters.malformed += 1;
            return;
        }
        self.peers.get_mut(peer).lost = Some(self.now.monotonic);
        self.change.schedule_check(self.now.monotonic);
    }

    pub(super) fn is_silent(&self, member: MemberId) -> bool {
        self.is_silent_for(member, self.config.timing.silence)
    }

    pub(super) fn is_silent_for(&self, member: MemberId, limit: Duration) -> bool {
        member != self.me && self.peers.is_silent(member, self.now.monotonic, limit, &self.config.timing)
    }

    /// Whether the live voters, including this member, form a quorum.
    pub(super) fn hears_majority(&self) -> bool {
        // A peer not yet heard from is presumed to be a live voter until `first_contact`.
        let may_count = |member: MemberId| self.disk_of(member).is_none() || self.is_voter(member);
        let heard = |member: &MemberId| may_count(*member) && !self.is_silent(*member);
        self.active_ids().iter().filter(heard).count() >= self.majority()
    }

    /// Called before each message: a member that was cut off or paused first reads a backlog.
    pub(super) fn note_isolation(&mut self) {
        if !self.hears_majority() {
            self.distrust_backlog(2 * self.config.timing.join_delay);
        }
    }

    /// Stops counting messages received before `delay` ends as proof of life. A zero `join_delay` disables
    /// this.
    pub(super) fn distrust_backlog(&mut self, delay: Duration) {
        if !self.config.timing.join_delay.is_zero() {
            self.peers.stale_until = self.peers.stale_until.max(Some(self.now.monotonic + delay));
        }
    }

    /// Whether a member is live and was heard from after the last backlog and the last disk change.
    pub(super) fn is_heard_live(&self, member: MemberId) -> bool {
        member == self.me
            || (!self.is_silent(member) && self.peers.get(member).last_heard >= self.peers.stale_until)
    }

    /// Sends a heartbeat and refills the retransmission budgets.
    pub(super) fn send_heartbeat(&mut self) {
        let budget = self.config.bounds.max_resend_bytes_per_interval;
        for peer in self.peers.iter_mut() {
            peer.resend_budget = ResendBudget(budget);
        }
        let (wall_ms, health, settled) = (self.now.wall_ms, self.health(), self.acks.settled);
        self.send_all(Body::Heartbeat { wall_ms, health, settled });
    }

    pub(super) fn on_heartbeat(&mut self, from: MemberId, wall_ms: u64, health: Health) {
        let offset = self.offset_of_clock(wall_ms);
        let peer = self.peers.get_mut(from);
        peer.clock_offset_ms = Some(offset);
        peer.health = health;
    }

    /// `wall_ms` minus the local monotonic clock.
    fn offset_of_clock(&self, wall_ms: u64) -> i64 {
        let running = i64::try_from(self.now.monotonic.as_millis()).unwrap_or(i64::MAX);
        i64::try_from(wall_ms).unwrap_or(i64::MAX).saturating_sub(running)
    }

    pub(super) fn health(&self) -> Health {
        if self.disk.is_slow(self.now.monotonic, &self.config.timing) {
            return Health::SlowDisk;
        }
        if self.clock_offset_of_median().is_some_and(|offset| offset.saturating_abs() > self.clock_skew_ms())
        {
            return Health::SkewedClock;
        }
        Health::Healthy
    }

    /// The local wall clock, clamped to within `clock_skew` of the group's median. This bounds the effect of
    /// a wrong clock on log time, even before its member is excluded.
    ///
    /// Only the owner checks a timestamp. If receivers did, their clocks could make some store a slot that
    /// others reject, which would stall the group.
    #[must_use]
    pub fn agreed_wall_ms(&self) -> u64 {
        let mine = self.now.wall_ms;
        let offset = self.clock_offset_of_median().filter(|_| self.config.enforces(Rule::TimeNearTheMedian));
        let Some(offset) = offset else { return mine };
        let median = mine.saturating_add_signed(offset);
        let skew = self.clock_skew_ms().unsigned_abs();
        mine.clamp(median.saturating_sub(skew), median.saturating_add(skew))
    }

    /// Whether the local clock has been compared with a peer's. Until then the member must not assign slots,
    /// because a timestamp far in the future cannot be undone.
    pub(super) fn is_clock_checked(&self) -> bool {
        self.active_ids().len() == 1
            || self.config.timing.clock_skew == Duration::MAX
            || !self.config.enforces(Rule::TimeNearTheMedian)
            || self.clock_offset_of_median().is_some()
    }

    fn clock_skew_ms(&self) -> i64 {
        i64::try_from(self.config.timing.clock_skew.as_millis()).unwrap_or(i64::MAX)
    }

    /// The median of the voters' clocks minus the local clock; `None` before the first heartbeat. Uses the
    /// lower median, because log time cannot go back.
    fn clock_offset_of_median(&self) -> Option<i64> {
        let heard = self.peer_ids().filter(|peer| self.is_voter(*peer));
        let mut offsets: Vec<i64> = heard.filter_map(|peer| self.peers.get(peer).clock_offset_ms).collect();
        if offsets.is_empty() {
            return None;
        }
        let mine = self.offset_of_clock(self.now.wall_ms);
        offsets.push(mine);
        offsets.sort_unstable();
        offsets.get((offsets.len() - 1) / 2).map(|median| median.saturating_sub(mine))
    }
}
