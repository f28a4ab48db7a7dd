//! A bounded Stateright model of three members that run the production step function.
//!
//! A member's clock advances only on `Event::Wait`, and suspicions are nondeterministic. A sent message may
//! arrive at any time, repeatedly, or never. A crash keeps any prefix of the queued writes. The member
//! restarts immediately, which loses no generality because messages need not arrive.
//!
//! Steps are deterministic, so they are memoized over interned states.

#[allow(dead_code, reason = "shared with the simulator")]
#[path = "../world/disk.rs"]
mod disk;
mod interner;
pub mod invariants;
pub mod node;
#[allow(dead_code, reason = "shared with the simulator")]
#[path = "../world/trace.rs"]
mod trace;
#[allow(dead_code, reason = "shared with the simulator")]
#[path = "../world/voters.rs"]
mod voters;

use std::hash::Hash;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use agora_broadcast::{Delivery, Epoch, Incarnation, MemberId};
use foldhash::HashMap;
use parking_lot::RwLock;
use stateright::{Checker, Model, Property};

use interner::Interner;
use invariants::Invariant;
use node::{Event, MEMBERS, Node, Outcome, Sent, StateAfter};
pub use node::{Setup, Start};

/// The maximum count of each spontaneous event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Bounds {
    pub proposals: u8,
    pub reads: u8,
    pub crashes: u8,
    pub suspicions: u8,
    /// Granted pre-votes, each of which prepares an epoch.
    pub epochs: u8,
    pub waits: u8,
    /// Requests to retire a member.
    pub retirements: u8,
}

/// Bitmasks of the members that each spontaneous event may affect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Targets {
    pub proposing: u8,
    pub crashing: u8,
    pub suspected: u8,
    pub retired: u8,
}

pub const EVERYONE: Targets = Targets { proposing: 7, crashing: 7, suspected: 7, retired: 7 };

pub struct Group {
    pub bounds: Bounds,
    pub targets: Targets,
    pub setup: Setup,
    nodes: Interner<Node>,
    messages: Interner<Sent>,
    /// Sorted sets of sent messages.
    networks: Interner<Vec<Packet>>,
    deliveries: Interner<Delivery>,
    /// Sequences of first deliveries.
    histories: Interner<Vec<u32>>,
    steps: Table<(u32, MemberId, Event), Arc<Step>>,
    sends: Table<(u32, Packet), Result<u32, Invariant>>,
}

type Table<K, V> = RwLock<HashMap<K, V>>;

/// The recipient's index, or `NO_RECIPIENT` for a pre-vote, and the interned message.
type Packet = (u8, u32);
const NO_RECIPIENT: u8 = u8::MAX;

/// The interned result of a step.
struct Step {
    node: NodeRef,
    sent: Vec<Packet>,
    delivered: Vec<u32>,
    has_written: bool,
    violation: Option<Invariant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [NodeRef; MEMBERS as usize],
    network: u32,
    history: u32,
    /// Spontaneous events so far.
    spent: Bounds,
    violation: Option<Invariant>,
}

/// An interned node, with cached properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct NodeRef {
    id: u32,
    waiting: u8,
    marks: u8,
}

/// It has accepted an epoch after the first.
const CHANGED: u8 = 1;
/// It has delivered a slot that was assigned in an earlier epoch than the one it has accepted.
const INHERITED: u8 = 2;
/// It has truncated its log.
const TRUNCATED: u8 = 4;
/// It has rejoined the roster after a crash.
const REJOINED: u8 = 8;
/// It has answered a read.
const READ: u8 = 16;
/// It has delivered something.
const DELIVERED: u8 = 32;
/// It has delivered a change of the group's size.
const RESIZED: u8 = 64;
/// It has done so in a later epoch than the one that assigned the change.
const RESIZED_LATER: u8 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action {
    target: MemberId,
    event: Event,
}

impl Group {
    pub fn new(bounds: Bounds, targets: Targets, setup: Setup) -> Self {
        Group {
            bounds,
            targets,
            setup,
            nodes: Interner::default(),
            messages: Interner::default(),
            networks: Interner::default(),
            deliveries: Interner::default(),
            histories: Interner::default(),
            steps: Table::default(),
            sends: Table::default(),
        }
    }

