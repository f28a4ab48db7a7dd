//! The rules on small examples, and on random trees of histories. The protocols' simulators try them under faults.

use std::collections::BTreeSet;

use agora_proto::repair;
use prost::Message;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::*;

/// A member whose entries are given as text: `!` and a digit is a marker, a letter is a write, and `.` is a chore.
#[derive(Clone, Default)]
struct Member {
    tracker: Tracker,
    log: Lineage,
    era: Era,
}

impl Member {
    fn unrecorded(has_writes: bool) -> Member {
        let log = Lineage::unrecorded(has_writes);
        Member { tracker: Tracker::new(log.clone()), log, era: Era::default() }
    }

    fn in_era(&self, number: u64) -> Member {
        Member { era: Era { number, leader: 0 }, ..self.clone() }
    }

    fn stores(&self, entries: &str) -> Member {
        let mut member = self.clone();
        for text in entries.split_whitespace() {
            let command =
                text.strip_prefix('!').map_or(text.into(), |random| marker(random.parse().unwrap()));
            let index = member.log.head().map_or(1, |head| head.index + 1);
            let entry = Entry::new(index, self.era, 0, [&command[..]].into_iter(), |command| command != b".");
            member.log.push(&entry);
            member.tracker.append(entry);
        }
        member
    }

    fn applies(&self, entries: &str) -> Member {
        let mut member = self.stores(entries);
        member.tracker.set_applied(member.log.clone());
        member
    }

    fn position(&self) -> Position {
        self.tracker.position(0)
    }

    fn step(&self, other: &Member) -> Step {
        next_step(compare(&self.position(), &other.position()))
    }

    fn installs(&self, donor: &Member) -> Install {
        self.tracker.check_snapshot(&donor.log, donor.position().last_index())
    }

    fn meets(&self, other: &Member, peer: Peer) -> Meeting {
        let (own, theirs) = (self.position(), other.position());
        meet(&own, &theirs.summary(), theirs.examine(&own.summary()), peer)
    }
}

fn common() -> Member {
    Member::default().applies("!1 a b . .")
}

#[test]
fn the_example_of_the_manual_has_diverged() {
    let (a, b) = (common().applies("order1 order2"), common().applies("!2 order3 ."));
    let found = compare(&a.position(), &b.position());
    assert_eq!(
        (found.relation, found.logs, next_step(found)),
        (Relation::Diverged, Logs::Forked, Step::Choose)
    );
    assert_eq!([a.meets(&b, Peer::Waits), b.meets(&a, Peer::Waits)], [Meeting::Leave; 2]);
    assert_eq!(a.installs(&b), Install::Refuse);
    assert_eq!(common().installs(&b), Install::Overwrite);
    assert_eq!([common().meets(&a, Peer::Serves), b.meets(&common(), Peer::Waits)], [Meeting::Link; 2]);
}

#[test]
fn a_snapshot_that_the_log_has_overtaken_is_only_declined() {
    assert_eq!(common().applies("x").installs(&common()), Install::Refuse);
}

#[test]
fn the_copy_that_lacks_writes_leaves_even_if_it_serves() {
    let (a, b) = (common().applies("order"), common().applies("!2 . ."));
    assert_eq!([a.step(&b), b.step(&a)], [Step::GoOnFromIt, Step::GiveUp]);
    assert_eq!([a.meets(&b, Peer::Serves), b.meets(&a, Peer::Waits)], [Meeting::Refuse, Meeting::Leave]);
}

#[test]
fn of_two_branches_without_writes_the_one_without_a_group_leaves() {
    let (a, b) = (common().applies(". ."), common().applies("!2 ."));
    assert_eq!(compare(&a.position(), &b.position()).relation, Relation::Same);
    assert_eq!([a.meets(&b, Peer::Serves), b.meets(&a, Peer::Waits)], [Meeting::Leave, Meeting::Refuse]);
}

#[test]
fn entries_that_were_in_flight_at_a_rollback_are_told_apart() {
    let reverted = common().applies(&format!("{} !2 {}", "x ".repeat(DIGESTS_MAX), "y ".repeat(1000)));
    assert_eq!(common().applies("order").step(&reverted), Step::Choose);
    assert_eq!(common().applies("x").step(&reverted), Step::GiveUp);
}

