//! The protocol as traces and operators see it. A label names a request by its id, and leaves out its commands.

use std::sync::Arc;

use agora_broadcast::{Body, Delivery, Entry, Request, describe};
use agora_group_replica::handle::Logged;
use agora_group_replica::peer::Payload;
use agora_proto::broadcast as pb;
use agora_proto::trace::label::Missing;
use agora_runtime::recorder::{Class, Label, command_ids, entries, label};
use bytes::Bytes;
use prost::Message;

use crate::wire;

pub(crate) fn payload(payload: Payload<'_>) -> Option<Label> {
    let call = |request: &Bytes| pb::Call::decode(request.clone()).ok()?.body;
    match payload {
        Payload::Message(bytes) => frame(bytes.clone()),
        Payload::Request(request, _) => match call(request) {
            Some(pb::call::Body::Retransmission(bytes)) => frame(bytes),
            Some(pb::call::Body::FetchChunk(it)) => {
                Some(label(Class::Protocol, "FetchChunk", format_args!(" {} at slot {}", it.number, it.slot)))
            }
            None => Some(label(Class::Protocol, "ChangeSeat", "")),
        },
        Payload::Reply { request, .. } => match call(request) {
            // Only flow control.
            Some(pb::call::Body::Retransmission(_)) => None,
            Some(pb::call::Body::FetchChunk(_)) => Some(label(Class::Protocol, "Snapshot", " chunk")),
            None => Some(label(Class::Protocol, "ChangeSeatReply", "")),
        },
    }
}

fn frame(bytes: Bytes) -> Option<Label> {
    let message = wire::read(bytes).ok()?;
    let class = match message.body {
        Body::Heartbeat { .. } => Class::Routine,
        Body::ReadQuery { .. } | Body::ReadAnswer { .. } => Class::ReadRound,
        _ => Class::Protocol,
    };
    let line = describe::message(&message, |request| request.id.to_string());
    let (kind, details) = line.split_at(line.find(' ').unwrap_or(line.len()));
    let (mut ids, envelope) = (label(class, kind, details), message.envelope);
    (ids.stored, ids.requested) = (envelope.acknowledged.0, envelope.sent);
    match &message.body {
        Body::Requests(requests) => ids.commands = commands(requests),
        Body::Sequence { sequence, requests } => {
            (ids.commands, ids.entries) = (commands(requests), entries([sequence.slot.0].into_iter()));
        }
        Body::Entries { entries: sent, .. } => {
            ids.entries = entries(sent.iter().map(|it| it.sequence.slot.0))
        }
        Body::AskEntries { from, .. } => ids.missing = Some(Missing::Entry(from.0)),
        Body::AskRequests { from, .. } => ids.missing = Some(Missing::Request(*from)),
        Body::Heartbeat { .. } => {
            let end = ids.summary.find(" [").unwrap_or(ids.summary.len());
            ids.summary.insert_str(end, &format!(", last request #{}", envelope.sent));
        }
        Body::StartEpoch { epoch, .. } => ids.era = epoch.counter,
        _ => {}
    }
    Some(ids)
}

fn commands(requests: &[Arc<Request>]) -> Vec<u64> {
    command_ids(requests.iter().flat_map(|request| &request.commands))
}

pub(crate) fn commit(Delivery { slot, epoch, requests, change, .. }: &Delivery) -> Label {
    let parts =
        requests.iter().map(|request| request.id.to_string()).chain(change.map(describe::list_change));
    let parts = Vec::from_iter(parts).join(", ");
    Label {
        commands: commands(requests),
        entries: entries([slot.0].into_iter()),
        era: epoch.counter,
        ..label(Class::Protocol, "Commit", format_args!(" slot {slot} of epoch {epoch}: {parts}"))
    }
}

pub(crate) fn logged((Entry { sequence, bodies }, is_committed): (&Entry, bool)) -> Logged {
    Logged {
        index: sequence.slot.0,
        term: sequence.epoch.counter,
        is_committed,
        commands: bodies.iter().flat_map(|request| request.commands.clone()).collect(),
        changes_members: sequence.change.is_some(),
    }
}
