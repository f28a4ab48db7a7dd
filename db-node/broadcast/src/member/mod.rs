//! A member's state and its step function. Each submodule implements one mechanism and owns its state.

mod acks;
mod bootstrap;
mod disk;
mod epoch_change;
mod invariants;
mod membership;
mod nacks;
mod peers;
mod proposals;
mod reads;
mod report;
mod resize;
mod retention;
mod sequencing;
mod slow_owner;
mod state_hash;

use std::time::Duration;

use self::acks::Acks;
use self::bootstrap::Bootstrap;
use self::disk::Disk;
use self::epoch_change::{Change, Promised};
use self::nacks::Nacks;
use self::peers::Peers;
use self::proposals::Proposals;
use self::reads::Reads;
use self::resize::Requested;
pub use self::resize::ResizeRefused;
use self::retention::Retention;
use self::sequencing::Sequencing;
use self::slow_owner::TurnLatencies;
use crate::config::{Config, Timing};
use crate::durable::Durable;
use crate::entry::Base;
use crate::ids::{DiskId, Epoch, Incarnation, MemberId, MemberSet, RosterEntry, Slot};
use crate::log::Log;
use crate::message::{Body, Envelope, Message, Reason};
use crate::pending::Pending;
use crate::port::{Input, Now, Output};
use crate::random::Random;
use crate::rules::RuleSet;
use crate::status::{Counters, LeftOut};
use crate::time_base::TimeBase;

/// The protocol state of one member, advanced by [`Member::step`].
#[derive(Clone, Debug)]
pub struct Member {
    config: Config,
    rules: RuleSet,
    me: MemberId,
    /// The members in the cluster file. They stand in for the member list until this member has a group.
    initial_members: MemberSet,
    /// The listed members, this one, and any other that is heard: a lagging log may not list it yet.
    contacts: MemberSet,
    disk_id: DiskId,
    incarnation: Incarnation,
    /// A write of a higher incarnation is in flight.
    is_raising: bool,
    now: Now,
    time_base: TimeBase,
    out: Vec<Output>,
    counters: Counters,
    /// The last epoch that this member prepared, and why. For diagnostics only.
    prepared: Option<(Epoch, Reason)>,
    /// The reason for the accepted epoch, if known. Not persisted.
    why: Option<Reason>,
    /// The last epoch whose roster this member chose, and whom it left out. For diagnostics only.
    left_out: Option<(Epoch, Vec<(MemberId, LeftOut)>)>,
    random: Random,
    /// Never below `accepted`. While it is above, nothing is stored, acknowledged or assigned.
    promised: Epoch,
    /// The log is a prefix of this epoch's history, and includes the epoch's entire initial log.
    accepted: Epoch,
    roster: Vec<RosterEntry>,
    log: Log,
    disk: Disk,
    proposals: Proposals,
    pending: Pending,
    sequencing: Sequencing,
    turns: TurnLatencies,
    acks: Acks,
    nacks: Nacks,
    retention: Retention,
    reads: Reads,
    peers: Peers,
    change: Change,
    bootstrap: Bootstrap,
    resize: Option<Requested>,
    heartbeat_due: Duration,
}

impl Member {
    /// Starts a member from its durable state.
    ///
    /// # Panics
    /// If [`Config::check`] fails, or the log is invalid. Call [`Durable::check`] first.
    #[must_use]
    pub fn new(config: Config, durable: Durable, now: Now) -> Self {
        let initial_members: Vec<MemberId> = (0..config.members).map(MemberId).collect();
        Member::resizable(config, &initial_members, durable, now)
    }

    /// Like [`Member::new`], for a group that leaves member ids unused so that it can [grow](Member::enroll). If
    /// no group exists, `initial_members` bootstrap one. Otherwise the log decides who the members are.
    ///
    /// # Panics
    /// If [`Config::check`] fails, `initial_members` lack this member or have an id out of range, or the log is invalid.
    /// Call [`Durable::check_resizable`] first.
    #[must_use]
    pub fn resizable(config: Config, initial_members: &[MemberId], durable: Durable, now: Now) -> Self {
        Member::with_rules(config.rules(), config, initial_members, durable, now)
    }

