//! The broadcast's part of the handshake: member names, and gossip of the address book.

use agora_broadcast::MemberId;
use agora_group_replica::lists::{List, MEMBERS_MAX};
use agora_group_replica::peer::{Describe, Hooks, NodeId};
use agora_proto::broadcast as pb;
use bytes::Bytes;
use prost::Message;
use tokio::sync::mpsc;

use crate::address_book::{AddressBook, Location, from_pb, to_pb};
use crate::event::{Event, member_id};
use crate::membership::{SharedView, encoding};

/// Every list in a `Handshake` and its `HandshakeExtension`.
pub(crate) const LISTS: &[List] = &[
    List::new("moved members", &[3, 1], MEMBERS_MAX),
    List::packed("active members", &[17, 3], MEMBERS_MAX),
    List::packed("joining members", &[17, 4], MEMBERS_MAX),
    List::new("identities", &[17, 5], MEMBERS_MAX),
];

pub(crate) struct Members {
    pub(crate) view: SharedView,
    pub(crate) address_book: AddressBook,
    pub(crate) events: mpsc::Sender<Event>,
}

impl Members {
    fn name(&self, member: MemberId) -> String {
        self.view.get().name(member).unwrap_or_default().into()
    }

    fn own_name(&self) -> String {
        self.view.get().own_name().into()
    }

    /// Learns from the peer's view, and then checks that the peer is a member or is about to be added. Returns the
    /// highest member id that either side knows.
    fn admit_member(
        &self,
        peer: MemberId,
        name: &str,
        extension: pb::HandshakeExtension,
    ) -> Result<MemberId, String> {
        let theirs = extension.view.map(encoding::view).transpose().map_err(|error| error.to_string())?;
        let highest = theirs.iter().flat_map(|(list, _)| list.ids()).fold(peer, MemberId::max);
        if let Some((list, identities)) = theirs {
            self.view.update(|view| view.merge(Some(peer), list, identities));
            let view = self.view.get();
            self.address_book.follow(&view);
            if !view.has_joined() {
                // If the queue is full, the next keepalive or dial repeats it.
                let _ = self.events.try_send(Event::GroupExists { is_file_stale: !view.is_in_file(peer) });
            }
        }
        let view = self.view.get();
        let highest = view.ids().into_iter().fold(highest, MemberId::max);
        let problem = match (view.is_candidate(peer, name), view.ids().contains(&peer)) {
            (true, _) => return Ok(highest),
            (false, true) if view.name(peer) == Some(name) => return Ok(highest),
            (false, true) => "the cluster files differ",
            (false, false) => "it was removed, or has to be added first",
        };
        Err(format!("{name:?} is not member {} of this group: {problem}", peer.0))
    }
}

impl Hooks for Members {
    fn extension(&self) -> Bytes {
        // A stale file may have moves of removed members, which peers would reject.
        let mut moved = self.address_book.moved();
        moved.retain(|(member, _)| self.view.get().may_be_member(*member));
        let address_book = Some(to_pb(&moved));
        let handshake =
            pb::Handshake { name: self.own_name(), moves: self.address_book.own_moves(), address_book };
        // The last release adds no member that lacks `resizable`.
        let extension = pb::HandshakeExtension { resizable: true, view: encoding::view_to(&self.view.get()) };
        [handshake.encode_to_vec(), extension.encode_to_vec()].concat().into()
    }

    fn lists(&self) -> &'static [List] {
        LISTS
    }

    fn describer(&self) -> Describe {
        crate::describe::payload
    }

    fn is_foreign(&self, extension: &[u8]) -> bool {
        let theirs =
            pb::HandshakeExtension::decode(extension).ok().and_then(|it| encoding::view(it.view?).ok());
        theirs.is_some_and(|(list, _)| self.view.get().is_foreign(&list))
    }

    fn admit(&self, peer: NodeId, extension: Bytes) -> Result<(), String> {
        let pb::Handshake { name, moves, address_book } =
            pb::Handshake::decode(extension.clone()).map_err(|error| error.to_string())?;
        let extension = pb::HandshakeExtension::decode(extension).map_err(|error| error.to_string())?;
        let highest = self.admit_member(member_id(peer), &name, extension)?;
        let gossip = from_pb(address_book.unwrap_or_default(), usize::from(highest.0) + 1);
        for (member, Location { address, moves }) in
            self.address_book.merge(&gossip.map_err(|error| error.to_string())?)
        {
            tracing::info!(member = self.name(member), %address, moves, from = name, "a member has moved");
        }
        let peer_moved = self.address_book.of(member_id(peer)).filter(|location| location.moves > moves);
        let (name, location) = match (peer_moved, self.address_book.moved_away()) {
            (Some(location), _) => (name, location),
            (None, Some(location)) => (self.own_name(), location),
            (None, None) => return Ok(()),
        };
        Err(format!("{name} was moved to {}; its old instance is no longer a member", location.address))
    }

    fn disconnected(&self, member: usize) {
        if let Ok(member) = u16::try_from(member) {
            // If the queue is full, the next failed dial repeats the hint.
            let _ = self.events.try_send(Event::PeerLost(MemberId(member)));
        }
    }
}

#[cfg(test)]
mod tests {
    use agora_broadcast::Slot;

    use super::super::membership::{Identity, View};
    use super::*;

    /// A member whose cluster file gives member 0 this move count.
    fn member(me: u16, moves: u16) -> Members {
        let location = |port, moves: u16| Location {
            address: ([127, 0, 0, 1], port + 10 * moves).into(),
            moves: moves.into(),
        };
        let file = [(MemberId(0), "one", location(1, moves)), (MemberId(1), "two", location(2, 0))];
        let identities = file.clone().map(|(id, name, Location { address, .. })| {
            (id, Identity { name: name.into(), address, enrolled: Slot(0) })
        });
        let address_book = AddressBook::new(MemberId(me), file.map(|(id, _, at)| (id, at)).into()).unwrap();
        let view = SharedView::new(View::new(MemberId(me), identities.into()));
        Members { view, address_book, events: mpsc::channel(1).0 }
    }

    fn admit(host: &Members, guest: &Members) -> Result<(), String> {
        let id = guest.view.get().me;
        host.admit(NodeId::new(id.0.into(), 7), guest.extension())
    }

    #[test]
    fn the_old_instance_of_a_moved_member_is_refused_and_learns_why() {
        let (old, new, other) = (member(0, 0), member(0, 1), member(1, 0));
        assert_eq!([admit(&other, &old), admit(&other, &new), admit(&new, &other)], [Ok(()), Ok(()), Ok(())]);
        for refused in [admit(&other, &old), admit(&old, &other)] {
            assert!(refused.unwrap_err().contains("one was moved to 127.0.0.1:11"));
        }
        assert!(old.address_book.moved_away().is_some());
    }

    #[test]
    fn a_name_must_match_its_member_id() {
        for id in [1, 9] {
            assert!(
                member(1, 0)
                    .admit(NodeId::new(id, 7), member(0, 0).extension())
                    .unwrap_err()
                    .contains("is not member")
            );
        }
    }
}