    fn node_ref(&self, me: MemberId, node: Node) -> NodeRef {
        let durable = &node.disk.durable;
        let is_in_roster = |incarnation: Incarnation| {
            durable.roster.iter().any(|entry| entry.member == me && entry.incarnation == incarnation)
        };
        let is_earlier = |epoch: &Epoch| *epoch < durable.accepted;
        let applied = node.disk.applied;
        let mut sequences = durable.entries.iter().map(|entry| &entry.sequence);
        let resize = sequences.find(|sequence| sequence.slot <= applied && sequence.change.is_some());
        let marks = [
            (CHANGED, durable.accepted.counter > 1),
            (INHERITED, applied.0 > 0 && is_earlier(&node.disk.applied_epochs[&applied])),
            (TRUNCATED, node.has_truncated),
            (REJOINED, durable.incarnation.0 > 1 && is_in_roster(durable.incarnation)),
            (READ, node.reads_answered > 0),
            (DELIVERED, applied.0 > 0),
            (RESIZED, resize.is_some()),
            (RESIZED_LATER, resize.is_some_and(|resize| is_earlier(&resize.epoch))),
        ];
        let marks = marks.iter().filter(|(_, is_set)| *is_set).fold(0, |marks, (mark, _)| marks | mark);
        NodeRef { waiting: node.waiting(), marks, id: self.nodes.id(node) }
    }

    fn packet(&self, sent: Sent) -> Packet {
        let to = sent.to.map_or(NO_RECIPIENT, |to| u8::try_from(to.0).unwrap());
        (to, self.messages.id(sent))
    }

    fn to_step(&self, me: MemberId, node: Node, outcome: Outcome, has_written: bool) -> Step {
        Step {
            sent: outcome.sent.into_iter().map(|sent| self.packet(sent)).collect(),
            delivered: outcome.delivered.into_iter().map(|it| self.deliveries.id(it)).collect(),
            violation: outcome.violation,
            node: self.node_ref(me, node),
            has_written,
        }
    }

    /// Runs a step, memoized.
    fn step(&self, before: NodeRef, me: MemberId, event: Event) -> Arc<Step> {
        let key = (before.id, me, event);
        if let Some(step) = self.steps.read().get(&key) {
            return Arc::clone(step);
        }
        let node = self.nodes.get(before.id);
        let message = |id| self.messages.get(id).message.clone();
        let from = |id| self.messages.get(id).from;
        let happens = AssertUnwindSafe(|| node.handle(me, event, message, from, self.setup));
        let step = match catch_unwind(happens) {
            Ok((node, outcome)) => {
                let has_written = matches!(event, Event::Synced { .. } | Event::Crash { .. });
                self.to_step(me, node, outcome, has_written)
            }
            // An assertion in the member or the disk has failed.
            Err(_) => Step {
                node: before,
                sent: Vec::new(),
                delivered: Vec::new(),
                has_written: false,
                violation: Some(Invariant::Assertion),
            },
        };
        Arc::clone(self.steps.write().entry(key).or_insert_with(|| Arc::new(step)))
    }

    /// Adds a message to the network.
    fn send(&self, network: u32, packet: Packet) -> Result<u32, Invariant> {
        let key = (network, packet);
        if let Some(known) = self.sends.read().get(&key) {
            return *known;
        }
        let before = self.networks.get(network);
        let sent = match before.binary_search(&packet) {
            Ok(_) => Ok(network),
            Err(index) => {
                let earlier: Vec<_> = before.iter().map(|(_, id)| self.messages.get(*id)).collect();
                let new = self.messages.get(packet.1);
                invariants::check_sent(&new.message, earlier.iter().map(|sent| &sent.message)).map(|()| {
                    let mut network = before.to_vec();
                    network.insert(index, packet);
                    self.networks.id(network)
                })
            }
        };
        self.sends.write().insert(key, sent);
        sent
    }

    fn apply_step(&self, state: &mut State, target: MemberId, step: &Step) -> Result<(), Invariant> {
        state.nodes[usize::from(target.0)] = step.node;
        if let Some(violation) = step.violation {
            return Err(violation);
        }
        for packet in &step.sent {
            state.network = self.send(state.network, *packet)?;
        }
        if step.delivered.is_empty() && !step.has_written {
            return Ok(());
        }
        let nodes = state.nodes.map(|node| self.nodes.get(node.id));
        let mut history = self.histories.get(state.history).to_vec();
        for delivery in &step.delivered {
            let slot = self.deliveries.get(*delivery).slot;
            match history.get(usize::try_from(slot.0).unwrap() - 1) {
                Some(known) if known == delivery => {}
                Some(_) => return Err(Invariant::Agreement),
                None => {
                    let before: Vec<_> = history.iter().map(|id| self.deliveries.get(*id)).collect();
                    invariants::check_next(&before, &self.deliveries.get(*delivery), &nodes)?;
                    history.push(*delivery);
                }
            }
        }
        let delivered: Vec<_> = history.iter().map(|id| self.deliveries.get(*id)).collect();
        state.history = self.histories.id(history);
        invariants::check_durable(&delivered, &nodes)?;
        if step.has_written {
            invariants::check_prefix(&nodes)?;
            let network = self.networks.get(state.network);
            let earlier: Vec<_> = network.iter().map(|(_, id)| self.messages.get(*id)).collect();
            let claims = earlier.iter().map(|sent| &sent.message);
            invariants::check_initial_log(&nodes[usize::from(target.0)], claims)?;
        }
        Ok(())
    }

