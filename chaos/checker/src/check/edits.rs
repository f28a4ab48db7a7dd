//! Edits of keywords, details and passwords, and closed or disabled accounts.
//!
//! Each is a register with one sequential client. After a write of unknown outcome it is no longer checked.

use std::collections::BTreeMap;

use super::Check;
use crate::history::{Action, Answer, Event, LineId, Outcome};

pub(super) fn check(history: &[Event]) -> Check {
    let mut check =
        Check::new("edits", "item edits, password changes and account closures take effect exactly once");
    let mut registers: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in history.iter().filter(|event| LineId::of(event).is_none()) {
        if written(event).is_some() || matches!(event.action, Action::GetKeyword | Action::TryPassword(_)) {
            registers.entry(&event.key).or_default().push(event);
        }
    }
    for (key, mut events) in registers {
        events.sort_by_key(|event| event.start_ns);
        let mut value = None;
        for event in events.iter().take_while(|event| event.outcome != Outcome::Info) {
            if let Some(fits) = value.and_then(|value| fits(event, value)) {
                check.require(
                    fits,
                    || format!("{key} does not show its last change"),
                    events.iter().copied(),
                );
            }
            value = written(event).filter(|_| event.outcome == Outcome::Ok).or(value);
        }
    }
    check
}

/// A closed or disabled account has the empty password.
fn written(event: &Event) -> Option<&str> {
    match &event.action {
        Action::SetKeyword(value)
        | Action::OpenAccount(value)
        | Action::ChangePassword(value)
        | Action::EnableAccount(value) => Some(value),
        Action::CloseAccount | Action::DisableAccount => Some(""),
        _ => None,
    }
}

/// `None` if the event says nothing about the value.
fn fits(event: &Event, value: &str) -> Option<bool> {
    let is_denied = matches!(&event.answer, Answer::Refused { code } if code == "bad_credentials");
    match (&event.action, &event.answer) {
        (_, Answer::Keywords(keywords)) => Some(*keywords == [value]),
        (Action::TryPassword(tried), Answer::Nothing) => Some(tried == value),
        (Action::TryPassword(tried), _) => is_denied.then_some(tried != value),
        // Changes come with the right password, so this was a retry that was not recognized.
        _ => is_denied.then_some(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(write: Action, outcome: Outcome, read: Action, answer: Answer) -> bool {
        let event = |action, outcome, answer, start_ns| Event {
            client: 0,
            session: None,
            action,
            key: "k".into(),
            answer,
            outcome,
            start_ns,
            end_ns: Some(start_ns),
        };
        check(&[event(write, outcome, Answer::Nothing, 1), event(read, Outcome::Ok, answer, 2)]).held()
    }

    #[test]
    fn detects_a_lost_change_unless_its_outcome_is_unknown() {
        let login = |write, outcome| holds(write, outcome, Action::TryPassword("a".into()), Answer::Nothing);
        assert!(login(Action::ChangePassword("a".into()), Outcome::Ok));
        assert!(!login(Action::ChangePassword("b".into()), Outcome::Ok));
        assert!(!login(Action::CloseAccount, Outcome::Ok));
        assert!(login(Action::CloseAccount, Outcome::Info));
        assert!(!login(Action::DisableAccount, Outcome::Ok));
        let denied = Answer::Refused { code: "bad_credentials".into() };
        assert!(!holds(
            Action::EnableAccount("a".into()),
            Outcome::Ok,
            Action::TryPassword("a".into()),
            denied
        ));
        let stale = Answer::Keywords(vec!["a".into()]);
        assert!(!holds(Action::SetKeyword("b".into()), Outcome::Ok, Action::GetKeyword, stale));
    }
}
