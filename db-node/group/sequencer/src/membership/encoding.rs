//! The view in a handshake and on disk, and the note in an enrollment's slot.

use agora_broadcast::{Config, Delivery, MemberId, Resize, Slot};
use agora_proto::broadcast as pb;
use bytes::Bytes;
use prost::Message;

use super::view::{Identities, Identity, List, View};
use crate::wire::{self, Malformed};

/// A node's name is also that of its data directory.
const NAME_BYTES_MAX: usize = 255;
/// No protobuf message starts with 0, so every state machine commits a note and then refuses it.
const NOTE_PREFIX: u8 = 0;

/// The view to share. `None` until this node has joined a group, so that hearsay of a lost one dies out.
pub(crate) fn view_to(view: &View) -> Option<pb::MemberView> {
    let list = view.list.as_ref().filter(|_| view.has_joined())?;
    let identity = |member| Some(identity_to(member, view.identities.get(&member)?));
    Some(pb::MemberView {
        group: Some(wire::disk_to(list.group)),
        changed: list.changed.0,
        active: list.active.iter().map(|member| member.0.into()).collect(),
        joining: list.joining.iter().map(|member| member.0.into()).collect(),
        identities: list.ids().filter_map(identity).collect(),
    })
}

pub(crate) fn view(view: pb::MemberView) -> Result<(List, Identities), Malformed> {
    let list = List {
        group: wire::disk(view.group)?,
        changed: wire::slot(view.changed)?,
        active: view.active.into_iter().map(member).collect::<Result<_, _>>()?,
        joining: view.joining.into_iter().map(member).collect::<Result<_, _>>()?,
    };
    if list.active.is_empty() || !list.active.is_disjoint(&list.joining) {
        return Err(Malformed::OutOfRange("a list of members"));
    }
    Ok((list, view.identities.into_iter().map(identity).collect::<Result<_, _>>()?))
}

pub(super) fn note(member: MemberId, identity: &Identity) -> Bytes {
    [&[NOTE_PREFIX], &identity_to(member, identity).encode_to_vec()[..]].concat().into()
}

/// The member that a slot enrolls, if any.
pub(super) fn enrolled(delivery: &Delivery) -> Option<(MemberId, Identity)> {
    let Resize::Enroll(enrolled) = delivery.change?.resize()? else { return None };
    let note = delivery.requests.last()?.commands.last()?.strip_prefix(&[NOTE_PREFIX])?;
    let (member, identity) = identity(pb::Identity::decode(note).ok()?).ok()?;
    (member == enrolled).then_some((member, Identity { enrolled: delivery.slot, ..identity }))
}

fn member(id: u32) -> Result<MemberId, Malformed> {
    let id = u16::try_from(id).ok().filter(|id| *id < Config::MOST_MEMBERS);
    id.map(MemberId).ok_or(Malformed::OutOfRange("a member"))
}

fn identity_to(
    member: MemberId,
    Identity { name, address, enrolled: Slot(enrolled) }: &Identity,
) -> pb::Identity {
    pb::Identity {
        member: member.0.into(),
        name: name.clone(),
        address: address.to_string(),
        enrolled: *enrolled,
    }
}

fn identity(identity: pb::Identity) -> Result<(MemberId, Identity), Malformed> {
    let pb::Identity { member: id, name, address, enrolled } = identity;
    if name.len() > NAME_BYTES_MAX {
        return Err(Malformed::OutOfRange("a member's name"));
    }
    let address = address.parse().map_err(|_| Malformed::OutOfRange("a member's address"))?;
    Ok((member(id)?, Identity { name, address, enrolled: wire::slot(enrolled)? }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agora_broadcast::{Epoch, Incarnation, Request, RequestId};

    use super::super::view::tests as sample;
    use super::*;

    #[test]
    fn a_view_round_trips_and_an_invalid_one_is_rejected() {
        let (mut own, list) = (sample::view(), sample::list(9, &[0, 2], &[63]));
        own.merge(None, list.clone(), [sample::identity(63, 9)].into());
        assert_eq!(view_to(&own), None, "it has not joined");
        own.join(list.clone());
        let good = view_to(&own).unwrap();
        let identities = [sample::identity(0, 0), sample::identity(2, 0), sample::identity(63, 9)];
        assert_eq!(view(good.clone()), Ok((list, identities.into())));
        let edits: [fn(&mut pb::MemberView); 7] = [
            |view| view.group = None,
            |view| view.changed = u64::MAX,
            |view| view.active.clear(),
            |view| view.active.push(64),
            |view| view.joining.push(2),
            |view| view.identities[0].name = "x".repeat(256),
            |view| view.identities[0].address = "nowhere".into(),
        ];
        for edit in edits {
            let mut bad = good.clone();
            edit(&mut bad);
            assert!(view(bad.clone()).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_note_counts_only_at_the_end_of_its_members_enrollment() {
        let (member, identity) = sample::identity(5, 0);
        let found = |resize: Option<Resize>, commands: &[Bytes]| {
            let id = RequestId { sender: MemberId(0), incarnation: Incarnation(1), local_seq: 1 };
            let request = |command: &Bytes| Arc::new(Request { id, commands: vec![command.clone()] });
            let (requests, change) = (commands.iter().map(request).collect(), resize.map(Into::into));
            enrolled(&Delivery { slot: Slot(9), epoch: Epoch::BOOTSTRAP, time_ms: 0, requests, change })
        };
        let (note, other) = (note(member, &identity), Bytes::from_static(b"x"));
        let last = [other.clone(), note.clone()];
        assert_eq!(found(Some(Resize::Enroll(member)), &last), Some(sample::identity(5, 9)));
        assert_eq!(found(Some(Resize::Enroll(member)), &[note, other]), None);
        for resize in [None, Some(Resize::Retire(member)), Some(Resize::Enroll(MemberId(4)))] {
            assert_eq!(found(resize, &last), None);
        }
    }
}
