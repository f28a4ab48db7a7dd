//! One member and its disk. The rest of the model sees only its messages and deliveries.

use std::collections::BTreeMap;
use std::time::Duration;

use agora_broadcast::{
    Body, Config, Delivery, DiskId, Durable, Envelope, Epoch, Incarnation, Input, Member, MemberId,
    MemberList, Message, Now, Opinion, Output, PersistId, ProposalId, ReadId, Reason, ResizeRule, Rule, Slot,
    Timing, Write,
};
use bytes::Bytes;

use super::disk::Disk;
use super::invariants::Invariant;

pub const MEMBERS: u16 = 3;

/// One clock advance: long enough for every retry timer, but shorter than `change_timeout`.
const TICK: Duration = Duration::from_secs(1);
const NEVER: Duration = Duration::from_secs(1 << 30);

/// How the group begins, and the rule that its members break.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup {
    pub start: Start,
    pub broken: Option<Rule>,
    pub broken_resize: Option<ResizeRule>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    #[default]
    ThreeVoters,
    /// m2 is enrolled and has caught up, so its promotion is due.
    TwoVotersAndALearner,
}

impl Start {
    pub fn learner(self) -> Option<MemberId> {
        (self != Start::ThreeVoters).then_some(MemberId(2))
    }

    /// The members in the cluster file of `me`. Only the learner's lists the learner.
    fn file(self, me: MemberId) -> Vec<MemberId> {
        (0..MEMBERS).map(MemberId).filter(|id| *id == me || Some(*id) != self.learner()).collect()
    }

    fn list(self) -> MemberList {
        let voters = (0..MEMBERS).map(MemberId).filter(|id| Some(*id) != self.learner());
        let list = MemberList::of_voters(disk_of(MemberId(0)), voters.map(|id| (id, disk_of(id))));
        let Some(learner) = self.learner() else { return list };
        // Only a member can enroll another, so the owner of the first slot does.
        let me = MemberId(1);
        let durable = Durable::of_list(disk_of(me), list);
        let mut owner = Member::resizable(config(me, None), &[me], durable, now(me, Duration::ZERO));
        owner.enroll(learner, None).unwrap();
        owner.step(now(me, Duration::ZERO), Input::Tick, &mut Vec::new());
        MemberList { changed: Slot(0), ..MemberList::clone(&owner.status().members) }
    }
}

/// An event at one member. Messages are interned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// Any previously sent message arrives, possibly again.
    Receive {
        message: u32,
    },
    Propose,
    /// A read begins, and must observe the slots delivered anywhere so far.
    Read {
        delivered: u64,
    },
    /// The oldest queued batches become durable.
    Synced {
        batches: u8,
    },
    /// A crash and restart, which `kept` queued batches survive.
    Crash {
        kept: u8,
        state: StateAfter,
    },
    /// The connection to a peer breaks.
    Suspect {
        peer: MemberId,
    },
    /// A request to retire a member.
    Retire {
        member: MemberId,
    },
    /// The clock advances by one `TICK`.
    Wait,
    /// A peer grants a pre-vote. Voting is not modelled: any pre-vote may succeed.
    Agreed {
        question: u32,
        by: MemberId,
        incarnation: Incarnation,
        accepted: Epoch,
        promised: Epoch,
    },
}

/// Whether the unsynced state store survives a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StateAfter {
    Kept,
    Lost,
}

/// A message in flight. `to` is `None` for a pre-vote.
#[derive(Clone, Debug, Hash)]
pub struct Sent {
    pub from: MemberId,
    pub to: Option<MemberId>,
    pub message: Message,
}

#[derive(Clone, Hash)]
pub struct Node {
    pub member: Member,
    pub disk: Disk,
    pub clock: Duration,
    /// How many requests each incarnation has proposed.
    pub proposed: BTreeMap<Incarnation, u64>,
    /// Pending reads, each with the number of slots delivered anywhere when it began.
    reads: Vec<(ReadId, u64)>,
    pub reads_answered: u64,
    /// Whether its log was ever truncated.
    pub has_truncated: bool,
}

pub struct Outcome {
    pub sent: Vec<Sent>,
    pub delivered: Vec<Delivery>,
    pub violation: Option<Invariant>,
}

fn config(me: MemberId, broken: Option<Rule>) -> Config {
    let mut config = Config::new(me, MEMBERS);
    config.broken = broken;
    config.timing = Timing {
        // Immediate.
        write_delay: Duration::ZERO,
        lost_grace: Duration::ZERO,
        change_stagger: Duration::ZERO,
        join_delay: Duration::ZERO,
        excluded: Duration::ZERO,
        put_out_most: Duration::ZERO,
        // Driven by `Event::Wait`.
        heartbeat: TICK,
        ack_delay: TICK,
        ask_delay: TICK,
        ask_delay_most: TICK,
        read_widen: TICK,
        read_retry: TICK,
        stall_timeout: TICK,
        change_retry: TICK,
        promise_grace: TICK,
        change_timeout: 2 * TICK,
        // Disabled. Suspicion is an explicit event.
        silence: NEVER,
        first_contact: NEVER,
        read_timeout: NEVER,
        slow_turn: NEVER,
        slow_disk: NEVER,
        clock_skew: Duration::MAX,
        snapshot_retry: NEVER,
        log_retention: NEVER,
    };
    config
}

