//! Where the transport tells the recorder of each payload. The protocols' hooks supply the words.

use agora_runtime::recorder::{Label, To, is_on};
use bytes::Bytes;

use super::dial::Lane;
use super::node_id::NodeId;

/// A payload to describe.
#[derive(Clone, Copy)]
pub enum Payload<'a> {
    /// A one-way message.
    Message(&'a Bytes),
    Request(&'a Bytes, Lane),
    Reply {
        request: &'a Bytes,
        reply: &'a Bytes,
    },
}

/// Describes a payload without quoting a command. `None` keeps it out of traces.
pub type Describe = fn(Payload<'_>) -> Option<Label>;

/// One end of a connection.
#[derive(Clone, Copy)]
pub(super) struct Tap {
    pub(super) me: NodeId,
    pub(super) peer: NodeId,
    pub(super) describe: Describe,
}

impl Tap {
    #[inline]
    pub(super) fn sent(self, id: u64, payload: Payload<'_>) {
        if is_on()
            && let Some(label) = (self.describe)(payload)
        {
            let (Payload::Message(bytes) | Payload::Request(bytes, _) | Payload::Reply { reply: bytes, .. }) =
                payload;
            agora_runtime::recorder::sent(
                key(self.me, self.peer, id, bytes),
                Some(to(self.peer.member())),
                label,
            );
        }
    }

    #[inline]
    pub(super) fn received(self, id: u64, payload: &Bytes) {
        agora_runtime::recorder::received(|| key(self.peer, self.me, id, payload));
    }
}

#[inline]
pub(super) fn dropped(describe: Describe, member: usize, payload: Payload<'_>, why: &str) {
    if is_on()
        && let Some(label) = describe(payload)
    {
        agora_runtime::recorder::dropped(to(member), label, why);
    }
}

fn to(member: usize) -> To {
    To::Member(u32::try_from(member).unwrap_or(u32::MAX))
}

/// Both ends can compute it, so tracing adds nothing to a packet.
fn key(from: NodeId, to: NodeId, id: u64, payload: &[u8]) -> u64 {
    let mix = |key: u64, part: u64| (key.rotate_left(29) ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    [from.to_bits(), to.to_bits(), id, crc32fast::hash(payload).into()].into_iter().fold(0, mix)
}
