//! The failure detector. Each process has its own probe in flight, so a frozen one delays no other.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_admin::{Alarm, follow_moves, list_members};
use agora_proto::admin::Era;
use agora_proto::alarm::Kind;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{BroadcastStatus, RaftMember, RaftStatus, StatusReply};
use agora_runtime::{ClusterConfig, Role};
use futures::FutureExt;
use serde::Serialize;
use tokio_util::task::AbortOnDropHandle;

use crate::backend::{Life, Observer, Target};

/// A probe that takes this much longer than the last is shown, but raises no alarm until it fails.
const SLOW_AFTER: Duration = Duration::from_millis(150);
const DETAILS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Up,
    Slow,
    /// A database node that responds, but can't serve.
    Waiting,
    /// Its data is corrupt, and it needs an operator.
    Damaged,
    /// Its data is corrupt, and it waits for its group to grant a repair.
    Queued,
    Repairing,
    Starting,
    Unreachable,
    Isolated,
    Frozen,
    Dead,
}

impl State {
    /// Whether it counts towards a quorum.
    pub fn is_live(self) -> bool {
        !matches!(self, State::Starting | State::Unreachable | State::Isolated | State::Frozen | State::Dead)
    }
}

type Response = Result<Option<StatusReply>, String>;
/// A log position, and the members since then.
type Members = (u64, Vec<RaftMember>);
/// A node's alarms, and the number of its recent repairs.
type Condition = (Vec<Alarm>, Option<u32>);
/// A probe in flight. It also fetches the eras if they have changed, and the condition and a customer node's members
/// when they are due.
type Probing = AbortOnDropHandle<(Response, Vec<Era>, Option<Members>, Option<Condition>)>;

/// The detector's state for one process.
pub struct Probe {
    pub target: Target,
    pub life: Option<Life>,
    pub is_isolated: bool,
    pub response: Option<Response>,
    pub eras: Vec<Era>,
    pub unready_since: Option<Instant>,
    pub members: Option<Members>,
    pub alarms: Vec<Alarm>,
    pub repairs: Option<u32>,
    details_due: Instant,
    is_starting: bool,
    failures: u32,
    round_trip: Duration,
    in_flight: Option<(Instant, Probing)>,
}

impl Probe {
    pub fn new(target: Target) -> Self {
        Probe {
            target,
            life: None,
            is_isolated: false,
            response: None,
            eras: Vec::new(),
            unready_since: None,
            members: None,
            alarms: Vec::new(),
            repairs: None,
            details_due: Instant::now(),
            is_starting: false,
            failures: 0,
            round_trip: Duration::ZERO,
            in_flight: None,
        }
    }

    pub fn send(&mut self, observer: &Arc<dyn Observer>) {
        if self.in_flight.is_none() && matches!(self.life, None | Some(Life::Running(_))) {
            let (observer, target) = (Arc::clone(observer), self.target.clone());
            let known = self.eras.last().map(|era| (era.number, era.leader.clone()));
            // The alarms of a node that does not serve can change several times a second.
            let is_due = self.details_due <= Instant::now() || self.status().is_none_or(|it| !it.ready);
            if is_due {
                self.details_due = Instant::now() + DETAILS_INTERVAL;
            }
            let task = tokio::spawn(async move {
                let response = observer.probe(&target).await;
                let is_due = is_due && matches!(response, Ok(Some(_)));
                let is_new = current_era(&response).is_some_and(|era| Some(era) != known);
                let members = match &response {
                    Ok(Some(StatusReply { group: Some(Group::Raft(raft)), .. })) => {
                        Some((raft.members_since, raft.members.clone()))
                    }
                    Ok(_) if is_due => observer.members(&target).await,
                    _ => None,
                };
                let condition = match if is_due { observer.alarms(&target).await } else { None } {
                    Some(alarms) => Some((alarms, observer.repairs(&target).await)),
                    None => None,
                };
                (response, if is_new { observer.eras(&target).await } else { Vec::new() }, members, condition)
            });
            self.in_flight = Some((Instant::now(), AbortOnDropHandle::new(task)));
        }
    }

