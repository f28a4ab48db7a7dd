use std::collections::BTreeSet;

use agora_proto::{SessionPool, key_hash};
use proptest::prelude::*;

use super::*;
use crate::{DEDUP_BYTES_MAX, encode};

const HOUR: u64 = 3_600_000;
const START: u64 = 500_000 * HOUR;
const BUDGET: u64 = 1 << 20;

struct Subject {
    system: System,
    answers: DedupTable,
    now: u64,
}

fn report(member: u64) -> Report {
    Report { member, max_version: 3, dedup_budget_bytes: BUDGET, members: vec![0, 1, 2], ..Report::default() }
}

fn chosen(owner: u64, key: u64) -> Call {
    let key = key_hash(&[&owner.to_be_bytes(), &key.to_be_bytes()]);
    Call { key, fingerprint: key, header: Header { owner, sequence: None } }
}

fn numbered(session: u64, number: u64, issued_ms: u64) -> Call {
    let sequence = Sequence { session_high: 0, session_low: session, number, issued_s: issued_ms / 1000 };
    Call { header: Header { owner: 1, sequence: Some(sequence) }, ..chosen(!session, number) }
}

/// A call of session 1.
fn by(owner: u64, number: u64) -> Call {
    Call { header: Header { owner, ..numbered(1, number, START).header }, ..chosen(owner, number) }
}

fn answered() -> Lookup {
    Lookup::Answered("done".into())
}

impl Subject {
    fn at_version_2() -> Self {
        Subject {
            system: System::default(),
            answers: DedupTable::new(TableId(1), DEDUP_BYTES_MAX),
            now: START,
        }
    }

    fn new() -> Self {
        let mut subject = Subject::at_version_2();
        subject.all_report(0);
        subject
    }

    fn report(&mut self, report: Report) -> &ClusterState {
        assert!(self.system.apply(Timestamp(self.now), &report_command(report), || 0));
        self.system.cluster()
    }

    fn all_report(&mut self, clock_offset_ms: i64) {
        for member in 0..3 {
            self.report(Report { clock_offset_ms, ..report(member) });
        }
    }

    fn upgraded(mut self) -> Self {
        for member in 0..3 {
            self.report(Report { max_version: cluster::USER_SESSIONS, ..report(member) });
        }
        self
    }

    fn call(&mut self, call: Call) -> Lookup {
        let found = self.system.look_up(&mut self.answers, Timestamp(self.now), &call);
        if found == Lookup::New {
            self.system.record(&mut self.answers, Timestamp(self.now), &call, b"done");
        }
        found
    }

    /// Lets time pass, sweeps, and reloads the tables from their records.
    fn wait(&mut self, hours: u64) {
        for _ in 0..hours * HOUR / IDLE_SWEEP_MS {
            self.now += IDLE_SWEEP_MS;
            assert!(self.system.is_sweep_due(Timestamp(self.now)));
            self.system.apply(Timestamp(self.now), b"", || 0);
        }
        self.system.sweep(Timestamp(self.now), usize::MAX);
        self.answers.forget_older(Timestamp(self.now), 24 * HOUR, usize::MAX);
        let stored = std::mem::take(&mut self.system);
        stored.records().for_each(|record| self.system.load(&record).unwrap());
        self.system.index();
    }

    fn held(&self) -> (u64, u64) {
        let summary = self.system.summary(&self.answers);
        (summary.client_sessions, summary.dedup_bytes)
    }
}

#[test]
fn the_version_rises_once_all_current_members_accept_it_and_never_falls() {
    let mut subject = Subject::at_version_2();
    assert_eq!(subject.report(report(0)).version, 2);
    assert_eq!(
        subject.report(Report { members: vec![0, 1, 2, 3], members_since: 9, ..report(1) }).version,
        2
    );
    assert_eq!(subject.report(report(2)).version, 2, "a stale membership does not drop the learner");
    assert_eq!(subject.report(Report { max_version: 2, ..report(3) }).version, 2);
    assert_eq!(subject.report(Report { max_version: 4, ..report(3) }).version, 3);
    assert_eq!(subject.report(Report { max_version: 2, ..report(0) }).version, 3);
}

