//! Labels for traces. They name a request by its id, and leave out its commands.

use agora_broadcast::{Body, Delivery, describe};
use agora_group_replica::peer::Payload;
use agora_proto::broadcast as pb;
use agora_runtime::recorder::{Class, Label, label};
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
    Some(label(class, kind, details))
}

pub(crate) fn commit(Delivery { slot, epoch, requests, change, .. }: &Delivery) -> Label {
    let parts =
        requests.iter().map(|request| request.id.to_string()).chain(change.map(describe::list_change));
    let parts = Vec::from_iter(parts).join(", ");
    label(Class::Protocol, "Commit", format_args!(" slot {slot} of epoch {epoch}: {parts}"))
}
