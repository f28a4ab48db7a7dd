//! Derives the leader, replication lag and outages from the probes.

use std::time::Duration;

use agora_admin::{Alarm, group_remarks, tier_name};
use agora_runtime::{ClusterConfig, Role};
use serde::Serialize;

use crate::backend::Life;
use crate::probes::{Probe, State, members};

/// Longer than any election: live nodes that all wait for this long can't reach each other.
const STALLED_AFTER: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default, Serialize)]
pub struct Topology {
    pub processes: Vec<Process>,
    /// The product group's term.
    pub term: Option<u64>,
    /// The product group's leader.
    pub leader: Option<String>,
    pub ledger_leader: Option<String>,
    pub ring: Option<Ring>,
    pub outages: Vec<Outage>,
    /// Each alarm, after the names of the nodes that have raised it.
    pub alarms: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Process {
    pub name: String,
    pub role: Role,
    pub state: State,
    /// A URL for a frontend.
    address: String,
    pid: Option<u32>,
    /// Whether this console's launcher runs it.
    local: bool,
    isolated: bool,
    pub reason: Option<String>,
    /// How often it has begun to repair itself in the last day.
    pub repairs: Option<u32>,
    raft_role: Option<String>,
    applied: Option<u64>,
    /// Committed entries that it has yet to apply.
    lag: Option<u64>,
}

/// The customer group, as its most advanced ready node sees it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Ring {
    pub epoch: u64,
    pub roster: Vec<String>,
    pub next_owner: String,
    pub committed: u64,
    pub last: u64,
}

/// A tier that can't serve.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Outage {
    pub role: Role,
    pub headline: String,
    pub remedy: String,
}

impl Topology {
    pub fn of(probes: &[Probe], config: &ClusterConfig) -> Self {
        let roles = [Role::Product, Role::Customer, Role::Buyer, Role::Seller, Role::Financial];
        let outages: Vec<Outage> = roles.into_iter().filter_map(|role| outage(probes, role)).collect();
        // A deposed leader may not know it yet, so trust only live nodes of a group with a quorum.
        let serves = |probe: &&Probe| {
            probe.state().is_live()
                && !probe.is_stray()
                && outages.iter().all(|it| it.role != probe.target.role)
        };
        let serving = || probes.iter().filter(serves);
        let group = |role: Role| serving().filter(|probe| probe.target.role == role).collect::<Vec<_>>();
        let (term, leader) = term_and_leader(&group(Role::Product));
        let (_, ledger_leader) = term_and_leader(&group(Role::Financial));
        Topology {
            processes: probes.iter().map(|probe| process(probe, probes, config)).collect(),
            term,
            leader,
            ledger_leader,
            ring: serving().filter_map(ring).max_by_key(|ring| (ring.epoch, ring.committed)),
            outages,
            alarms: group_remarks(probes.iter().flat_map(|probe| {
                probe.alarms.iter().map(|alarm| (probe.target.name.as_str(), alarm.detail.clone()))
            })),
        }
    }

    /// Whether the two differ only in counters.
    pub(crate) fn has_same_state(&self, other: &Topology) -> bool {
        let states =
            |of: &Topology| of.processes.iter().map(|it| (it.state, it.isolated)).collect::<Vec<_>>();
        let epoch = |of: &Topology| of.ring.as_ref().map(|ring| ring.epoch);
        (&self.leader, self.term, &self.outages) == (&other.leader, other.term, &other.outages)
            && self.ledger_leader == other.ledger_leader
            && (states(self), epoch(self)) == (states(other), epoch(other))
    }
}

/// The highest term among these nodes of a Raft group, and the node that leads in it.
fn term_and_leader(nodes: &[&Probe]) -> (Option<u64>, Option<String>) {
    let term = nodes.iter().filter_map(|node| node.raft()).map(|raft| raft.term).max();
    let leads =
        |node: &Probe| node.raft().is_some_and(|raft| raft.role == "leader" && Some(raft.term) == term);
    (term, nodes.iter().find(|node| leads(node)).map(|node| node.target.name.clone()))
}