    /// Like [`Member::resizable`], with one rule disabled, for mutation tests.
    #[cfg(feature = "breakable")]
    #[must_use]
    pub fn breaking(
        rule: crate::ResizeRule,
        config: Config,
        initial_members: &[MemberId],
        durable: Durable,
        now: Now,
    ) -> Self {
        Member::with_rules(RuleSet { disabled: Some(rule.into()) }, config, initial_members, durable, now)
    }

    fn with_rules(
        rules: RuleSet,
        config: Config,
        initial_members: &[MemberId],
        durable: Durable,
        now: Now,
    ) -> Self {
        assert!(config.check().is_ok(), "see Config::check");
        let members = config.members;
        assert!(initial_members.contains(&config.me), "the founders lack this member");
        assert!(initial_members.iter().all(|founder| founder.0 < members), "a founder's id is out of range");
        let bootstrap = Bootstrap::new(&durable, members, now.monotonic);
        let mut log = Log::new(members, rules, durable.base);
        for entry in durable.entries {
            assert!(log.append(entry).is_ok(), "the log on disk is broken: see Durable::check");
        }
        let mut pending = Pending::new(members, rules, &log.tip().sequenced, config.bounds.request_window());
        pending.announce(config.me, durable.incarnation, 0, &log.tip().sequenced);
        let epoch_floor = log.floor_of(durable.accepted);
        // By the prefix property, a match at the applied slot implies a match at all earlier slots.
        let agrees = log.history().epoch_at(durable.applied) == Some(durable.applied_epoch);
        let settled = if agrees { durable.applied } else { log.base().slot };
        let mut member = Member {
            rules,
            me: config.me,
            initial_members: initial_members.iter().copied().collect(),
            contacts: MemberSet::default(),
            disk_id: durable.disk,
            incarnation: durable.incarnation,
            is_raising: false,
            now,
            time_base: TimeBase::default(),
            out: Vec::new(),
            counters: Counters::default(),
            prepared: None,
            why: None,
            left_out: None,
            random: Random::new(config.seed ^ (u64::from(config.me.0) << 32) ^ durable.incarnation.0),
            promised: durable.promised.max(durable.accepted),
            accepted: durable.accepted,
            roster: durable.roster,
            disk: Disk::default(),
            proposals: Proposals::default(),
            sequencing: Sequencing::new(durable.accepted),
            turns: TurnLatencies::new(members),
            acks: Acks::new(settled, log.last(), durable.applied, epoch_floor),
            nacks: Nacks::new(members),
            retention: Retention::new(members),
            reads: Reads::default(),
            peers: Peers::new(members, now.monotonic),
            change: Change::new(durable.promised.max(durable.accepted), now.monotonic),
            bootstrap,
            resize: None,
            heartbeat_due: now.monotonic,
            log,
            pending,
            config,
        };
        member.update_contacts();
        member
    }

    /// Sets how the following steps turn wall time into the time of a slot.
    pub fn set_time_base(&mut self, time_base: TimeBase) {
        self.time_base = time_base;
    }

    /// Replaces the timers. Those that are running keep their deadlines.
    pub fn set_timing(&mut self, timing: Timing) {
        self.config.timing = timing;
    }

    /// Log time at the last step.
    #[must_use]
    pub fn log_time_ms(&self) -> u64 {
        self.time_base.log_time_ms(self.agreed_wall_ms())
    }

    /// Processes one input and any due timers, and appends the resulting actions to `outputs`.
    pub fn step(&mut self, now: Now, input: Input, outputs: &mut Vec<Output>) {
        std::mem::swap(&mut self.out, outputs);
        self.now = Now { monotonic: now.monotonic.max(self.now.monotonic), wall_ms: now.wall_ms };
        match input {
            Input::Receive { from, message } => self.receive(from, message),
            Input::Propose { proposal, commands } => self.propose(proposal, commands),
            Input::Read { read } => self.read(read),
            Input::Persisted { upto } => self.persisted(upto),
            Input::StateDurable { slot } => self.state_durable(slot),
            Input::SnapshotInstalled { from, epoch, base } => self.snapshot_installed(from, epoch, base),
            Input::GivesSnapshot { to, slot } => self.retain_log_for(to, slot),
            Input::PeerLost { peer } => self.peer_lost(peer),
            Input::Tick => {}
        }
        self.run_timers();
        self.make_progress();
        self.check_invariants();
        std::mem::swap(&mut self.out, outputs);
    }

