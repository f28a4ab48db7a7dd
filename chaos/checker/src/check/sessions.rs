//! Checks that every account can log in, and that a session is valid on every frontend for five minutes after
//! its last use, but not much longer and never after a logout.

use std::collections::BTreeMap;

use super::Check;
use super::linear::{Model, Operation};
use super::registers::{Parts, check_parts, operation};
use crate::history::{Action, Answer, Event, Outcome, feed};

/// A session lives at least this long after its last use.
const IDLE_NS: u64 = 300_000_000_000;
/// And at most this much longer.
const GRACE_NS: u64 = 30_000_000_000;
/// A session accepted after this much idle time counts as a test of the lower bound.
const NEAR_EXPIRY_NS: u64 = 285_000_000_000;
/// A run of this length must have tested both bounds.
const LONG_RUN_NS: u64 = 480_000_000_000;

/// Refusals that prove the session valid. Others, such as `rate_limited` and `unavailable`, may precede
/// authentication.
const AUTHENTICATED_REFUSALS: [&str; 14] = [
    "not_owner",
    "item_not_found",
    "seller_not_found",
    "purchase_not_found",
    "insufficient_stock",
    "not_in_cart",
    "cart_empty",
    "cart_full",
    "saved_cart_conflict",
    "purchase_conflict",
    "purchase_failed",
    "payment_declined",
    "price_changed",
    "status_conflict",
];

struct Session;

/// How often a long-idle session was accepted or had expired.
#[derive(Clone, Copy, Debug, Default)]
struct Idle {
    served: u64,
    ended: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    Unopened,
    Open,
    Ended,
}

#[derive(Clone, Copy, Debug)]
enum Op {
    Opened,
    Served,
    Refused,
    Ended,
}

impl Model for Session {
    type State = State;
    type Op = Op;

    fn initial(&self) -> State {
        State::Unopened
    }

    fn step(&self, state: &State, op: &Op) -> Option<State> {
        match (op, state) {
            (Op::Opened, _) | (Op::Served, State::Open) => Some(State::Open),
            (Op::Ended, _) | (Op::Refused, State::Ended) => Some(State::Ended),
            _ => None,
        }
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op, Op::Served | Op::Refused)
    }

    fn describe(&self, state: &State) -> String {
        match state {
            State::Unopened => "not opened yet",
            State::Open => "open",
            State::Ended => "ended",
        }
        .into()
    }
}

pub(super) fn check(history: &[Event]) -> Check {
    let mut check = Check::new(
        "sessions",
        "every account can log in; a session is valid only until logout or five idle minutes",
    );
    // Clients log in with the right password, and only after their account was acknowledged.
    for event in history.iter().filter(|event| is_unknown_at_login(event)) {
        check.violate(format!("client {} has an account, and can't log in", event.client), [event]);
    }
    let mut events: BTreeMap<u32, Vec<(usize, &Event)>> = BTreeMap::new();
    for (index, event) in history.iter().enumerate() {
        if let Some(session) = event.session {
            events.entry(session).or_default().push((index, event));
        }
    }
    let mut parts: Parts<String, Op> = Parts::new();
    let mut idle = Idle::default();
    for (session, events) in &mut events {
        events.sort_by_key(|(_, event)| event.start_ns);
        let operations = operations(&mut check, &mut idle, *session, events);
        parts.insert(format!("session {session}"), operations);
    }
    let Idle { served, ended } = idle;
    check.note = Some(format!(
        "idle sessions were accepted {served} times after more than 4:45, and had expired {ended} times \
         after more than 5:30"
    ));
    // Exclude setup and the last reading of the feeds, which may be slow or late and leave no session idle.
    let working = || history.iter().filter(|event| !is_set_up(event) && feed::seller_of(event).is_none());
    let begun = working().map(|event| event.start_ns).min().unwrap_or(0);
    let ended_at = working().filter_map(|event| event.end_ns).max().unwrap_or(0);
    if ended_at.saturating_sub(begun) >= LONG_RUN_NS && (served == 0 || ended == 0) {
        check.undecided.push(
            "session expiry: no session was seen valid just before the timeout, or none expired just after it"
                .into(),
        );
    }
    check_parts(&mut check, &Session, history, &parts);
    check
}

fn is_set_up(event: &Event) -> bool {
    use Action::{AddItem, CreateBuyer, CreateSeller, LoginBuyer, LoginSeller};
    matches!(event.action, CreateSeller | CreateBuyer | LoginSeller | LoginBuyer | AddItem(_))
}

