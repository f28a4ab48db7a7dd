//! Publishes the member's status, and logs its changes.
//!
//! Each member logs one line per epoch, with the reason and the roster changes. The reason does not survive a
//! restart.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_broadcast::{
    CatchUp, DiskId, Epoch, Health, LeftOut, Means, Member, MemberId, MemberList, MemberState, Outside,
    Reason, Slot, Standing, Status,
};
use agora_group_replica::diagnostics::Era;
use agora_group_replica::membership::{REMOVED, UNKNOWN};
use agora_group_replica::status::{GroupStatus, MovedMember, Protocol, Publisher, Quorum};

use crate::address_book::{AddressBook, Location};
use crate::membership::{self, SharedView};

/// A status is at most this old while the group works.
const PERIOD: Duration = Duration::from_millis(20);

pub(crate) struct StatusReport {
    view: SharedView,
    address_book: AddressBook,
    publisher: Publisher,
    published_at: Option<Instant>,
    prepared: Option<Epoch>,
    epoch: Option<Epoch>,
    roster: Vec<MemberId>,
    standing: Option<Standing>,
    members: Option<Arc<MemberList>>,
    dropped: u64,
}

impl StatusReport {
    pub(crate) fn new(view: SharedView, address_book: AddressBook, publisher: Publisher) -> Self {
        StatusReport {
            view,
            address_book,
            publisher,
            published_at: None,
            prepared: None,
            epoch: None,
            roster: Vec::new(),
            standing: None,
            members: None,
            dropped: 0,
        }
    }

    /// Publishes on an epoch change, and otherwise once per [`PERIOD`]. The driver calls it in every
    /// iteration, and heartbeats ensure that one follows soon after any change.
    pub(crate) fn update(&mut self, member: &Member, applied: Slot, dropped: u64) {
        self.log_preparation(member);
        let is_same_epoch = self.epoch == Some(member.epoch());
        if is_same_epoch && self.published_at.is_some_and(|published_at| published_at.elapsed() < PERIOD) {
            return;
        }
        self.published_at = Some(Instant::now());
        let status = member.status();
        if !is_same_epoch && status.epoch.counter > 0 {
            self.publisher.record(self.era(member, &status));
        }
        self.log_epoch(&status);
        self.log_changes(&status, dropped);
        let quorum = match status.standing {
            _ if self.no_member_because().is_some() => Quorum::NotMissing,
            Standing::CutOff if member.has_lost_quorum() => Quorum::Lost,
            Standing::CutOff | Standing::Empty => Quorum::Unreachable,
            _ => Quorum::NotMissing,
        };
        self.publisher.publish(self.group_status(&status, applied), quorum);
    }

    fn era(&self, member: &Member, status: &Status) -> Era {
        let roster: Vec<usize> = status.roster.iter().map(|entry| entry.member.0.into()).collect();
        let active = status.members.ids_in(MemberState::Active).map(|member| member.0);
        let absent = active.filter(|id| !roster.contains(&usize::from(*id)));
        let cause = |id| member.left_out(MemberId(id)).map_or("", |cause| left_out(cause, status.why));
        let mut era = Era::new(status.epoch.counter, status.epoch.coordinator.0.into());
        era.reason = match status.why {
            Some(Reason::WantsIn) => Some(format!("{} asked to rejoin", self.name(status.epoch.coordinator))),
            Some(Reason::NeverBegan { promised }) => Some(format!(
                "{} did not start epoch {} in time",
                self.name(promised.coordinator),
                promised.counter
            )),
            None if status.epoch == Epoch::BOOTSTRAP => Some("the group was bootstrapped".into()),
            _ => self.epoch_reason(status),
        };
        era.left_out = absent.map(|id| (id.into(), cause(id).to_owned())).collect();
        era.first_slot = member.first_slot_of_epoch().map(|slot| slot.0);
        era.roster = roster;
        era
    }

    fn log_preparation(&mut self, member: &Member) {
        if let Some((epoch, reason)) = member.prepared()
            && self.prepared.replace(epoch) != Some(epoch)
        {
            tracing::info!(%epoch, reason = self.reason(&reason, &member.status()), "preparing an epoch");
        }
    }