#[test]
fn a_tail_may_be_truncated_by_a_later_era_but_not_spliced_in_its_own() {
    let a = common().stores("order");
    let later = common().in_era(1).applies("!2 x");
    assert_eq!((a.meets(&later, Peer::Serves), a.step(&later)), (Meeting::Link, Step::GiveUp));
    let rolled_back = common().applies("!2 .").in_era(1).applies("!3");
    assert_eq!(
        (a.meets(&rolled_back, Peer::Serves), a.step(&rolled_back)),
        (Meeting::Refuse, Step::GoOnFromIt)
    );
    assert_eq!(a.installs(&rolled_back), Install::Refuse);
}

#[test]
fn a_tail_that_would_win_against_applied_entries_is_set_aside() {
    let (a, group) = (common().in_era(2).stores("order"), common().in_era(1).applies("!2 x"));
    assert_eq!(a.step(&group), Step::SetAside);
    assert_eq!(
        [a.meets(&group, Peer::Waits), a.meets(&group, Peer::Serves)],
        [Meeting::Refuse, Meeting::Leave]
    );
    assert_eq!(group.meets(&a, Peer::Waits), Meeting::Refuse);
    assert_eq!(common().in_era(2).stores(".").meets(&group, Peer::Waits), Meeting::Refuse);
}

#[test]
fn a_member_shuns_a_peer_as_soon_as_it_makes_an_entry_that_the_peer_has_otherwise() {
    let mut b = common();
    b.tracker.hear(0, &common().stores("order .").position().summary());
    assert!(!b.tracker.is_rival(0) && !b.stores("order").tracker.is_rival(0));
    assert!(!b.in_era(1).stores("!2").tracker.is_rival(0));
    assert!(b.stores("!2").tracker.is_rival(0));
}

#[test]
fn what_is_forgotten_is_not_held() {
    let (absent, markers) = (common().applies("order"), "!2 ".repeat(BRANCHES_MAX - 1));
    let remembers = absent.applies(&markers).applies("x");
    assert_eq!(
        (absent.step(&remembers), absent.meets(&remembers, Peer::Serves)),
        (Step::GiveUp, Meeting::Link)
    );
    let forgot = remembers.applies("!3");
    assert_eq!(forgot.log.branches().count(), BRANCHES_MAX);
    assert_eq!(absent.step(&forgot), Step::SetAside);
    assert_eq!(absent.installs(&forgot), Install::Leave);
    assert_eq!(
        [absent.meets(&forgot, Peer::Serves), forgot.meets(&absent, Peer::Waits)],
        [Meeting::Leave, Meeting::Refuse]
    );
}

#[test]
fn a_position_that_may_lag_can_show_a_loss_but_permits_no_deletion() {
    let group = common().applies("!2 x").position();
    let noted = |member: Member| Position { is_complete: false, ..member.position() };
    assert_eq!(next_step(compare(&noted(common()), &group)), Step::SetAside);
    assert_eq!(next_step(compare(&noted(common().applies("order")), &group)), Step::GoOnFromIt);
    assert_eq!(next_step(compare(&Position::unknown(), &group)), Step::SetAside);
}

#[test]
fn copies_from_before_the_first_marker_link_but_are_not_overwritten() {
    let old = Member::unrecorded(true).applies("a b");
    let upgraded = old.applies("c !1 d");
    for other in [&old.applies("c"), &upgraded] {
        assert_eq!([old.meets(other, Peer::Serves), other.meets(&old, Peer::Waits)], [Meeting::Link; 2]);
        assert_eq!((old.step(other), old.installs(other)), (Step::SetAside, Install::Leave));
    }
    for safe in [Member::unrecorded(false), old.stores("c !1")] {
        assert_eq!(safe.installs(&upgraded), Install::Overwrite);
    }
    assert_eq!(old.applies("x y z").step(&upgraded), Step::Choose);
    assert_eq!(old.stores("x y z").step(&upgraded), Step::SetAside, "a deposed leader's tail is no fork");
}