#[test]
fn a_build_neither_applies_nor_loads_a_later_version() {
    let later = CLUSTER_VERSION + 1;
    let raise =
        || Subject::new().report(Report { max_version: later, members: vec![0], ..report(0) }).version;
    assert!(std::panic::catch_unwind(raise).is_err());
    let value = encode(&ClusterState { version: later, ..ClusterState::default() });
    let refused = System::default().load(&Record { key: vec![CLUSTER.0].into(), value });
    assert!(refused.unwrap_err().why.contains("upgrade it"));
}

#[test]
fn only_a_majority_moves_the_date() {
    let mut subject = Subject::at_version_2();
    assert_eq!(subject.report(Report { clock_offset_ms: -9000, ..report(0) }).clock_offset_ms, 0);
    subject.report(Report { clock_offset_ms: -7000, ..report(1) });
    assert_eq!(subject.system.date_ms(Timestamp(START)), START - 7000);
}

#[test]
fn a_long_gap_in_the_log_moves_the_date_and_counts_for_fifteen_minutes() {
    let (mut subject, later) = (Subject::new(), Timestamp(START + 48 * HOUR));
    subject.system.apply(later, b"", || 0);
    subject.wait(0);
    let now = subject.system.uptime(later);
    assert_eq!((now.0, subject.system.date_ms(now)), (START + HOUR / 4, later.0));
    assert!(!subject.system.is_sweep_due(now));
}

#[test]
fn a_call_applied_by_version_2_is_recognized_by_version_3() {
    let mut subject = Subject::at_version_2();
    assert_eq!(subject.call(numbered(1, 1, START)), Lookup::New);
    assert_eq!(subject.system.records().count(), 0);
    subject.all_report(0);
    assert_eq!(subject.call(numbered(1, 1, START)), answered());
}

#[test]
fn a_session_keeps_only_its_latest_call_and_that_until_the_lease_ends() {
    let mut subject = Subject::new();
    assert!((1..=50_000).all(|number| subject.call(numbered(1, number, START)) == Lookup::New));
    assert_eq!(subject.held(), (1, 0));
    assert_eq!(subject.call(numbered(1, 49_999, START)), Lookup::Expired);
    let last = numbered(1, 50_000, START);
    assert_eq!(subject.call(Call { fingerprint: [0; 32], ..last }), Lookup::Reused);
    subject.wait(24);
    assert_eq!(subject.call(last), answered());
    subject.wait(1);
    assert_eq!((subject.call(last), subject.held()), (Lookup::Expired, (0, 0)));
    assert_eq!(subject.call(numbered(1, 50_001, subject.now)), Lookup::New);
}

#[test]
fn from_version_5_a_call_acknowledges_only_those_of_its_user() {
    for (mut subject, retried) in [(Subject::new(), Lookup::Expired), (Subject::new().upgraded(), answered())]
    {
        assert_eq!([by(1, 1), by(2, 2)].map(|call| subject.call(call)), [Lookup::New, Lookup::New]);
        subject.wait(1);
        assert_eq!(subject.call(by(1, 1)), retried);
        assert_eq!(subject.call(by(!1, 3)), Lookup::New);
        assert_eq!(subject.call(by(1, 1)), Lookup::Expired);
        subject.wait(25);
        assert_eq!((subject.call(by(2, 2)), subject.held()), (Lookup::Expired, (0, 0)));
    }
}

#[test]
fn calls_from_before_version_5_are_not_applied_again() {
    let mut subject = Subject::new();
    assert_eq!([by(1, 1), by(1, 2)].map(|call| subject.call(call)), [Lookup::New, Lookup::New]);
    let mut subject = subject.upgraded();
    assert_eq!(
        [by(2, 9), by(1, 1), by(1, 2), by(1, 3), by(1, 2)].map(|call| subject.call(call)),
        [Lookup::New, Lookup::Expired, answered(), Lookup::New, Lookup::Expired]
    );
}