impl Node {
    /// A member of a newly bootstrapped group.
    pub fn bootstrapped(me: MemberId, setup: Setup) -> (Node, Outcome) {
        let disk = Disk::with(Durable::of_list(disk_of(me), setup.start.list()));
        Node::start(me, disk, Duration::ZERO, BTreeMap::new(), setup)
    }

    fn start(
        me: MemberId,
        disk: Disk,
        clock: Duration,
        proposed: BTreeMap<Incarnation, u64>,
        setup: Setup,
    ) -> (Node, Outcome) {
        let durable = disk.load();
        assert_eq!(durable.check(MEMBERS), Ok(()));
        let now = now(me, clock);
        let (config, file) = (config(me, setup.broken), setup.start.file(me));
        let member = match setup.broken_resize {
            Some(rule) => Member::breaking(rule, config, &file, durable, now),
            None => Member::resizable(config, &file, durable, now),
        };
        let (reads, reads_answered, has_truncated) = (Vec::new(), 0, false);
        let mut node = Node { member, disk, clock, proposed, reads, reads_answered, has_truncated };
        let mut outcome = Outcome { sent: Vec::new(), delivered: Vec::new(), violation: None };
        node.step(me, Input::Tick, &mut outcome);
        (node, outcome)
    }

    /// Applies an event to a copy of this node. `message` and `from` resolve interned messages.
    pub fn handle(
        &self,
        me: MemberId,
        event: Event,
        message: impl Fn(u32) -> Message,
        from: impl Fn(u32) -> MemberId,
        setup: Setup,
    ) -> (Node, Outcome) {
        if let Event::Crash { kept, state } = event {
            return self.crash(me, usize::from(kept), state, setup);
        }
        let mut node = self.clone();
        let mut outcome = Outcome { sent: Vec::new(), delivered: Vec::new(), violation: None };
        let input = match event {
            Event::Receive { message: id } => Input::Receive { from: from(id), message: message(id) },
            Event::Propose => node.proposal(me),
            Event::Read { delivered } => {
                let read = ReadId(node.reads_answered + node.reads.len() as u64);
                node.reads.push((read, delivered));
                Input::Read { read }
            }
            Event::Synced { batches } => Input::Persisted { upto: node.sync(usize::from(batches)) },
            Event::Suspect { peer } => Input::PeerLost { peer },
            Event::Retire { member } => {
                // A refusal changes nothing.
                let _ = node.member.retire(member);
                Input::Tick
            }
            Event::Wait => {
                node.clock += TICK;
                Input::Tick
            }
            Event::Agreed { question, by, incarnation, accepted, promised } => {
                let Body::AskChange { question: number, .. } = message(question).body else {
                    unreachable!("only pre-votes are granted")
                };
                let asker = message(question).envelope.incarnation;
                let (group, disk) = (disk_of(MemberId(0)), disk_of(by));
                let (acknowledged, sent) = (Slot(0), 0);
                let envelope =
                    Envelope { group, disk, incarnation, epoch: accepted, promised, acknowledged, sent };
                let body = Body::AnswerChange { asker, question: number, opinion: Opinion::Agree };
                Input::Receive { from: by, message: Message { envelope, body } }
            }
            Event::Crash { .. } => unreachable!("a crash is no input"),
        };
        node.step(me, input, &mut outcome);
        (node, outcome)
    }

    fn crash(&self, me: MemberId, kept: usize, state: StateAfter, setup: Setup) -> (Node, Outcome) {
        let mut disk = self.disk.clone();
        let applied = match state {
            StateAfter::Kept => disk.applied,
            StateAfter::Lost => disk.state_durable,
        };
        disk.crash(kept, applied);
        if setup.broken != Some(Rule::RaisedAtEachStart) {
            disk.raise_incarnation();
        }
        Node::start(me, disk, self.clock, self.proposed.clone(), setup)
    }

    /// The command is derived from the request id, so the state need not record it.
    fn proposal(&mut self, me: MemberId) -> Input {
        let incarnation = self.disk.durable.incarnation;
        let count = self.proposed.entry(incarnation).or_default();
        *count += 1;
        let commands = vec![command_of(me, incarnation, *count)];
        Input::Propose { proposal: ProposalId(*count), commands }
    }

    fn sync(&mut self, batches: usize) -> PersistId {
        let mut upto = PersistId(0);
        for _ in 0..batches {
            let (id, writes) = self.disk.sync_next().expect("a batch waits");
            self.has_truncated |= writes.iter().any(|write| matches!(write, Write::TruncateAfter(_)));
            upto = id;
        }
        upto
    }

    /// Steps the member, then runs any timers that are immediately due.
    fn step(&mut self, me: MemberId, input: Input, outcome: &mut Outcome) {
        let now = now(me, self.clock);
        let mut input = Some(input);
        while let Some(next) = input.take() {
            let mut outputs = Vec::new();
            self.member.step(now, next, &mut outputs);
            for output in outputs {
                self.execute(me, output, outcome);
            }
            if self.member.next_wakeup().is_some_and(|due| due <= now.monotonic) {
                input = Some(Input::Tick);
            }
        }
        if self.member.status().counters.impossible > 0 {
            outcome.violation = outcome.violation.or(Some(Invariant::ImpossibleEpoch));
        }
    }