    /// The quiescent state after all members have started and exchanged heartbeats. A learner's are still in
    /// flight, because they lead to its promotion.
    fn initial(&self) -> State {
        let members = || (0..MEMBERS).map(MemberId);
        let mut sent = Vec::new();
        let nodes: Vec<NodeRef> = members()
            .map(|me| {
                let (node, outcome) = Node::bootstrapped(me, self.setup);
                sent.extend(outcome.sent.into_iter().map(|sent| self.packet(sent)));
                self.node_ref(me, node)
            })
            .collect();
        let mut nodes: [NodeRef; MEMBERS as usize] = nodes.try_into().unwrap();
        let mut network = Vec::new();
        while let Some((to, message)) = sent.pop() {
            if Some(self.messages.get(message).from) == self.setup.start.learner() {
                network.push((to, message));
                continue;
            }
            let node = &mut nodes[usize::from(to)];
            let step = self.step(*node, MemberId(u16::from(to)), Event::Receive { message });
            *node = step.node;
            sent.extend(&step.sent);
        }
        network.sort_unstable();
        State {
            nodes,
            network: self.networks.id(network),
            history: self.histories.id(Vec::new()),
            spent: Bounds::default(),
            violation: None,
        }
    }

    /// The action that grants a pre-vote, with the voter's current envelope.
    fn agreement(&self, state: &State, question: u32) -> Action {
        let sent = self.messages.get(question);
        let by = node::answerer(sent.from, &sent.message);
        let status = self.nodes.get(state.nodes[usize::from(by.0)].id).member.status();
        let (incarnation, accepted, promised) = (status.incarnation, status.epoch, status.promised);
        Action { target: sent.from, event: Event::Agreed { question, by, incarnation, accepted, promised } }
    }

    pub fn describe(&self, action: &Action) -> String {
        let Action { target, event } = action;
        match event {
            Event::Receive { message } => {
                let sent = self.messages.get(*message);
                format!("{target} gets from {}: {}", sent.from, trace::describe(&sent.message))
            }
            Event::Agreed { question, by, .. } => {
                let sent = self.messages.get(*question);
                format!("{by} agrees with {target}: {}", trace::describe(&sent.message))
            }
            Event::Suspect { peer } => format!("{target} suspects {peer}"),
            Event::Synced { batches } => format!("{target} syncs {batches} batches"),
            Event::Crash { kept, state } => {
                format!("{target} restarts with {kept} queued batches, state {state:?}")
            }
            Event::Propose => format!("{target} proposes"),
            Event::Read { .. } => format!("{target} begins a read"),
            Event::Retire { member } => format!("{target} is asked to retire {member}"),
            Event::Wait => format!("time passes at {target}"),
        }
    }

    /// Adds a member's local actions: fsyncs, client calls, crashes, suspicions and timers.
    fn own_actions(&self, state: &State, target: MemberId, actions: &mut Vec<Action>) {
        let (bounds, targets, spent) = (&self.bounds, &self.targets, &state.spent);
        let is_in = |members: u8, member: MemberId| members & (1 << member.0) != 0;
        let node = state.nodes[usize::from(target.0)];
        let mut may = |event| actions.push(Action { target, event });
        if node.waiting > 0 {
            may(Event::Synced { batches: 1 });
        }
        if node.waiting > 1 {
            may(Event::Synced { batches: node.waiting });
        }
        if spent.proposals < bounds.proposals && is_in(targets.proposing, target) {
            may(Event::Propose);
        }
        if spent.reads < bounds.reads {
            may(Event::Read { delivered: self.histories.get(state.history).len() as u64 });
        }
        if spent.crashes < bounds.crashes && is_in(targets.crashing, target) {
            for kept in 0..=node.waiting {
                may(Event::Crash { kept, state: StateAfter::Kept });
                if node.marks & DELIVERED != 0 {
                    may(Event::Crash { kept, state: StateAfter::Lost });
                }
            }
        }
        if spent.suspicions < bounds.suspicions {
            let peers =
                (0..MEMBERS).map(MemberId).filter(|peer| *peer != target && is_in(targets.suspected, *peer));
            for peer in peers {
                may(Event::Suspect { peer });
            }
        }
        if spent.retirements < bounds.retirements && is_in(targets.proposing, target) {
            for member in (0..MEMBERS).map(MemberId).filter(|member| is_in(targets.retired, *member)) {
                may(Event::Retire { member });
            }
        }
        if spent.waits < bounds.waits {
            may(Event::Wait);
        }
    }
}

