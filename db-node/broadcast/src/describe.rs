//! Messages in one line each. The golden scripts and the traces of a real cluster share these words.

use std::fmt::Write as _;
use std::sync::Arc;

use crate::entry::{Entry, Request, Sequence};
use crate::message::{Body, Message, Reason};
use crate::voters::{ListChange, Resize};

fn sequence(sequence: &Sequence) -> String {
    let ids: Vec<String> = sequence.requests.iter().map(ToString::to_string).collect();
    let mut line = format!("slot {} of epoch {}: {}", sequence.slot, sequence.epoch, ids.join(", "));
    if let Some(change) = sequence.change {
        line += if ids.is_empty() || change.resize().is_none() { "" } else { ", " };
        line += &list_change(change);
    }
    line
}

/// A change of the member list.
pub fn list_change(change: ListChange) -> String {
    match (change.resize(), change) {
        (Some(Resize::Enroll(member)), _) => format!("{member} is enrolled"),
        (Some(Resize::Retire(member)), _) => format!("{member} is retired"),
        (_, ListChange::Remove { member, disk }) => format!("{member} is removed as voter with disk {disk}"),
        (_, ListChange::Add { member, disk }) => format!("{member} is added as voter with disk {disk}"),
    }
}

/// The slots of these entries.
pub fn entries(entries: &[Entry]) -> String {
    match entries {
        [] => "no slots".to_owned(),
        [only] => format!("slot {}", only.sequence.slot),
        [first, .., last] => format!("slots {}–{}", first.sequence.slot, last.sequence.slot),
    }
}

/// The reason for an epoch change.
pub fn reason(reason: &Reason) -> String {
    match reason {
        Reason::IncarnationGone { member, incarnation } => {
            format!("{member} restarted in incarnation {}", incarnation.0)
        }
        Reason::DiskLost { member } => format!("{member} has lost its disk"),
        Reason::Silent { member } => format!("{member} stopped responding"),
        Reason::HoldsUpSlot { member, slot } => format!("{member} stalls slot {slot}"),
        Reason::Slow { member } => format!("{member} is slow"),
        Reason::Unhealthy { member } => format!("{member} is not healthy"),
        Reason::NeverBegan { promised } => format!("epoch {promised} never began"),
        Reason::WantsIn => "requests admission".to_owned(),
    }
}

/// The line starts with the kind of the message. `request` says how much of a request it shows.
pub fn message(message: &Message, request: fn(&Request) -> String) -> String {
    let list = |requests: &[Arc<Request>]| Vec::from_iter(requests.iter().map(|it| request(it))).join(", ");
    let envelope = &message.envelope;
    let mut line = match &message.body {
        Body::Ack => "Ack".to_owned(),
        Body::Heartbeat { health, .. } => format!("Heartbeat {health:?}"),
        Body::Requests(requests) => format!("Request {}", list(requests)),
        Body::Sequence { sequence: assigned, requests } => {
            let mut line = format!("Sequence {}", sequence(assigned));
            if !requests.is_empty() {
                let _ = write!(line, " + Request {}", list(requests));
            }
            line
        }
        Body::AskRequests { incarnation, from, upto } => {
            format!("AskRequests {from}–{upto} of incarnation {}", incarnation.0)
        }
        Body::AskEntries { history, from, upto } => {
            format!("AskEntries slots {from}–{upto} of epoch {history}")
        }
        Body::Entries { history, base, entries: sent } => {
            format!("Entries {} of epoch {history}, log from {}", entries(sent), base.next())
        }
        Body::ReadQuery { round } => format!("ReadQuery {round}"),
        Body::ReadAnswer { round, slot, .. } => format!("ReadAnswer {round}: slot {slot}"),
        Body::AskChange { question, reason: why, .. } => format!("AskChange {question}: {}", reason(why)),
        Body::AnswerChange { question, opinion, .. } => format!("AnswerChange {question}: {opinion:?}"),
        Body::Prepare { epoch } => format!("Prepare {epoch}"),
        Body::Promise { epoch, accepted, history, .. } => {
            format!("Promise {epoch}, having accepted {accepted} up to slot {}", history.last())
        }
        Body::AskEmpty { round } => format!("AskEmpty {round}"),
        Body::Empty { founder, round, .. } => format!("Empty {round}, for disk {founder}"),
        Body::StartEpoch { epoch, roster, history, .. } => {
            let roster: Vec<String> = roster.iter().map(|entry| entry.member.to_string()).collect();
            format!("StartEpoch {epoch} after slot {}, roster {}", history.last(), roster.join(" "))
        }
        Body::AskEpoch => "AskEpoch".to_owned(),
    };
    if envelope.acknowledged.0 > 0 {
        let _ = write!(line, " [acknowledges {} in {}]", envelope.acknowledged, envelope.epoch);
    }
    line
}
