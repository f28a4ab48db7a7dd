//! Sessions: whoever has an account can open one, and it serves until it is ended, whatever frontend is asked. It is never
//! refused within five minutes after its last use, and never served long after that, nor after a logout.

use std::collections::BTreeMap;

use super::Check;
use super::linear::{Model, Operation};
use super::registers::{Parts, check_parts};
use crate::history::{Action, Answer, Event, Outcome};

/// A session lives at least this long after its last use.
const IDLE_NS: u64 = 300_000_000_000;
/// And at most this much longer.
const LATE_NS: u64 = 30_000_000_000;
/// Sessions that are served after so long are worth counting.
const LONG_NS: u64 = 285_000_000_000;
/// In a run of this length some sessions are left idle, to see what becomes of them.
const LONG_RUN_NS: u64 = 480_000_000_000;

/// Refusals that come only when the session was found. Others, `rate_limited` and `unavailable` among them, may come before anybody
/// has looked for it.
const RULES: [&str; 12] = [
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
];

struct Session;

/// How often a session was used after a long time.
#[derive(Clone, Copy, Debug, Default)]
struct Idle {
    served: u64,
    ended: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    Unborn,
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
        State::Unborn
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

    fn tell(&self, state: &State) -> String {
        match state {
            State::Unborn => "not opened yet",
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
    // Clients log in with the right password, and only after they were told that they have the account.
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
    // What is there from the beginning may take long to set up, and no session is idle meanwhile.
    let begun =
        history.iter().filter(|event| !is_set_up(event)).map(|event| event.start_ns).min().unwrap_or(0);
    let ended_at = history.iter().filter_map(|event| event.end_ns).max().unwrap_or(0);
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

/// What is known of the last use of a session.
#[derive(Clone, Copy, Debug, Default)]
struct LastUse<'a> {
    /// It was used at this time, or later.
    at_least_ns: u64,
    /// It may have been used until then.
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

    /// A call may have been a use, whatever came of it. One that was not answered may still be under way.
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
            // It may have expired: nothing more can be said of it.
            Some(Op::Refused) if idle_at_most >= IDLE_NS => {
                idle.ended += u64::from(idle_at_least > IDLE_NS + LATE_NS);
                break;
            }
            Some(Op::Served) if last.event.is_some() && idle_at_least > IDLE_NS + LATE_NS => {
                let seconds = idle_at_least / 1_000_000_000;
                let what = format!("session {session} was accepted after being idle for {seconds} s");
                check.violate(what, last.event.into_iter().chain([*event]));
                break;
            }
            Some(Op::Served) => idle.served += u64::from(last.event.is_some() && idle_at_least > LONG_NS),
            _ => {}
        }
        if matches!(op, Some(Op::Opened | Op::Served)) {
            last.add(event);
        }
        last.add_possible(event);
        let end_ns = event.end_ns.filter(|_| event.outcome != Outcome::Info);
        operations.extend(op.map(|op| Operation { op, index: *index, start_ns: event.start_ns, end_ns }));
    }
    operations
}

fn is_unknown_at_login(event: &Event) -> bool {
    matches!(event.action, Action::LoginBuyer | Action::LoginSeller)
        && matches!(&event.answer, Answer::Refused { code } if code == "bad_credentials")
}

/// What an event says of its session.
fn op(event: &Event) -> Option<Op> {
    match (&event.action, &event.answer, event.outcome) {
        (Action::LoginBuyer | Action::LoginSeller, _, Outcome::Ok) => Some(Op::Opened),
        (Action::LoginBuyer | Action::LoginSeller, ..) => None,
        (Action::LogoutBuyer | Action::LogoutSeller, _, Outcome::Ok | Outcome::Info) => Some(Op::Ended),
        (_, Answer::Refused { code }, Outcome::Fail) if code == "invalid_session" => Some(Op::Refused),
        // Whoever is refused by a rule was let in.
        (_, Answer::Refused { code }, Outcome::Fail) if RULES.contains(&code.as_str()) => Some(Op::Served),
        (_, _, Outcome::Ok) => Some(Op::Served),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{End, History, item};

    const SECOND: u64 = 1_000_000_000;

    fn found(build: impl FnOnce(&mut History)) -> Vec<String> {
        let mut history = History::default();
        history.login(1).ok();
        build(&mut history);
        check(&history.events()).violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn a_session_that_serves_until_its_logout_is_right() {
        let wrong = found(|h| {
            h.get_item(1, item(1), 100).ok();
            h.get_item(1, item(1), 100).fail();
            h.logout(1).ok();
            h.display_cart(1, &[]).fail_with("invalid_session");
        });
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn a_session_that_is_refused_early_is_found() {
        let wrong = found(|h| h.get_item(1, item(1), 100).fail_with("invalid_session"));
        assert_eq!(wrong, ["session 1: these calls are not linearizable; the previous state was open"]);
        let early = |after: u64| {
            found(|h| {
                h.get_item(1, item(1), 100).during(0, 1).ok();
                h.get_item(1, item(1), 100).during(after, after + 1).fail_with("invalid_session");
            })
        };
        assert_eq!((early(299 * SECOND).len(), early(301 * SECOND).len()), (1, 0));
    }

    #[test]
    fn an_account_into_which_nobody_can_log_in_is_found() {
        let wrong = |code| found(|h| h.login(2).fail_with(code));
        assert_eq!(wrong("bad_credentials"), ["client 2 has an account, and can't log in"]);
        assert_eq!(wrong("rate_limited"), [""; 0]);
    }

    #[test]
    fn a_session_that_serves_after_its_end_is_found() {
        let wrong = found(|h| {
            h.logout(1).ok();
            h.get_item(1, item(1), 100).ok();
        });
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn a_session_that_serves_long_after_its_last_use_is_found() {
        let late = |after: u64| {
            found(|h| {
                h.get_item(1, item(1), 100).during(0, 1).ok();
                h.get_item(1, item(1), 100).during(after, after + 1).ok();
            })
        };
        assert_eq!((late(329 * SECOND).len(), late(331 * SECOND).len()), (0, 1));
    }

    #[test]
    fn the_use_before_shows_that_a_session_was_served_late() {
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
    fn long_times_without_use_are_counted() {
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
        let wrong = found(|h| {
            h.logout_seller(1).ok();
            h.get_item(1, item(1), 100).ok();
        });
        assert_eq!(wrong.len(), 1);
    }

    #[test]
    fn after_a_logout_in_doubt_both_are_right_but_only_in_one_order() {
        let with = |first_served: bool| {
            found(|h| {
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
            found(|h| {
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
    fn only_who_is_refused_by_a_rule_was_let_in() {
        let told = |code: &str| {
            found(|h| {
                h.logout(1).ok();
                h.display_cart(1, &[]).fail_with(code);
            })
            .len()
        };
        assert_eq!(["rate_limited", "unavailable", "item_not_found"].map(told), [0, 0, 1]);
    }
}