impl Bounds {
    fn spend(&mut self, event: Event) {
        let count = match event {
            Event::Propose => &mut self.proposals,
            Event::Read { .. } => &mut self.reads,
            Event::Crash { .. } => &mut self.crashes,
            Event::Suspect { .. } => &mut self.suspicions,
            Event::Agreed { .. } => &mut self.epochs,
            Event::Wait => &mut self.waits,
            Event::Retire { .. } => &mut self.retirements,
            Event::Receive { .. } | Event::Synced { .. } => return,
        };
        *count += 1;
    }
}

impl Model for Group {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.initial()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.violation.is_some() {
            return;
        }
        for target in (0..MEMBERS).map(MemberId) {
            self.own_actions(state, target, actions);
        }
        for &(to, message) in self.networks.get(state.network).iter() {
            if to != NO_RECIPIENT {
                let target = MemberId(u16::from(to));
                actions.push(Action { target, event: Event::Receive { message } });
            } else if state.spent.epochs < self.bounds.epochs {
                actions.push(self.agreement(state, message));
            }
        }
    }

    fn next_state(&self, state: &State, Action { target, event }: Action) -> Option<State> {
        let step = self.step(state.nodes[usize::from(target.0)], target, event);
        let mut next = *state;
        if let Err(violation) = self.apply_step(&mut next, target, &step) {
            next.violation = Some(violation);
        }
        if next == *state {
            return None;
        }
        next.spent.spend(event);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        macro_rules! always {
            ($($name:literal: $invariant:ident),* $(,)?) => {
                [$(Property::always($name, |_, state: &State| state.violation != Some(Invariant::$invariant))),*]
            };
        }
        let always = always![
            "agreement": Agreement,
            "validity": Validity,
            "integrity": Integrity,
            "per-sender order": SenderOrder,
            "no holes": NoHoles,
            "monotone time": MonotoneTime,
            "durability at a majority": Durability,
            "one assignment per epoch and slot": OneAssignment,
            "one roster per epoch": OneRoster,
            "prefix": Prefix,
            "acceptance only with the whole initial log": CompleteInitialLog,
            "durable before sent": DurableBeforeSent,
            "linearizable reads": LinearizableReads,
            "no epoch drops a committed slot": ImpossibleEpoch,
            "the members' own assertions": Assertion,
        ];
        let bounds = &self.bounds;
        let mut properties = always.to_vec();
        let mut sometimes = |is_in_reach: bool, name, condition: fn(&Group, &State) -> bool| {
            if is_in_reach {
                properties.push(Property::sometimes(name, condition));
            }
        };
        let has_epochs = bounds.epochs > 0 && bounds.suspicions + bounds.crashes > 0;
        sometimes(bounds.proposals > 0, "something is delivered", |_, state| state.has(DELIVERED));
        sometimes(bounds.reads > 0, "a read is answered", |_, state| state.has(READ));
        sometimes(has_epochs, "another epoch is accepted", |_, state| state.has(CHANGED));
        sometimes(
            has_epochs && bounds.proposals > 0,
            "a slot of an earlier epoch is delivered in a later one",
            |_, state| state.has(INHERITED),
        );
        sometimes(has_epochs && bounds.proposals > 0, "slots are dropped from a log", |_, state| {
            state.has(TRUNCATED)
        });
        sometimes(
            bounds.epochs > 0 && bounds.crashes > 0,
            "a member takes turns after a crash",
            |_, state| state.has(REJOINED),
        );
        let resizes = bounds.retirements > 0 || self.setup.start.learner().is_some();
        sometimes(resizes, "the size changes", |_, state| state.has(RESIZED));
        sometimes(resizes && has_epochs, "a change of size is committed by a later epoch", |_, state| {
            state.has(RESIZED_LATER)
        });
        properties
    }
}

impl State {
    fn has(&self, mark: u8) -> bool {
        self.nodes.iter().any(|node| node.marks & mark != 0)
    }
}

/// Describes the path to each violation.
pub fn counterexamples(checker: &impl Checker<Group>) -> Vec<String> {
    let is_failure = |name: &str| {
        let mut properties = checker.model().properties().into_iter();
        properties.any(|property| property.name == name && property.expectation.discovery_is_failure())
    };
    let violation = checker.discoveries().into_iter().filter(|(name, _)| is_failure(name));
    violation
        .map(|(name, path)| {
            let actions = path.into_actions();
            let steps = actions.iter().map(|action| format!("\n  {}", checker.model().describe(action)));
            format!("“{name}” is violated in {} steps:{}", actions.len(), steps.collect::<String>())
        })
        .collect()
}