    /// Records the launcher's state, and the response if it has arrived.
    pub fn collect(&mut self, life: Option<Life>) {
        if life != self.life {
            *self = Probe { life, is_starting: self.life.is_some(), ..Probe::new(self.target.clone()) };
        }
        let Some((sent, task)) = &mut self.in_flight else { return };
        let Some(done) = task.now_or_never() else { return };
        let (response, eras, members, condition) =
            done.unwrap_or_else(|error| (Err(error.to_string()), Vec::new(), None, None));
        // A node that begins its repair fails one probe, and keeps its alarm until then.
        if condition.is_some() || response.is_err() && self.failures > 0 {
            (self.alarms, self.repairs) = condition.unwrap_or_default();
        }
        if members.is_some() || response.is_err() {
            self.members = members;
        }
        if !eras.is_empty() || response.is_err() {
            self.eras = eras;
        }
        self.failures = if response.is_ok() { 0 } else { self.failures.saturating_add(1) };
        // Responses are collected a tick late, so a short round trip looks the same as none.
        self.round_trip = Some(sent.elapsed()).filter(|took| *took >= SLOW_AFTER).unwrap_or_default();
        self.is_starting &= response.is_err();
        (self.response, self.in_flight) = (Some(response), None);
        let is_unready = self.status().is_some_and(|status| !status.ready);
        self.unready_since = is_unready.then(|| self.unready_since.unwrap_or_else(Instant::now));
    }

    pub fn state(&self) -> State {
        let is_slow =
            self.in_flight.as_ref().is_some_and(|(sent, _)| sent.elapsed() >= self.round_trip + SLOW_AFTER);
        let alarm = |kind| self.alarms.iter().find(|alarm| alarm.is(kind));
        match (self.life, &self.response) {
            (Some(Life::Dead), _) => State::Dead,
            (Some(Life::Frozen), _) => State::Frozen,
            _ if self.is_isolated => State::Isolated,
            _ if self.is_starting => State::Starting,
            // The launcher reports local faults, so one failure means a busy or an exiting process.
            (_, Some(Err(_))) if self.life.is_none() || self.failures != 1 => State::Unreachable,
            (_, None) => State::Slow,
            _ if alarm(Kind::Damaged).is_some_and(|alarm| alarm.automatic) => State::Queued,
            _ if alarm(Kind::Damaged).is_some() => State::Damaged,
            _ if alarm(Kind::Repairing).is_some() => State::Repairing,
            (_, Some(Err(_))) => State::Slow,
            _ if self.unready_since.is_some() => State::Waiting,
            (None, _) if is_slow => State::Slow,
            _ => State::Up,
        }
    }

    /// Whether it belongs to another group than the shop's.
    pub fn is_stray(&self) -> bool {
        self.alarms.iter().any(|alarm| alarm.is(Kind::Foreign))
    }

    pub fn status(&self) -> Option<&StatusReply> {
        self.response.as_ref()?.as_ref().ok()?.as_ref()
    }

    pub fn raft(&self) -> Option<&RaftStatus> {
        match self.status()?.group.as_ref()? {
            Group::Raft(raft) => Some(raft),
            Group::Broadcast(_) => None,
        }
    }

    pub fn broadcast(&self) -> Option<&BroadcastStatus> {
        match self.status()?.group.as_ref()? {
            Group::Broadcast(broadcast) => Some(broadcast),
            Group::Raft(_) => None,
        }
    }
}

fn current_era(response: &Response) -> Option<(u64, String)> {
    Some(match response.as_ref().ok()?.as_ref()?.group.as_ref()? {
        Group::Raft(raft) => (raft.term, raft.leader.clone()),
        Group::Broadcast(group) => (group.epoch_counter, group.epoch_coordinator.clone()),
    })
}

/// The latest member list that any node of a group reports.
pub fn members(probes: &[Probe], role: Role) -> &[RaftMember] {
    let lists = probes
        .iter()
        .filter(|probe| probe.target.role == role && !probe.is_stray())
        .filter_map(|probe| probe.members.as_ref());
    lists.max_by_key(|(since, _)| since).map_or(&[], |(_, members)| members)
}

/// Follows the membership: the file's processes, and the moves and additions that only the groups know of.
pub fn retarget(probes: &mut Vec<Probe>, config: &ClusterConfig) {
    let mut config = config.clone();
    for group in probes.iter().filter_map(Probe::broadcast) {
        follow_moves(&mut config, &group.moved);
    }
    for role in Role::GROUPS {
        list_members(&mut config, role, members(probes, role));
    }
    let mut old = std::mem::take(probes);
    for target in Target::all(&config) {
        let known = old.iter().position(|probe| probe.target == target);
        probes.push(known.map_or_else(|| Probe::new(target), |at| old.swap_remove(at)));
    }
}