fn process(probe: &Probe, all: &[Probe], config: &ClusterConfig) -> Process {
    let (target, applied) = (&probe.target, probe.status().map(|status| status.applied));
    let committed =
        |peer: &Probe| peer.raft().map(|it| it.committed).or(peer.broadcast().map(|it| it.committed));
    let committed = all.iter().filter(|peer| peer.target.role == target.role).filter_map(committed).max();
    Process {
        name: target.name.clone(),
        role: target.role,
        state: probe.state(),
        address: match target.role {
            Role::Buyer | Role::Seller => config.url(&target.address),
            _ => target.address.to_string(),
        },
        pid: if let Some(Life::Running(pid)) = probe.life { Some(pid) } else { None },
        local: probe.life.is_some(),
        isolated: probe.is_isolated,
        reason: match &probe.response {
            Some(Err(why)) => Some(why.clone()),
            Some(Ok(Some(status))) if !status.ready => Some(status.not_ready_because.clone()),
            _ => None,
        },
        repairs: probe.repairs,
        raft_role: probe.raft().map(|raft| raft.role.clone()),
        applied,
        lag: committed.zip(applied).map(|(committed, applied)| committed.saturating_sub(applied)),
    }
}

fn ring(probe: &Probe) -> Option<Ring> {
    let (status, group) = (probe.status().filter(|status| status.ready)?, probe.broadcast()?);
    Some(Ring {
        epoch: group.epoch_counter,
        roster: group.roster.clone(),
        next_owner: group.next_owner.clone(),
        committed: group.committed,
        last: status.last,
    })
}

fn outage(probes: &[Probe], role: Role) -> Option<Outage> {
    let tier = || probes.iter().filter(|probe| probe.target.role == role);
    let voters: Vec<_> = members(probes, role)
        .iter()
        .filter(|it| it.votes && !it.name.is_empty())
        .map(|it| &it.name)
        .collect();
    let members = tier().filter(|probe| voters.is_empty() || voters.contains(&&probe.target.name));
    let (live, down): (Vec<_>, Vec<_>) = members.partition(|probe| probe.state().is_live());
    let (up, all) = (live.len(), live.len() + down.len());
    let needed = if role.is_group() { all / 2 + 1 } else { 1 };
    let is_stalled =
        |probe: &&Probe| probe.unready_since.is_some_and(|since| since.elapsed() > STALLED_AFTER);
    if all == 0 || (up >= needed && !live.iter().all(is_stalled)) {
        return None;
    }
    if up >= needed && live.iter().all(|probe| probe.alarms.iter().any(Alarm::is_lasting)) {
        let remedy = "Read its alarms below before you restart anything.".into();
        return Some(Outage { role, headline: format!("The {} can't serve", tier_name(role)), remedy });
    }
    let headline = match role {
        Role::Customer | Role::Product => format!("The {role} database has lost its quorum"),
        Role::Buyer | Role::Seller => format!("No {role} frontend is available"),
        Role::Financial => "Purchases are blocked: the financial service is unavailable".to_owned(),
    };
    let fixes = down.into_iter().map(fix).collect::<Vec<_>>().join(", ");
    let remedy = match needed.saturating_sub(up) {
        0 if up < all => format!("{up} of {all} nodes respond, but none can serve. To recover, {fixes}."),
        0 => format!("{up} of {all} nodes respond, but none can serve. Check their network and their logs."),
        _ if all == 1 => format!("To recover, {fixes}."),
        more => {
            format!(
                "{up} of {all} are reachable, and it needs {needed}. To recover, do any {more} of these: {fixes}."
            )
        }
    };
    Some(Outage { role, headline, remedy })
}

