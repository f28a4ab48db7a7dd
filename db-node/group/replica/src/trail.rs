//! Keeps a replica's [`Position`], by which `agora_identity::copies` compares it with other copies.

use std::sync::Arc;
use std::time::Instant;

use agora_identity::copies;
use agora_machine::Timestamp;
use agora_proto::repair::{EntryId, Gap, Position};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::lists::MEMBERS_MAX;
use crate::machine::AnyMachine;

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Trail(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    position: Position,
    /// The log time of the state. It is behind the position while the log is replayed.
    applied: u64,
    /// Enters the position together with the times of its commands.
    applying: Option<EntryId>,
    /// When the replica was loaded.
    started: Option<Instant>,
    /// The gap in which that seems to lie so far, unless it was known before.
    start_gap: Option<Gap>,
    /// Gaps that peers have told of, and that the log has yet to reach.
    ahead: Vec<Gap>,
}

impl Inner {
    /// Takes over the peers' gaps as the log passes them, so that no position covers a gap without knowing it.
    fn adopt(&mut self) {
        let time = self.position.time;
        for gap in self.ahead.extract_if(.., |gap| gap.after < time) {
            // A command inside it shows that this log has gone another way.
            if gap.before <= time {
                self.start_gap.take_if(|own| *own == gap);
                copies::note_gap(&mut self.position, gap.after, gap.before);
            }
        }
    }
}

impl Trail {
    pub(crate) fn new(stored: Option<Position>) -> Trail {
        let (position, started) = (stored.unwrap_or_default(), Some(Instant::now()));
        Trail(Arc::new(Mutex::new(Inner { position, started, ..Inner::default() })))
    }

    pub fn position(&self) -> Position {
        self.0.lock().position.clone()
    }

    /// Notes a state that was loaded or installed. Whatever it has beyond the position may be a write.
    pub(crate) fn jump(&self, machine: &dyn AnyMachine) {
        let (inner, time) = (&mut *self.0.lock(), machine.system().map(|it| it.time.0));
        let Inner { position, applied, .. } = inner;
        *applied = time.unwrap_or(0);
        if *applied > position.time {
            (position.time, position.written) = (*applied, *applied);
        }
        name(position, machine);
        inner.adopt();
    }

    /// Notes a batch that was applied. The log can fork only while a member is down, so each start adds one gap: the last that
    /// is longer than the replica has run, and so began before it did. That compares no clocks.
    pub(crate) fn follow(&self, machine: &dyn AnyMachine, batch: &[(Timestamp, Bytes)], is_starting: bool) {
        let inner = &mut *self.0.lock();
        let age_ms = inner.started.filter(|_| is_starting).map(|at| at.elapsed().as_millis() as u64);
        for (Timestamp(time), command) in batch {
            let Inner { position, applied, start_gap, .. } = inner;
            let after = std::mem::replace(applied, *time.max(applied));
            position.time = position.time.max(*applied);
            // A log that has lost its end passes over the write that was noted.
            if after < position.written && position.written < *applied {
                position.written = after;
            }
            if age_ms.is_some_and(|age_ms| *applied - after > age_ms) {
                position.gaps.retain(|gap| Some(*gap) != *start_gap);
                let gap = Gap { after, before: *applied };
                let is_apart = |known: &Gap| known.before <= gap.after || gap.before <= known.after;
                *start_gap = position.gaps.iter().all(is_apart).then_some(gap);
                copies::note_gap(position, after, *applied);
            }
            if is_write(command) {
                position.written = position.written.max(*applied);
            }
            inner.adopt();
        }
        let entries = inner.position.committed.into_iter().chain(inner.applying.take());
        inner.position.committed = entries.max_by_key(|entry| entry.index);
        name(&mut inner.position, machine);
    }

    /// Notes an entry that is about to be applied. A member that forgot this commit in a crash would let a quorum with an
    /// old copy overwrite the entry, and so the last copy of its writes.
    pub fn commit(&self, entry: EntryId) {
        self.0.lock().applying = Some(entry);
    }

    /// Notes whose directory this is, once the node is a ready member.
    pub(crate) fn claim(&self, group: u64, member: u64) {
        let position = &mut self.0.lock().position;
        (position.group, position.member) = (group, Some(member));
    }