    fn execute(&mut self, me: MemberId, output: Output, outcome: &mut Outcome) {
        let mut violates = |is_violated: bool, invariant| {
            if is_violated {
                outcome.violation = outcome.violation.or(Some(invariant));
            }
        };
        match output {
            Output::Send { to, message } => {
                violates(!self.may_send(&message), Invariant::DurableBeforeSent);
                outcome.sent.extend(in_flight(me, [to], &message));
            }
            Output::SendAll { message, .. } => {
                violates(!self.may_send(&message), Invariant::DurableBeforeSent);
                let peers = (0..MEMBERS).map(MemberId).filter(|peer| *peer != me);
                outcome.sent.extend(in_flight(me, peers, &message));
            }
            Output::Persist { id, writes, .. } => self.disk.waiting.push_back((id, writes)),
            Output::Deliver(delivery) => {
                violates(delivery.slot != self.disk.applied.next(), Invariant::NoHoles);
                self.disk.apply(delivery.slot, delivery.epoch);
                outcome.delivered.push(delivery);
            }
            Output::Proposed { request, .. } => {
                let count = self.proposed.get(&request.incarnation);
                violates(count != Some(&request.local_seq), Invariant::Validity);
            }
            Output::ReadReady { read, slot } => {
                let begun = self.reads.iter().position(|(waiting, _)| *waiting == read);
                let Some(index) = begun else { return violates(true, Invariant::LinearizableReads) };
                let (_, delivered) = self.reads.remove(index);
                let is_old = slot.0 < delivered || slot > self.disk.applied;
                violates(is_old, Invariant::LinearizableReads);
                self.reads_answered += 1;
            }
            Output::ReadRefused { read, .. } => self.reads.retain(|(waiting, _)| *waiting != read),
            // A refused proposal uses no `local_seq`.
            Output::ProposalRefused { .. } => {
                *self.proposed.entry(self.disk.durable.incarnation).or_default() -= 1;
            }
            Output::Incarnation(incarnation) => {
                violates(incarnation != self.disk.durable.incarnation, Invariant::DurableBeforeSent);
            }
            // The model never purges logs.
            Output::NeedSnapshot { .. } => violates(true, Invariant::NoHoles),
        }
    }

    /// Checks that acknowledgements and promises are durable before they are sent.
    fn may_send(&self, message: &Message) -> bool {
        let Message { envelope, body } = message;
        let durable = &self.disk.durable;
        let acknowledges_truly = envelope.acknowledged == Slot(0)
            || (durable.accepted == envelope.epoch
                && durable.promised == envelope.epoch
                && self.disk.last() >= envelope.acknowledged);
        let promises_truly = match body {
            Body::Promise { epoch, .. } | Body::Prepare { epoch } => durable.promised >= *epoch,
            Body::StartEpoch { epoch, .. } => durable.accepted == *epoch,
            _ => true,
        };
        acknowledges_truly && promises_truly
    }

    /// The number of queued batches.
    pub fn waiting(&self) -> u8 {
        u8::try_from(self.disk.waiting.len()).unwrap()
    }
}

fn disk_of(member: MemberId) -> DiskId {
    DiskId(u128::from(member.0) + 1)
}

/// Gives each member a different clock offset.
fn now(me: MemberId, clock: Duration) -> Now {
    Now { monotonic: clock, wall_ms: 1000 - 10 * u64::from(me.0) }
}

/// The one command of a request.
pub fn command_of(sender: MemberId, incarnation: Incarnation, local_seq: u64) -> Bytes {
    Bytes::from(format!("{sender}/{}#{local_seq}", incarnation.0))
}

fn in_flight(
    from: MemberId,
    peers: impl IntoIterator<Item = MemberId>,
    message: &Message,
) -> impl Iterator<Item = Sent> {
    let is_pre_vote = matches!(message.body, Body::AskChange { .. });
    let receivers = peers.into_iter().enumerate().filter(move |(index, _)| *index == 0 || !is_pre_vote);
    receivers.map(move |(_, peer)| {
        let to = (!is_pre_vote).then_some(peer);
        Sent { from, to, message: message.clone() }
    })
}

/// Picks a voter for a pre-vote, avoiding the blamed member.
pub fn answerer(asker: MemberId, question: &Message) -> MemberId {
    let blamed = match &question.body {
        Body::AskChange {
            reason:
                Reason::Silent { member }
                | Reason::HoldsUpSlot { member, .. }
                | Reason::DiskLost { member }
                | Reason::Slow { member }
                | Reason::Unhealthy { member }
                | Reason::IncarnationGone { member, .. },
            ..
        } => Some(*member),
        _ => None,
    };
    let others = (0..MEMBERS).map(MemberId).filter(|member| *member != asker);
    others.min_by_key(|member| Some(*member) == blamed).expect("there are others")
}