fn fix(probe: &Probe) -> String {
    let verb = match (probe.state(), probe.is_isolated) {
        (State::Isolated, _) => "reconnect",
        (State::Starting, _) => "wait for",
        // It may only be slow.
        (State::Unreachable, _) => "check",
        (State::Frozen, false) => "resume",
        (State::Frozen, true) => "resume and reconnect",
        (_, true) => "restart and reconnect",
        (_, false) => "restart",
    };
    format!("{verb} {}", probe.target.name)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use agora_proto::database::status_reply::Group;
    use agora_proto::database::{RaftMember, RaftStatus, StatusReply};

    use super::*;
    use crate::backend::Target;
    use crate::eras::Eras;
    use crate::events::{Announcer, Tone};

    /// Product nodes 1, 2, ... with these roles and terms. Nodes 1 to 3 vote.
    fn nodes(roles: &[(&str, u64)]) -> Vec<Probe> {
        let node = |(n, &(role, term)): (u64, &(&str, u64))| {
            let raft = RaftStatus { term, role: role.into(), committed: n, ..RaftStatus::default() };
            let reply = StatusReply {
                ready: true,
                applied: n,
                group: Some(Group::Raft(raft)),
                ..StatusReply::default()
            };
            let mut probe = Probe::new(Target {
                name: format!("p{n}"),
                role: Role::Product,
                address: ([127, 0, 0, 1], 1).into(),
            });
            probe.response = Some(Ok(Some(reply)));
            let voter = |n| RaftMember { name: format!("p{n}"), votes: true, ..RaftMember::default() };
            probe.members = Some((1, (1..=3).map(voter).collect()));
            probe
        };
        (1..).zip(roles).map(node).collect()
    }

    fn topology(probes: &[Probe]) -> Topology {
        Topology::of(probes, &ClusterConfig::standard("data".into(), || ([127, 0, 0, 1], 1).into()))
    }

    #[test]
    fn a_deposed_leader_is_not_believed() {
        let seen = topology(&nodes(&[("leader", 1), ("follower", 2), ("leader", 2)]));
        assert_eq!(
            (seen.leader.as_deref(), seen.term, seen.processes[0].lag),
            (Some("p3"), Some(2), Some(2))
        );
    }

    #[test]
    fn the_ledgers_leader_is_not_the_product_leader() {
        let mut probes = nodes(&[("leader", 1), ("follower", 1), ("follower", 1), ("leader", 9)]);
        probes[3].target.role = Role::Financial;
        probes[3].members = None;
        let seen = topology(&probes);
        assert_eq!((seen.leader.as_deref(), seen.ledger_leader.as_deref()), (Some("p1"), Some("p4")));
    }

    #[test]
    fn removed_customer_nodes_do_not_count() {
        let mut probes = nodes(&[("", 0); 5]);
        for probe in &mut probes {
            (probe.target.role, probe.response) = (Role::Customer, Some(Ok(None)));
        }
        probes[2..].iter_mut().for_each(|probe| probe.collect(Some(Life::Dead)));
        assert_eq!(topology(&probes).outages, []);
    }

    #[test]
    fn learners_and_isolated_nodes_make_no_quorum() {
        let mut probes =
            nodes(&[("leader", 1), ("follower", 1), ("follower", 1), ("learner", 1), ("learner", 1)]);
        probes[1].collect(Some(Life::Frozen));
        assert_eq!(topology(&probes).outages, []);
        probes[2].is_isolated = true;
        let seen = topology(&probes);
        assert!(seen.outages[0].remedy.ends_with("any 1 of these: resume p2, reconnect p3."), "{seen:?}");
        assert_eq!(seen.leader, None);
    }

    #[test]
    fn a_partition_is_an_outage_and_an_election_is_not() {
        let mut probes = nodes(&[("candidate", 1); 3]);
        for (waited, outages) in [(Duration::ZERO, 0), (2 * STALLED_AFTER, 1)] {
            probes.iter_mut().for_each(|probe| probe.unready_since = Some(Instant::now() - waited));
            assert_eq!(topology(&probes).outages.len(), outages);
        }
        probes[2].collect(Some(Life::Dead));
        assert!(topology(&probes).outages[0].remedy.ends_with("To recover, restart p3."));
    }

    #[test]
    fn a_fault_from_before_the_page_opened_is_not_marked_as_new() {
        let (mut probes, mut announcer) = (nodes(&[("follower", 1); 5]), Announcer::default());
        assert_eq!(announcer.events(&topology(&probes), &Eras::default()), []);
        announcer.pause();
        probes[3].collect(Some(Life::Dead));
        let old = "p4 is down (since an unknown time).";
        assert_eq!(announcer.events(&topology(&probes), &Eras::default()), [(Tone::Info, old.into())]);
        probes[4].collect(Some(Life::Dead));
        assert_eq!(
            announcer.events(&topology(&probes), &Eras::default()),
            [(Tone::Fault, "p5 is down.".into())]
        );
    }

    /// The events that follow each poll of p1, which finds these alarms and this count of repairs.
    fn story(polls: &[(Option<(&str, bool)>, u32)]) -> Vec<String> {
        let (mut probes, mut announcer) = (nodes(&[("follower", 1); 3]), Announcer::default());
        let poll = |&(alarm, repairs): &(Option<(&str, bool)>, u32)| {
            let alarm =
                alarm.map(|(kind, automatic)| Alarm { kind: kind.into(), detail: "why".into(), automatic });
            (probes[0].alarms, probes[0].repairs) = (Vec::from_iter(alarm), Some(repairs));
            let events = announcer.events(&topology(&probes), &Eras::default());
            let verbs = events.iter().filter_map(|(_, text)| text.split(' ').nth(1));
            Vec::from_iter(verbs).join(" ")
        };
        polls.iter().map(poll).collect()
    }

    #[test]
    fn each_step_of_a_repair_is_told_once_whichever_polls_saw_it() {
        let (queued, repairing) = ((Some(("damaged", true)), 1), (Some(("repairing", true)), 2));
        let (before, after) = ((None, 1), (None, 2));
        assert_eq!(
            story(&[before, queued, queued, repairing, repairing, after, after]),
            ["", "stopped", "", "got", "", "repaired", ""]
        );
        assert_eq!(story(&[before, queued, after]), ["", "stopped", "got repaired"]);
        assert_eq!(story(&[before, after, after]), ["", "stopped got repaired", ""]);
        assert_eq!(story(&[repairing, after]), ["stopped got", "repaired"]);
        assert_eq!(story(&[after, repairing, after]), [""; 3], "a restart is no second repair");
    }

    #[test]
    fn neither_a_replacement_nor_the_end_of_the_day_is_told_as_a_repair() {
        assert_eq!(story(&[(None, 3), (Some(("damaged", false)), 3), (None, 0)]), ["", "stopped", ""]);
        assert_eq!(story(&[(None, 2), (None, 1)]), ["", ""]);
    }

    #[test]
    fn alarms_are_listed_and_replace_the_advice_for_a_lost_quorum() {
        let mut probes = nodes(&[("leader", 9), ("leader", 1), ("follower", 1)]);
        let raise = |probe: &mut Probe| {
            probe.alarms = vec![Alarm { kind: "foreign".into(), detail: "why".into(), automatic: false }];
            probe.unready_since = Some(Instant::now() - 2 * STALLED_AFTER);
        };
        raise(&mut probes[0]);
        let seen = topology(&probes);
        assert_eq!(
            (seen.leader.as_deref(), seen.alarms, seen.outages),
            (Some("p2"), vec!["p1: why".into()], vec![])
        );
        probes.iter_mut().for_each(raise);
        assert_eq!(topology(&probes).outages[0].headline, "The product database can't serve");
    }
}
