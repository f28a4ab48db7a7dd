//! Changes of the topology, as sentences.

use std::collections::{BTreeMap, BTreeSet};

use agora_runtime::Role;
use serde::Serialize;

use crate::eras::{Era, Eras};
use crate::probes::State;
use crate::topology::{Process, Ring, Topology};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Tone {
    /// Marked on the charts.
    Fault,
    Alarm,
    Good,
    Info,
}

/// Remembers what has been announced, to avoid repeats.
#[derive(Default)]
pub struct Announcer {
    states: BTreeMap<String, State>,
    /// Processes whose state has been seen since polling began: their changes can be dated.
    observed: BTreeSet<String>,
    /// The last announced step of each node's repair, and its count of repairs before that one.
    repairs: BTreeMap<String, (State, u32)>,
    leader: Option<(String, u64)>,
    epoch: Option<u64>,
    outages: Vec<Role>,
}

impl Announcer {
    /// Call when polling stops.
    pub fn pause(&mut self) {
        self.observed.clear();
    }

    pub fn events(&mut self, now: &Topology, eras: &Eras) -> Vec<(Tone, String)> {
        self.states.retain(|name, _| now.processes.iter().any(|process| process.name == *name));
        self.observed.retain(|name| now.processes.iter().any(|process| process.name == *name));
        self.repairs.retain(|name, _| now.processes.iter().any(|process| process.name == *name));
        let mut events: Vec<_> = now.processes.iter().filter_map(|it| self.repair(it)).flatten().collect();
        events.extend(now.processes.iter().filter_map(|process| self.process(process)));
        let before = std::mem::replace(&mut self.outages, now.outages.iter().map(|it| it.role).collect());
        for outage in now.outages.iter().filter(|outage| !before.contains(&outage.role)) {
            events.push((Tone::Alarm, format!("{}.", outage.headline)));
        }
        for role in before.iter().filter(|role| !self.outages.contains(role)) {
            let text = match role {
                Role::Customer | Role::Product => format!("The {role} database has its quorum back."),
                _ => format!("The {role} tier is available again."),
            };
            events.push((Tone::Good, text));
        }
        if let Some((name, term)) = now.leader.clone().zip(now.term)
            && self.leader.replace((name.clone(), term)) != self.leader
        {
            let era = eras.terms.iter().find(|era| era.number == term && era.leader == name);
            let explanation = era.map_or(".".into(), Era::explanation);
            events.push((Tone::Info, format!("{name} is the leader in term {term}{explanation}")));
        }
        if let Some(ring) = &now.ring {
            events.extend(self.epochs(ring, &eras.epochs).into_iter().map(|text| (Tone::Info, text)));
        }
        events
    }

    /// Includes the epochs that came and went between two probes.
    fn epochs(&mut self, ring: &Ring, epochs: &[Era]) -> Vec<String> {
        // A restarted node is briefly ready in its old epoch.
        if self.epoch > Some(ring.epoch) && epochs.iter().any(|era| Some(era.number) == self.epoch) {
            return Vec::new();
        }
        let first = self.epoch.replace(ring.epoch).map_or(ring.epoch, |last| last.saturating_add(1));
        let size =
            |roster: &[String], epoch| format!("The roster has {} nodes in epoch {epoch}.", roster.len());
        let explain = |era: &Era| {
            format!("{} {} began it{}", size(&era.roster, era.number), era.leader, era.explanation())
        };
        let new = epochs.iter().filter(|era| (first..=ring.epoch).contains(&era.number));
        let is_unexplained = first <= ring.epoch && epochs.iter().all(|era| era.number != ring.epoch);
        new.map(explain).chain(is_unexplained.then(|| size(&ring.roster, ring.epoch))).collect()
    }

    /// A small repair fits between two probes. The node's count of repairs still shows it, and its steps have one order.
    fn repair(&mut self, process: &Process) -> Option<Vec<(Tone, String)>> {
        let (Process { name, state, reason, .. }, count) = (process, process.repairs?);
        let finished = count.saturating_sub(u32::from(*state == State::Repairing));
        let (told, known) = self.repairs.entry(name.clone()).or_insert((State::Up, finished));
        let steps = match (*told, state) {
            (_, State::Damaged | State::Queued) if told != state => 0..1,
            // It was killed before it had noted the end of its repair.
            (State::Up, State::Repairing) if count <= *known => return None,
            (State::Up, State::Repairing) => 0..2,
            (State::Damaged | State::Queued, State::Repairing) => 1..2,
            (State::Repairing, State::Up) => 2..3,
            (_, State::Up) if count <= *known => 0..0,
            (State::Up, State::Up) => 0..3,
            (_, State::Up) => 1..3,
            _ => return None,
        };
        (*told, *known) = (*state, if *state == State::Up { count } else { *known });
        let cause = reason
            .as_deref()
            .filter(|_| steps.end == 1)
            .unwrap_or("it found corruption, which its log describes");
        let story = [
            (Tone::Alarm, format!("stopped serving: {cause}")),
            (
                Tone::Info,
                "got its group's grant, set its data aside, and began to copy from its peers".into(),
            ),
            (Tone::Good, "repaired itself: it has caught up, and votes again".into()),
        ];
        let when = if self.observed.contains(name) { "" } else { " (at an unknown time)" };
        Some(story.get(steps)?.iter().map(|(tone, text)| (*tone, format!("{name} {text}{when}."))).collect())
    }

    fn process(&mut self, Process { name, state, .. }: &Process) -> Option<(Tone, String)> {
        let before = self.states.get(name).copied().unwrap_or(State::Up);
        let is_first_sight = *state != State::Slow && self.observed.insert(name.clone());
        let (tone, text) = match state {
            _ if *state == before => return None,
            State::Starting if before == State::Up => (Tone::Fault, "is restarting"),
            State::Slow | State::Waiting | State::Starting => return None,
            State::Damaged | State::Queued | State::Repairing => return None,
            State::Up => (Tone::Good, "is back"),
            State::Unreachable => (Tone::Fault, "does not respond"),
            State::Isolated => (Tone::Fault, "is cut off from the majority"),
            State::Frozen => (Tone::Fault, "is frozen"),
            State::Dead => (Tone::Fault, "is down"),
        };
        self.states.insert(name.clone(), *state);
        if is_first_sight {
            return Some((Tone::Info, format!("{name} {text} (since an unknown time).")));
        }
        let led = tone == Tone::Fault && self.leader.as_ref().is_some_and(|(leader, _)| leader == name);
        Some((tone, format!("{name}{} {text}.", if led { ", the leader," } else { "" })))
    }
}