    fn log_epoch(&mut self, status: &Status) {
        if self.epoch.replace(status.epoch) == Some(status.epoch) {
            return;
        }
        let roster: Vec<MemberId> = status.roster.iter().map(|entry| entry.member).collect();
        let before = std::mem::replace(&mut self.roster, roster.clone());
        let without = |all: &[MemberId], others: &[MemberId]| {
            let left: Vec<_> = all.iter().copied().filter(|member| !others.contains(member)).collect();
            self.list(&left)
        };
        let (epoch, last, turns) = (status.epoch, status.last.0, self.list(&roster));
        let (admitted, excluded) = (without(&roster, &before), without(&before, &roster));
        let (reason, incarnation) = (self.epoch_reason(status), status.incarnation.0);
        let did = if epoch.coordinator == status.me && reason.is_some() { "began" } else { "joined" };
        if epoch.counter > 0 {
            tracing::info!(%epoch, reason, turns, admitted, excluded, last, incarnation, "{did} an epoch");
        }
    }

    fn log_changes(&mut self, status: &Status, dropped: u64) {
        if self.members.as_ref() != Some(&status.members) {
            let list = |state| self.list(&status.members.ids_in(state).collect::<Vec<_>>());
            let (members, joining) = (list(MemberState::Active), list(MemberState::Joining));
            let seats: Vec<_> = voting_disks(&status.members).collect();
            tracing::info!(
                ?seats,
                members,
                joining,
                changed = status.members.changed.0,
                "current membership"
            );
            self.members = Some(Arc::clone(&status.members));
        }
        if self.standing.replace(status.standing) != Some(status.standing) {
            let wants = status.wants_change.map(|reason| self.reason(&reason, status));
            let (standing, silent) = (status.standing, self.list(&status.silent));
            let outside = status.outside.map(describe_outside);
            tracing::info!(
                ?standing,
                outside,
                silent,
                wants,
                committed = status.committed.0,
                "member state changed"
            );
        }
        if dropped > self.dropped {
            tracing::warn!(frames = dropped - self.dropped, "dropped frames for a slow peer");
            self.dropped = dropped;
        }
    }

    fn name(&self, member: MemberId) -> String {
        self.view.get().name(member).map_or_else(|| format!("member {}", member.0), str::to_owned)
    }

    fn list(&self, members: &[MemberId]) -> String {
        members.iter().map(|member| self.name(*member)).collect::<Vec<_>>().join(" ")
    }

    fn epoch_reason(&self, status: &Status) -> Option<String> {
        status.why.map(|why| self.reason(&why, status))
    }

    /// Describes the reason for an epoch change to operators.
    fn reason(&self, reason: &Reason, status: &Status) -> String {
        match reason {
            Reason::IncarnationGone { member, .. } => format!("{} restarted", self.name(*member)),
            Reason::DiskLost { member } if status.members.state(*member) == MemberState::Absent => {
                format!("{} was removed", self.name(*member))
            }
            Reason::DiskLost { member, .. } => {
                format!("{} came back with a new disk", self.name(*member))
            }
            Reason::Silent { member } => format!("{} stopped responding", self.name(*member)),
            Reason::HoldsUpSlot { member, slot } => format!("{} stalls slot {slot}", self.name(*member)),
            Reason::Slow { member } => format!("{} takes its turns late", self.name(*member)),
            Reason::Unhealthy { member } => format!("{} is not healthy", self.name(*member)),
            Reason::NeverBegan { promised } => format!("epoch {promised} was promised and never began"),
            Reason::WantsIn => "its coordinator has caught up and rejoins the roster".into(),
        }
    }

    fn moved(&self) -> Vec<MovedMember> {
        let report = |(member, Location { address, moves }): (MemberId, Location)| MovedMember {
            member: member.0.into(),
            address,
            moves,
        };
        self.address_book.moved().into_iter().map(report).collect()
    }

    fn no_member_because(&self) -> Option<String> {
        match self.view.get().standing() {
            membership::Standing::Removed => Some(REMOVED.into()),
            membership::Standing::Unknown => Some(UNKNOWN.into()),
            membership::Standing::Member => self.address_book.moved_away().map(|location| {
                format!("it was moved to {}: this old instance is no longer a member", location.address)
            }),
        }
    }