#[test]
fn a_member_that_reaches_its_first_marker_during_a_handshake_stays() {
    let at_hello = Member::unrecorded(true).applies("a");
    let at_reply = at_hello.applies("!1");
    let peer = at_reply.applies("b").position();
    let finding = peer.examine(&at_hello.position().summary());
    assert_eq!(meet(&at_reply.position(), &peer.summary(), finding, Peer::Serves), Meeting::Link);
}

#[test]
fn a_recovery_outranks_the_copy_that_it_passed_over_but_does_not_delete_it() {
    let former = common().applies("order").position();
    let recovered = |entries| Position { generation: 1, ..common().applies(entries).position() };
    assert_eq!(next_step(compare(&former, &recovered("!2"))), Step::Fenced);
    let meeting = |own: &Position, theirs: &Position| meet(own, theirs, theirs.examine(own), Peer::Serves);
    assert_eq!(
        [meeting(&former, &recovered("!2")), meeting(&recovered("!2"), &former)],
        [Meeting::Leave, Meeting::Refuse]
    );
    let chosen =
        |entries| latest(&[recovered(entries), former.clone()], |it| it, |_| false).unwrap().generation;
    assert_eq!([chosen("!2"), chosen("!2 x")], [0, 1]);
}

/// Copies that each run on from an earlier one, with the writes that they really have.
fn tree(random: &mut StdRng) -> Vec<(Member, BTreeSet<u32>)> {
    let (mut all, mut serial) = (vec![(common(), BTreeSet::new())], 1);
    for _ in 0..12 {
        let (mut member, mut writes) = all[random.random_range(0..all.len())].clone();
        for step in 0..random.random_range(2..5) {
            serial += 1;
            member = match (step, random.random_bool(0.4)) {
                (0, _) => member.applies(&format!("!{serial}")),
                (_, false) => member.applies(&". ".repeat(random.random_range(1..2 * DIGESTS_MAX))),
                (_, true) => {
                    writes.insert(serial);
                    member.applies(&format!("w{serial}"))
                }
            };
            all.push((member.clone(), writes.clone()));
        }
    }
    all
}

#[test]
fn the_comparison_tells_exactly_which_copy_has_the_writes_of_which() {
    for seed in 0..50 {
        let all = tree(&mut StdRng::seed_from_u64(seed));
        for ((a, own), (b, theirs)) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
            let truth = match (own.is_subset(theirs), theirs.is_subset(own)) {
                (true, true) => Relation::Same,
                (true, false) => Relation::Behind,
                (false, true) => Relation::Ahead,
                (false, false) => Relation::Diverged,
            };
            assert_eq!(compare(&a.position(), &b.position()).relation, truth, "seed {seed}");
        }
        for three in Vec::from_iter(all.iter().map(|(it, writes)| (it.position(), writes))).windows(3) {
            let (_, chosen) = latest(three, |(position, _)| position, |_| false).unwrap();
            assert!(
                three.iter().all(|(_, writes)| writes == chosen || !writes.is_superset(chosen)),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_position_survives_the_wire_and_no_changed_bytes_cause_a_panic() {
    let random = &mut StdRng::seed_from_u64(1);
    let all = tree(random);
    for (member, _) in &all {
        for position in [member.position(), member.stores("x !9 y").position().summary()] {
            let bytes = repair::Position::from(&position).encode_to_vec();
            assert_eq!(Position::from(&repair::Position::decode(&*bytes).unwrap()), position);
            for _ in 0..100 {
                let mut bad = bytes.clone();
                bad[random.random_range(0..bytes.len())] = random.random();
                let Ok(bad) = repair::Position::decode(&*bad).map(|it| Position::from(&it)) else { continue };
                next_step(compare(&bad.summary(), &position));
                meet(&position, &bad, Finding::default(), Peer::Serves);
            }
        }
    }
}

/// Stored lineages are continued by later builds.
#[test]
fn ids_and_digests_never_change() {
    let head = Member::default().in_era(3).applies("!1 a .").log.head().unwrap();
    assert_eq!((head.branch, head.digest), (1_214_137_924_426_556_497, 4_125_172_485));
}