/// Bounds on the time of a session's last use.
#[derive(Clone, Copy, Debug, Default)]
struct LastUse<'a> {
    at_least_ns: u64,
    at_most_ns: u64,
    /// The use that ended last.
    event: Option<&'a Event>,
}

impl<'a> LastUse<'a> {
    fn add(&mut self, event: &'a Event) {
        self.at_least_ns = self.at_least_ns.max(event.start_ns);
        if self.event.is_none_or(|last| last.end_ns <= event.end_ns) {
            self.event = Some(event);
        }
    }

    /// Any call may have refreshed the session. One without a response may still do so.
    fn add_possible(&mut self, event: &Event) {
        let until = match event.answer {
            Answer::None { .. } => None,
            _ => event.end_ns,
        };
        self.at_most_ns = self.at_most_ns.max(until.unwrap_or(u64::MAX));
    }
}

fn operations(
    check: &mut Check,
    idle: &mut Idle,
    session: u32,
    events: &[(usize, &Event)],
) -> Vec<Operation<Op>> {
    let mut operations = Vec::new();
    let mut last = LastUse::default();
    for (index, event) in events {
        let idle_at_most = event.end_ns.unwrap_or(u64::MAX).saturating_sub(last.at_least_ns);
        let idle_at_least = event.start_ns.saturating_sub(last.at_most_ns);
        let op = op(event);
        match op {
            // The session may have expired, so stop checking it.
            Some(Op::Refused) if idle_at_most >= IDLE_NS => {
                idle.ended += u64::from(idle_at_least > IDLE_NS + GRACE_NS);
                break;
            }
            Some(Op::Served) if last.event.is_some() && idle_at_least > IDLE_NS + GRACE_NS => {
                let seconds = idle_at_least / 1_000_000_000;
                let what = format!("session {session} was accepted after being idle for {seconds} s");
                check.violate(what, last.event.into_iter().chain([*event]));
                break;
            }
            Some(Op::Served) => {
                idle.served += u64::from(last.event.is_some() && idle_at_least > NEAR_EXPIRY_NS)
            }
            _ => {}
        }
        if matches!(op, Some(Op::Opened | Op::Served)) {
            last.add(event);
        }
        last.add_possible(event);
        operations.extend(op.map(|op| operation(*index, event, op)));
    }
    operations
}

fn is_unknown_at_login(event: &Event) -> bool {
    matches!(event.action, Action::LoginBuyer | Action::LoginSeller)
        && matches!(&event.answer, Answer::Refused { code } if code == "bad_credentials")
}