    /// Returns false, and learns nothing, if the two have forked.
    pub(crate) fn meet(&self, peer: &Position) -> bool {
        let inner = &mut *self.0.lock();
        let have_forked = copies::have_forked(&inner.position, peer);
        if !have_forked {
            inner.ahead.retain(|gap| !peer.gaps.contains(gap));
            inner.ahead.splice(..0, peer.gaps.iter().copied());
            inner.ahead.truncate(MEMBERS_MAX * copies::GAPS_MAX);
            inner.adopt();
        }
        !have_forked
    }
}

fn name(position: &mut Position, machine: &dyn AnyMachine) {
    position.shop =
        machine.shop().and_then(|shop| shop.record.as_ref()).map_or(position.shop, |record| record.id);
    if let Some(system) = machine.system() {
        position.generation = position.generation.max(system.cluster.id_floor);
        position.clock_offset_ms = system.cluster.clock_offset_ms;
    }
}

/// A group also commits entries by itself: control entries, which start with 0, and sweeps, which are an empty message.
fn is_write(command: &[u8]) -> bool {
    !matches!(command, [] | [0, ..] | [_, 0] | [0x80..=0xff, _, 0])
}

#[test]
fn what_an_idle_group_commits_is_no_write() {
    use agora_proto::v1::{customer, product};
    use prost::Message;
    let own = [
        customer::Command::from(customer::command::Body::Sweep(Default::default())).encode_to_vec(),
        product::Command::from(product::command::Body::Sweep(Default::default())).encode_to_vec(),
        agora_machine::raise_id_floor(1).into(),
    ];
    let void =
        agora_proto::ledger::Command { body: Some(agora_proto::ledger::command::Body::Void("1".into())) };
    assert!(!own.iter().any(|command| is_write(command)) && is_write(&void.encode_to_vec()));
}

#[test]
fn a_start_adds_one_gap_however_many_pauses_it_catches_up_on() {
    let known = Gap { after: 10_000, before: 20_000 };
    let trail = Trail::new(Some(Position { gaps: vec![known], ..Position::default() }));
    let times = (1..1000).map(|step| step * 10_000).chain([20_000_000, 20_000_000]);
    let batch = Vec::from_iter(times.map(|time| (Timestamp(time), Bytes::new())));
    trail.follow(&agora_product::ProductDb::default(), &batch, true);
    trail.follow(&agora_product::ProductDb::default(), &[(Timestamp(90_000_000), Bytes::new())], false);
    assert_eq!(trail.position().gaps, [known, Gap { after: 9_990_000, before: 20_000_000 }]);
}

#[test]
fn a_member_that_catches_up_takes_over_the_gaps_of_its_own_branch_as_it_passes_them() {
    let (own, other) = (Gap { after: 1000, before: 9000 }, Gap { after: 9100, before: 9900 });
    let trail = Trail::new(None);
    for gap in [own, other] {
        assert!(trail.meet(&Position { time: gap.before, gaps: vec![gap], ..Position::default() }));
    }
    let batch = [1000, 9000, 9500, 900_000].map(|time| (Timestamp(time), Bytes::new()));
    trail.follow(&agora_product::ProductDb::default(), &batch, true);
    assert_eq!(trail.position().gaps, [own, Gap { after: 9500, before: 900_000 }]);
}

#[test]
fn a_position_claims_no_write_that_the_log_has_lost() {
    for (times, written) in [([1000, 2000, 900_000], 2000), ([500, 1000, 900_000], 1000)] {
        let trail = Trail::new(Some(Position { time: 2000, written: 2000, ..Position::default() }));
        let batch = times.map(|time| (Timestamp(time), Bytes::new()));
        trail.follow(&agora_product::ProductDb::default(), &batch, true);
        let position = trail.position();
        assert_eq!(position.written, written);
        assert!(copies::contains(&position, &position));
    }
}

#[test]
fn a_gap_that_replaces_one_of_a_lost_end_outlasts_later_pauses() {
    let lost = Gap { after: 1000, before: 9000 };
    let trail = Trail::new(Some(Position { time: 9000, gaps: vec![lost], ..Position::default() }));
    let batch = [1000, 900_000, 2_000_000].map(|time| (Timestamp(time), Bytes::new()));
    trail.follow(&agora_product::ProductDb::default(), &batch, true);
    assert_eq!(trail.position().gaps[0], Gap { after: 1000, before: 900_000 });
    assert!(!copies::have_forked(&trail.position(), &trail.position()));
}
