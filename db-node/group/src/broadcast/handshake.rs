//! The broadcast's part of the handshake: member names, and gossip of the address book.
//!
//! The old instance of a member that was moved is refused, and learns where it went.

use agora_broadcast::MemberId;
use agora_proto::broadcast as pb;
use bytes::Bytes;
use prost::Message;
use tokio::sync::mpsc;

use super::address_book::{AddressBook, Location, from_pb, to_pb};
use super::event::{Event, member_id};
use crate::peer::{Hooks, NodeId};

pub(super) struct Members {
    pub(super) me: usize,
    pub(super) names: Vec<String>,
    pub(super) address_book: AddressBook,
    pub(super) events: mpsc::Sender<Event>,
}

impl Members {
    fn name(&self, member: usize) -> &str {
        self.names.get(member).map_or("", String::as_str)
    }
}

impl Hooks for Members {
    fn extension(&self) -> Bytes {
        let address_book = Some(to_pb(&self.address_book.moved()));
        pb::Handshake { name: self.name(self.me).into(), moves: self.address_book.own_moves(), address_book }
            .encode_to_vec()
            .into()
    }

    fn admit(&self, peer: NodeId, extension: Bytes) -> Result<(), String> {
        let pb::Handshake { name, moves, address_book } =
            pb::Handshake::decode(extension).map_err(|error| error.to_string())?;
        if self.names.get(peer.member()) != Some(&name) {
            return Err(format!(
                "{name:?} is not member {} of this group: the cluster files differ",
                peer.member()
            ));
        }
        let gossip =
            from_pb(address_book.unwrap_or_default(), self.names.len()).map_err(|error| error.to_string())?;
        for (member, Location { address, moves }) in self.address_book.merge(&gossip) {
            tracing::info!(member = self.name(member.0.into()), %address, moves, from = name, "a member has moved");
        }
        let peer_moved = self.address_book.of(member_id(peer)).filter(|location| location.moves > moves);
        let (name, location) = match (peer_moved, self.address_book.moved_away()) {
            (Some(location), _) => (name.as_str(), location),
            (None, Some(location)) => (self.name(self.me), location),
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
    use super::*;

    /// A member whose cluster file gives member 0 this move count.
    fn member(me: usize, moves: u16) -> Members {
        let location = |port, moves: u16| Location {
            address: ([127, 0, 0, 1], port + 10 * moves).into(),
            moves: moves.into(),
        };
        let address_book = AddressBook::new(me, vec![location(1, moves), location(2, 0)]).unwrap();
        Members { me, names: vec!["one".into(), "two".into()], address_book, events: mpsc::channel(1).0 }
    }

    fn admit(host: &Members, guest: &Members) -> Result<(), String> {
        host.admit(NodeId::new(guest.me, 7), guest.extension())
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