/// Maps an event to an operation on its session.
fn op(event: &Event) -> Option<Op> {
    match (&event.action, event.refusal(), event.outcome) {
        (Action::LoginBuyer | Action::LoginSeller, _, Outcome::Ok) => Some(Op::Opened),
        (Action::LoginBuyer | Action::LoginSeller, ..) => None,
        (Action::LogoutBuyer | Action::LogoutSeller, _, Outcome::Ok | Outcome::Info) => Some(Op::Ended),
        (_, Some("invalid_session"), _) => Some(Op::Refused),
        (_, Some(code), _) if AUTHENTICATED_REFUSALS.contains(&code) => Some(Op::Served),
        (_, _, Outcome::Ok) => Some(Op::Served),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{End, History, item};

    const SECOND: u64 = 1_000_000_000;

    fn violations(build: impl FnOnce(&mut History)) -> Vec<String> {
        let mut history = History::default();
        history.login(1).ok();
        build(&mut history);
        check(&history.events()).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn accepts_a_session_valid_until_logout() {
        let wrong = violations(|h| {
            h.get_item(1, item(1), 100).ok();
            h.get_item(1, item(1), 100).fail();
            h.logout(1).ok();
            h.display_cart(1, &[]).fail_with("invalid_session");
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn detects_a_session_that_is_refused_early() {
        let wrong = violations(|h| h.get_item(1, item(1), 100).fail_with("invalid_session"));
        assert_eq!(wrong, ["session 1: these calls are not linearizable; the previous state was open"]);
        let early = |after: u64| {
            violations(|h| {
                h.get_item(1, item(1), 100).during(0, 1).ok();
                h.get_item(1, item(1), 100).during(after, after + 1).fail_with("invalid_session");
            })
        };
        assert_eq!((early(299 * SECOND).len(), early(301 * SECOND).len()), (1, 0));
    }

    #[test]
    fn detects_an_account_that_cannot_log_in() {
        let wrong = |code| violations(|h| h.login(2).fail_with(code));
        assert_eq!(wrong("bad_credentials"), ["client 2 has an account, and can't log in"]);
        assert_eq!(wrong("rate_limited"), [""; 0]);
    }

    #[test]
    fn detects_a_session_accepted_after_logout() {
        let wrong = violations(|h| {
            h.logout(1).ok();
            h.get_item(1, item(1), 100).ok();
        });
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn detects_a_session_accepted_after_expiry() {
        let late = |after: u64| {
            violations(|h| {
                h.get_item(1, item(1), 100).during(0, 1).ok();
                h.get_item(1, item(1), 100).during(after, after + 1).ok();
            })
        };
        assert_eq!((late(329 * SECOND).len(), late(331 * SECOND).len()), (0, 1));
    }

    #[test]
    fn evidence_of_late_expiry_includes_the_previous_use() {
        let mut h = History::default();
        h.login(1).ok();
        h.get_item(1, item(1), 100).during(0, 1).ok();
        h.get_item(1, item(2), 100).during(2, 9).ok();
        h.get_item(1, item(3), 100).during(3, 4).ok();
        h.get_item(1, item(4), 100).during(400 * SECOND, 401 * SECOND).ok();
        let history = h.events();
        let found = check(&history);
        assert_eq!(found.violations[0].evidence, [history[2].clone(), history[4].clone()]);
    }

    #[test]
    fn long_idle_periods_are_counted() {
        let mut h = History::default();
        h.login(1).ok();
        h.get_item(1, item(1), 100).during(0, 1).ok();
        h.get_item(1, item(1), 100).during(295 * SECOND, 296 * SECOND).ok();
        h.get_item(1, item(1), 100).during(640 * SECOND, 641 * SECOND).fail_with("invalid_session");
        let found = check(&h.events());
        assert!(found.held());
        let note = found.note.unwrap();
        assert!(note.contains("accepted 1 times") && note.contains("expired 1 times"), "{note}");
    }

    #[test]
    fn a_long_run_without_idle_sessions_decides_nothing() {
        let mut h = History::default();
        h.login(1).ok();
        for minute in 0..10 {
            let at = 60 * minute * SECOND;
            h.get_item(1, item(1), 100).during(at, at + 1).ok();
        }
        let found = check(&h.events());
        assert!(!found.broken() && !found.held());
    }

    #[test]
    fn a_seller_s_session_ends_with_the_logout_too() {
        let wrong = violations(|h| {
            h.logout_seller(1).ok();
            h.get_item(1, item(1), 100).ok();
        });
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn logout_in_doubt_cannot_be_undone() {
        let with = |first_served: bool| {
            violations(|h| {
                h.logout(1).info();
                let first = h.get_item(1, item(1), 100);
                if first_served {
                    first.ok()
                } else {
                    first.fail_with("invalid_session")
                }
                let second = h.get_item(1, item(1), 100);
                if first_served { second.fail_with("invalid_session") } else { second.ok() }
            })
        };
        assert_eq!((with(true).len(), with(false).len()), (0, 1));
    }

    #[test]
    fn a_use_without_an_answer_may_have_prolonged_the_session_but_need_not() {
        let then = |end: End, then: End| {
            violations(|h| {
                h.get_item(1, item(1), 100).during(0, 1).ok();
                h.get_item(1, item(1), 100).during(200 * SECOND, 230 * SECOND).end(end);
                h.get_item(1, item(1), 100).during(400 * SECOND, 401 * SECOND).end(then);
            })
            .len()
        };
        let refused = End::Refused("invalid_session");
        for end in [End::Info, End::Unanswered, End::Refused("rate_limited")] {
            assert_eq!((then(end, End::Ok), then(end, refused)), (0, 0));
        }
        assert_eq!((then(End::Ok, End::Ok), then(End::Ok, refused)), (0, 1));
    }

    #[test]
    fn only_business_refusals_prove_a_valid_session() {
        let returned = |code: &str| {
            violations(|h| {
                h.logout(1).ok();
                h.display_cart(1, &[]).fail_with(code);
            })
            .len()
        };
        assert_eq!(["rate_limited", "unavailable", "item_not_found"].map(returned), [0, 0, 1]);
    }
}