#[test]
fn a_retry_with_another_owner_finds_its_record() {
    let mut subject = Subject::new().upgraded();
    let retry = Call { header: by(0, 1).header, ..by(1, 1) };
    assert_eq!([by(1, 1), retry].map(|call| subject.call(call)), [Lookup::New, answered()]);
    subject.wait(1);
    assert_eq!(subject.call(retry), answered());
}

#[test]
fn a_shared_session_has_one_row_for_all_users() {
    let (mut subject, first) = (Subject::new().upgraded(), SessionPool::shared().begin().sequence());
    for owner in 1..100 {
        let sequence = Some(Sequence { number: owner, issued_s: START / 1000, ..first });
        assert_eq!(
            subject.call(Call { header: Header { owner, sequence }, ..chosen(owner, 0) }),
            Lookup::New
        );
    }
    assert_eq!(subject.held(), (1, 0));
}

#[test]
fn clocks_that_were_ahead_do_not_lock_later_sessions_out() {
    let mut subject = Subject::new();
    assert_eq!(subject.call(numbered(1, 1, START + 13 * HOUR)), Lookup::Expired);
    assert_eq!(subject.call(numbered(2, 1, START)), Lookup::New);
    subject.all_report(-30 * HOUR as i64);
    subject.wait(25);
    assert_eq!(subject.call(numbered(2, 1, START)), Lookup::Expired);
    assert_eq!(subject.call(numbered(3, 1, START - 5 * HOUR)), Lookup::New);
}

#[test]
fn under_pressure_heavy_owners_are_refused_and_light_ones_are_not() {
    let mut subject = Subject::new();
    for heavy in 1..=50 {
        assert!((0..BUDGET).any(|key| subject.call(chosen(heavy, key)) == Lookup::Full));
    }
    subject.wait(23);
    assert!((BUDGET * 3 / 4..BUDGET).contains(&subject.held().1));
    assert!((0..20).all(|key| subject.call(chosen(99, key)) == Lookup::New));
    assert_eq!(subject.call(chosen(1, BUDGET)), Lookup::Full);
    assert_eq!(subject.call(chosen(1, 0)), answered(), "nothing is evicted early");
    assert_eq!(subject.call(numbered(1, 1, subject.now)), Lookup::New, "sessions have their own budget");
    subject.wait(26);
    assert_eq!(subject.held(), (0, 0));
    assert_eq!(subject.call(chosen(1, BUDGET)), Lookup::New);
}

#[test]
fn the_id_floor_rises_whatever_the_clock_says() {
    let mut system = System::default();
    for (floor, expected) in [(5, ID_GAP + 7), (5, 2 * ID_GAP + 7), (9 * ID_GAP, 9 * ID_GAP)] {
        system.apply(Timestamp(1), &raise_id_floor(floor), || 7);
        assert_eq!(system.cluster().id_floor, expected);
    }
}

proptest! {
    #[test]
    fn no_call_is_applied_twice_whatever_the_order_and_the_clocks(
        issued in prop::collection::vec(0..150_u64, 12),
        steps in prop::collection::vec((0..12_u64, 0..15_u64, -40..40_i64), 1..80),
        upgrade_at in 0..60_usize,
    ) {
        let (mut subject, mut applied) = (Subject::new(), BTreeSet::new());
        for (step, (call, hours, offset)) in steps.into_iter().enumerate() {
            if step == upgrade_at {
                subject = subject.upgraded();
            }
            subject.all_report(offset * HOUR as i64);
            subject.wait(hours);
            let mut attempt = numbered(call % 3, call / 3, START + issued[call as usize] * HOUR);
            attempt.header.owner = call % 2;
            let found = subject.call(attempt);
            prop_assert!(found != Lookup::New || applied.insert(call));
        }
    }
}
