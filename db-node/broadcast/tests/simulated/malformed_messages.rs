//! Messages with unknown member ids or oversized sequences are dropped.

use std::sync::Arc;
use std::time::Duration;

use agora_broadcast::{
    Body, Bounds, Config, DiskId, Durable, Envelope, Epoch, History, Incarnation, Input, Member, MemberId,
    MemberList, Message, Now, Reason, RequestId, RosterEntry, Sequence, Slot,
};

const UNKNOWN: MemberId = MemberId(9);
const PEER: MemberId = MemberId(1);
const NOW: Now = Now { monotonic: Duration::from_secs(1), wall_ms: 1 };

fn disks() -> Vec<DiskId> {
    (1..=3).map(DiskId).collect()
}

/// A member of a group of three.
fn member(bounds: Bounds) -> Member {
    let me = MemberId(0);
    Member::new(Config { bounds, ..Config::new(me, 3) }, Durable::founded(me, &disks()), NOW)
}

/// Delivers a message from `PEER`.
fn receive(member: &mut Member, body: Body) {
    let epoch = member.status().epoch;
    let envelope = Envelope {
        group: disks()[0],
        disk: disks()[1],
        incarnation: Incarnation(1),
        epoch,
        promised: epoch,
        acknowledged: Slot(0),
        sent: 0,
    };
    let input = Input::Receive { from: PEER, message: Message { envelope, body } };
    member.step(NOW, input, &mut Vec::new());
}

/// The assignment of a slot that lists the first requests of a sender.
fn sequence(slot: u64, sender: MemberId, count: u64) -> Body {
    let request = |local_seq| RequestId { sender, incarnation: Incarnation(1), local_seq };
    let requests = (1..=count).map(request).collect();
    let sequence = Sequence { epoch: Epoch::BOOTSTRAP, slot: Slot(slot), requests, time_ms: 1, change: None };
    Body::Sequence { sequence: Arc::new(sequence), requests: Vec::new() }
}

#[test]
fn a_message_with_an_unknown_member_is_dropped() {
    let mut member = member(Bounds::default());
    let reasons = [
        Reason::IncarnationGone { member: UNKNOWN, incarnation: Incarnation(1) },
        Reason::DiskLost { member: UNKNOWN },
        Reason::Silent { member: UNKNOWN },
        Reason::HoldsUpSlot { member: UNKNOWN, slot: Slot(1) },
        Reason::Slow { member: UNKNOWN },
        Reason::Unhealthy { member: UNKNOWN },
    ];
    let questions =
        (1..).zip(reasons).map(|(question, reason)| Body::AskChange { question, reason, last: Slot(0) });
    let promised = Epoch { counter: Epoch::BOOTSTRAP.counter + 1, coordinator: UNKNOWN };
    let prepare = Body::Prepare { epoch: promised };
    let start = |epoch, last| Body::StartEpoch {
        epoch,
        roster: vec![RosterEntry { member: PEER, incarnation: Incarnation(1) }],
        history: History::empty(last, Slot(0)),
        members: Arc::new(MemberList::founded(disks()[0], &disks())),
        why: None,
    };
    let unknown_coordinator = start(promised, Epoch::BOOTSTRAP);
    let log_of_later_epoch = start(Epoch { coordinator: PEER, ..promised }, promised);
    let others = [sequence(1, UNKNOWN, 1), prepare, unknown_coordinator, log_of_later_epoch];
    let messages: Vec<Body> = questions.chain(others).collect();
    let count = messages.len() as u64;
    messages.into_iter().for_each(|body| receive(&mut member, body));
    assert_eq!(member.status().counters.malformed, count);
}

#[test]
fn buffered_sequences_are_bounded_singly_and_in_total() {
    let max_uncommitted_bytes = 20 * size_of::<RequestId>();
    let mut member = member(Bounds { max_slot_requests: 10, max_uncommitted_bytes, ..Bounds::default() });
    receive(&mut member, sequence(2, PEER, 11));
    assert_eq!((member.status().counters.malformed, member.status().counters.over_bound), (1, 0));
    // The first slot is missing.
    (2..6).for_each(|slot| receive(&mut member, sequence(slot, PEER, 10)));
    assert_eq!((member.status().counters.malformed, member.status().counters.over_bound), (1, 2));
}