    /// The monotonic time at which [`Input::Tick`] is next due. Any step may change it.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Duration> {
        let due =
            [self.acks.due(), self.nacks.due(), self.reads.due(), self.change.due(), self.bootstrap_due()];
        due.into_iter().flatten().chain([self.heartbeat_due]).min()
    }

    /// The accepted epoch and the base for a snapshot at a delivered `slot`. The recipient passes both to
    /// [`Input::SnapshotInstalled`].
    ///
    /// Returns `None` if `slot` is purged, or the log is not yet known to be committed up to it.
    #[must_use]
    pub fn base_at(&self, slot: Slot) -> Option<(Epoch, Base)> {
        if slot > self.acks.delivered || slot > self.acks.settled {
            return None;
        }
        Some((self.accepted, self.log.base_at(slot)?))
    }

    fn receive(&mut self, from: MemberId, message: Message) {
        let is_from_peer = from != self.me && from.0 < self.config.members;
        if !is_from_peer || !message.body.has_valid_ids(self.config.members) {
            self.counters.malformed += 1;
            return;
        }
        self.note_isolation();
        if !self.observe(from, &message.envelope) {
            return;
        }
        let envelope = message.envelope;
        match message.body {
            Body::Ack => {}
            Body::Heartbeat { wall_ms, health, settled } => {
                self.on_heartbeat(from, wall_ms, health);
                self.on_peer_commit(envelope.epoch, settled);
            }
            Body::Requests(requests) => self.on_requests(from, &envelope, &[], requests),
            Body::Sequence { sequence, requests } => {
                self.on_requests(from, &envelope, &sequence.requests, requests);
                self.on_sequence(from, &envelope, sequence);
            }
            Body::AskRequests { incarnation, from: first, upto } => {
                self.resend_requests(from, incarnation, first, upto);
            }
            Body::AskEntries { history, from: first, upto } => {
                self.resend_entries(from, history, first, upto)
            }
            Body::Entries { history, base, entries } => self.on_entries(from, history, base, entries),
            Body::ReadQuery { round } => self.on_read_query(from, &envelope, round),
            Body::ReadAnswer { reader, round, slot } => {
                self.on_read_answer(from, &envelope, reader, round, slot)
            }
            Body::AskChange { question, reason, last } => {
                self.on_pre_vote(from, &envelope, question, reason, last)
            }
            Body::AnswerChange { asker, question, opinion } => {
                self.on_pre_vote_reply(from, asker, question, opinion)
            }
            Body::Prepare { epoch } => self.on_prepare(from, epoch),
            Body::Promise { epoch, accepted, history, members, health } => {
                let promised = Promised {
                    disk: envelope.disk,
                    incarnation: envelope.incarnation,
                    accepted,
                    history,
                    members,
                    health,
                };
                self.on_promise(from, epoch, promised);
            }
            Body::StartEpoch { epoch, roster, history, members, why } => {
                self.on_start_epoch(from, epoch, roster, history, members, why);
            }
            Body::AskEmpty { round } => self.on_ask_empty(from, &envelope, round),
            Body::Empty { founder, asker, round } => {
                self.on_empty(from, &envelope, (founder, asker, round));
            }
            Body::AskEpoch => self.send_epoch(from),
        }
    }

    /// Processes an envelope. Returns false if it is from another group, or a stale disk or incarnation.
    fn observe(&mut self, from: MemberId, envelope: &Envelope) -> bool {
        let (mine, theirs) = (self.voters().group, envelope.group);
        let is_foreign = mine != DiskId(0) && theirs != DiskId(0) && mine != theirs;
        // The sender's group membership is not durable yet.
        let is_unsettled = theirs == DiskId(0) && envelope.epoch.counter > 0;
        if is_foreign || is_unsettled || !self.accepts_disk(from, envelope.disk) {
            self.counters.stale += 1;
            return false;
        }
        let known = self.peers.get(from).incarnation;
        if envelope.incarnation < known {
            self.counters.stale += 1;
            return false;
        }
        self.peers.heard(from, envelope, self.now.monotonic, &self.config.timing);
        self.contacts = self.contacts.with(from);
        self.notice_group(from, envelope.group);
        if envelope.incarnation > known {
            self.change.schedule_check(self.now.monotonic);
        }
        if self.is_voter(from) {
            self.pending.announce(from, envelope.incarnation, envelope.sent, &self.log.tip().sequenced);
        }
        self.change.seen(envelope.promised.max(envelope.epoch));
        if envelope.epoch > self.accepted {
            self.noticed_epoch(from, envelope.epoch);
        }
        true
    }

    /// Arbitrates between two disks with one member id. The voter wins; otherwise the first, until it is
    /// silent.
    fn accepts_disk(&mut self, from: MemberId, disk: DiskId) -> bool {
        let known = self.peers.get(from).disk;
        if known == Some(disk) {
            return true;
        }
        let hears = known.is_none() || self.voters().names(from, disk) || self.is_silent(from);
        if hears {
            if known.is_some() {
                self.distrust_backlog(Duration::ZERO);
            }
            self.peers.set_disk(from, disk);
            // The old disk's requests may belong to a failed bootstrap, and the new disk may reuse their ids.
            self.pending.forget(from, &self.log.tip().sequenced);
            self.change.schedule_check(self.now.monotonic);
        }
        hears
    }

    fn run_timers(&mut self) {
        let now = self.now.monotonic;
        if now >= self.heartbeat_due {
            self.heartbeat_due = now + self.config.timing.heartbeat;
            self.send_heartbeat();
            self.purge();
        }
        self.run_nack_timers();
        self.run_read_timers();
        self.run_change_timers();
        self.run_bootstrap_timer();
    }

    /// Stores, assigns, commits, delivers and acknowledges as far as the new state allows.
    fn make_progress(&mut self) {
        self.advance();
        self.update_contacts();
        self.send_unsent();
        self.flush_entries();
        self.commit();
        self.raise_incarnation();
        self.deliver();
        self.start_read_rounds();
        self.detect_gaps();
        self.send_acks();
    }

    fn member_ids(&self) -> impl Iterator<Item = MemberId> + use<> {
        self.contacts.iter()
    }

    fn peer_ids(&self) -> impl Iterator<Item = MemberId> + use<> {
        self.contacts.without(self.me).iter()
    }

    fn owner(&self, slot: Slot) -> RosterEntry {
        owner(&self.roster, slot).unwrap_or(RosterEntry { member: self.me, incarnation: Incarnation(0) })
    }

    /// Whether an epoch is promised but not yet accepted.
    fn is_changing_epoch(&self) -> bool {
        self.promised > self.accepted
    }

    fn envelope(&self) -> Envelope {
        Envelope {
            group: if self.bootstrap.is_in_group { self.voters().group } else { DiskId(0) },
            disk: self.disk_id,
            incarnation: self.incarnation,
            epoch: self.accepted,
            promised: self.promised,
            acknowledged: self.acknowledged(),
            sent: self.proposals.sent(),
        }
    }

    fn send(&mut self, to: MemberId, body: Body) {
        debug_assert_ne!(to, self.me);
        let envelope = self.envelope();
        self.peers.get_mut(to).last_ack_sent = envelope.acknowledged;
        self.out.push(Output::Send { to, message: Message { envelope, body } });
    }

    /// The recipient on the critical path: for a sequence, the sender of a request; otherwise the next owner.
    fn first_recipient(&self, body: &Body) -> MemberId {
        let sender = match body {
            Body::Sequence { sequence, .. } => sequence.requests.iter().find(|id| id.sender != self.me),
            _ => None,
        };
        sender.map_or_else(|| self.owner(self.log.last().next()).member, |id| id.sender)
    }

    fn send_all(&mut self, body: Body) {
        let envelope = self.envelope();
        for peer in self.peer_ids() {
            self.peers.get_mut(peer).last_ack_sent = envelope.acknowledged;
        }
        if self.contacts.len() > 1 {
            let first = self.first_recipient(&body);
            self.out.push(Output::SendAll { message: Message { envelope, body }, first });
        }
    }
}

fn owner(roster: &[RosterEntry], slot: Slot) -> Option<RosterEntry> {
    let turn = slot.0.checked_rem(roster.len() as u64)?;
    roster.get(usize::try_from(turn).ok()?).copied()
}
