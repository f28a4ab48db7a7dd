//! The account security of cluster version 4, and its absence in version 3.

use super::*;
use crate::limits::SESSIONS_PER_USER_MAX;

impl Subject {
    pub(super) fn restart(&mut self) {
        self.db = CustomerDb::load(self.db.records()).unwrap();
    }

    /// `None` if throttled.
    fn challenge(&self, username: &str, source: u64) -> Option<Challenge> {
        let query = GetChallenge { role: Role::Buyer.into(), username: username.into(), user_id: 0, source };
        let Body::Challenge(challenge) = self.ask(Question::GetChallenge(query)).unwrap() else {
            return None;
        };
        Some(challenge)
    }
}

fn proof(attempt: Attempt) -> Option<Proof> {
    Some(Proof { attempt: Some(attempt), password_hash: PASSWORD_HASH.into() })
}

fn log_in(n: u8, attempt: Attempt) -> Change {
    let session = OpenSession { role: Role::Buyer.into(), user_id: 1, token_hash: token(n) };
    Change::LogIn(LogIn { session: Some(session), proof: proof(attempt), nonce: vec![n; 16].into() })
}

#[test]
fn before_version_4_a_new_command_leaves_the_state_of_an_unknown_one() {
    let mut subject = Subject::with_buyer().at_version(3);
    subject.now += 5;
    let mut old_build = subject.db.clone();
    old_build.apply(Timestamp(subject.now), &[]);
    assert_eq!(subject.run_as(key(1, 1), log_in(2, Attempt::default())), Err(Refusal::upgrade_pending()));
    assert!(subject.db.records().eq(old_build.records()));
}

#[test]
fn old_look_alikes_keep_their_logins_and_new_ones_are_refused() {
    let mut subject = Subject::new().at_version(3);
    for name in ["Zoe", "ZOE"] {
        subject.run(account(Role::Buyer, name)).unwrap();
    }
    let mut subject = subject.at_version(4);
    for _ in 0..2 {
        let ids = ["Zoe", "ZOE", "zoe"]
            .map(|name| subject.challenge(name, 0).unwrap().credentials.unwrap().user_id);
        assert_eq!(ids, [1, 2, 1]);
        assert_eq!(subject.refused(account(Role::Buyer, "ｚoe")), Code::UsernameTaken);
        subject.restart();
    }
}

#[test]
fn guessing_is_throttled_without_locking_the_owner_out() {
    let mut subject = Subject::with_buyer().at_version(4);
    let attempt = subject.challenge("ada", 0).unwrap().attempt.unwrap();
    subject.run(log_in(2, attempt)).unwrap();
    let answered = |subject: &mut Subject, source| {
        (0..120).filter(|_| subject.run(Change::FailLogin(Attempt { source, ..attempt })).is_err()).count()
    };
    assert_eq!(answered(&mut subject, 1), 10);
    let right_guess = subject.run(log_in(3, Attempt { source: 1, ..attempt }));
    assert_eq!(right_guess, Ok(Body::Throttled(Throttled { retry_after_ms: 5_000 })));
    assert_eq!([2, 3, 4].map(|source| answered(&mut subject, source)), [10, 10, 0]);
    subject.restart();
    assert!(subject.challenge("ADA", 5).is_none());
    assert!(subject.challenge("ada", 0).is_some(), "the owner's source is familiar");
    let in_session =
        GetChallenge { role: Role::Buyer.into(), username: String::new(), user_id: 1, source: 1 };
    assert!(matches!(subject.ask(Question::GetChallenge(in_session)), Ok(Body::Challenge(_))));
    subject.now += 5_000;
    assert_eq!(answered(&mut subject, 1), 1);
    subject.now += 60_000;
    subject.run(Change::Sweep(Sweep {})).unwrap();
    assert!(subject.db.security.throttle.rows.is_empty());
}

#[test]
fn a_login_that_checked_the_old_password_loses_to_the_change() {
    let (mut subject, attempt) = (Subject::with_buyer().at_version(4), Attempt::default());
    let change =
        ChangePassword { token_hash: token(1), proof: proof(attempt), new_password_hash: "$new".into() };
    subject.run(Change::ChangePassword(change)).unwrap();
    assert_eq!(subject.refused(log_in(2, attempt)), Code::BadCredentials);
}

#[test]
fn a_login_key_reused_after_a_day_revives_no_token() {
    let (mut subject, attempt) = (Subject::with_buyer().at_version(4), Attempt::default());
    let first = subject.run_as(key(1, 1), log_in(2, attempt));
    assert_eq!(subject.run_as(key(1, 1), log_in(3, attempt)), first);
    for _ in 0..150 {
        subject.now += 600_000;
        subject.run(Change::Sweep(Sweep {})).unwrap();
    }
    subject.run_as(key(1, 1), log_in(4, attempt)).unwrap();
    assert_eq!([2, 3, 4].map(|n| subject.is_open(n)), [false, false, true]);
}

#[test]
fn the_session_cap_evicts_the_oldest_from_version_4() {
    let mut subject = Subject::with_buyer().at_version(3);
    subject.now += 1;
    for n in 1..SESSIONS_PER_USER_MAX as u64 {
        subject.run(login(Role::Buyer, 1, n.to_be_bytes().repeat(4).into())).unwrap();
    }
    assert_eq!(subject.login(1, 2).unwrap_err().code(), Code::RateLimited);
    let mut subject = subject.at_version(4);
    subject.login(1, 2).unwrap();
    assert_eq!((subject.is_open(1), subject.db.sessions.rows.len()), (false, SESSIONS_PER_USER_MAX));
}

#[test]
fn a_closed_seller_is_listed_until_the_items_are_withdrawn() {
    let mut subject = Subject::new().at_version(4);
    subject.run(account(Role::Seller, "bert")).unwrap();
    subject.run(login(Role::Seller, 1, token(1))).unwrap();
    subject
        .run(Change::CloseAccount(CloseAccount { token_hash: token(1), proof: proof(Attempt::default()) }))
        .unwrap();
    subject.restart();
    assert_eq!(subject.refused(login(Role::Seller, 1, token(2))), Code::BadCredentials);
    subject.now += 20_000;
    let (list, due) = (Question::ListWithdrawals(ListWithdrawals {}), Withdrawals { seller_ids: vec![1] });
    assert_eq!(subject.ask(list.clone()), Ok(Body::Withdrawals(due.clone())));
    subject.run(Change::FinishWithdrawals(due)).unwrap();
    assert_eq!(subject.ask(list), Ok(Body::Withdrawals(Withdrawals::default())));
}

#[test]
fn sales_from_before_the_upgrade_are_paged_line_by_line() {
    let mut subject = Subject::with_buyer();
    for purchase in 1..=2 {
        let lines = [(1, u32::from(purchase)), (2, 5)];
        for (number, quantity) in lines {
            subject.add(1, number, quantity).unwrap();
        }
        subject.run(begin(1, purchase)).unwrap();
        subject.run(complete(purchase, &lines)).unwrap();
    }
    subject.restart();
    let mut after = None;
    for quantity in [5, 2, 5, 1] {
        let page = subject.ask(Question::ListSales(ListSales { seller_id: 9, limit: 1, after }));
        let Ok(Body::SalePage(page)) = page else { panic!("{page:?}") };
        assert_eq!(page.sales[0].line.as_ref().unwrap().quantity, quantity);
        after = page.next;
    }
    assert_eq!(after, None);
}