    fn group_status(&self, status: &Status, applied: Slot) -> GroupStatus {
        let outside_because = status.outside.map(describe_outside);
        let no_member_because = self.no_member_because();
        let is_learner = |member: &&MemberId| status.members.state(**member) != MemberState::Absent;
        let not_ready_because = match (status.standing, &outside_because) {
            _ if no_member_because.is_some() => no_member_because,
            (Standing::Serving, _) => None,
            (_, Some(why)) => Some(why.clone()),
            (_, None) => Some("it is out of sync with its group".into()),
        };
        GroupStatus {
            not_ready_because,
            applied: applied.0,
            last: status.last.0,
            first: status.base.0 + 1,
            committed: status.committed.0,
            protocol: Some(Protocol::Broadcast {
                epoch: (status.epoch.counter, status.epoch.coordinator.0.into()),
                roster: status.roster.iter().map(|entry| entry.member.0.into()).collect(),
                next_owner: status.next_owner.0.into(),
                incarnation: status.incarnation.0,
                epoch_reason: self.epoch_reason(status),
                outside_because,
                disk: status.disk.to_string(),
                seats: voting_disks(&status.members).map(|disk| disk.map(|disk| disk.to_string())).collect(),
                learners: status.learners.iter().filter(is_learner).map(|learner| learner.0.into()).collect(),
                moved: self.moved(),
            }),
        }
    }
}

/// Of the active members, in id order.
fn voting_disks(list: &MemberList) -> impl Iterator<Item = Option<DiskId>> {
    list.ids_in(MemberState::Active).map(|member| list.seat(member).disk)
}

fn left_out(cause: LeftOut, epoch_reason: Option<Reason>) -> &'static str {
    match (cause, epoch_reason) {
        (LeftOut::Silent, _) | (LeftOut::Blamed, Some(Reason::Silent { .. })) => "no response",
        (LeftOut::Learner, _) | (LeftOut::Blamed, Some(Reason::DiskLost { .. })) => {
            "new disk, not a voter yet"
        }
        (LeftOut::Blamed, Some(Reason::HoldsUpSlot { .. })) => "stalled its slot",
        (LeftOut::Blamed, Some(Reason::Slow { .. })) => "slow to take its turns",
        (LeftOut::Late, _) => "its promise was late",
        (LeftOut::Unhealthy(Health::SlowDisk), _) => "slow disk",
        (LeftOut::Unhealthy(Health::SkewedClock), _) => "skewed clock",
        (LeftOut::Restarted, _) => "restarted",
        (LeftOut::Lagging, _) => "catching up",
        (LeftOut::BackingOff, _) => "backing off after its last removal",
        _ => "not healthy",
    }
}

/// Describes to operators why a member is not in the roster.
fn describe_outside(outside: Outside) -> String {
    match outside {
        Outside::Empty => {
            "it has no group yet: it will join its peers' group, or bootstrap one if all peers are empty \
             and no member that its cluster file lacks has called"
                .into()
        }
        Outside::Learns { at, upto } => {
            format!("it has a new disk and is not a voter yet: at slot {at} of {upto}")
        }
        Outside::CutOff => "it can't reach a majority of its group".into(),
        Outside::CatchesUp(CatchUp { at, upto, by: Means::Log }) => {
            format!("it is catching up from its peers' logs: at slot {at} of {upto}")
        }
        Outside::CatchesUp(CatchUp { at, upto, by: Means::Snapshot }) => {
            format!(
                "it is fetching a snapshot, since its peers have purged the entries it needs: at slot {at} of {upto}"
            )
        }
        Outside::ChangesEpoch => "an epoch change is in progress".into(),
        Outside::Unhealthy(Health::SlowDisk) => "its disk is slow".into(),
        Outside::Unhealthy(Health::SkewedClock) => "its clock is skewed".into(),
        Outside::Unhealthy(Health::Healthy) | Outside::Waits => {
            "it is up to date and waiting to join the roster".into()
        }
    }
}
