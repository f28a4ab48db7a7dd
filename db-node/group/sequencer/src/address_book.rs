//! The members' addresses: taken from the member view, and updated by gossip when a member moves.
//!
//! A move increments the member's move count in the cluster file that it starts with. The higher count wins,
//! so neither a stale file nor an old instance can revert an address. A tie keeps the local address, so each
//! process may have its own route to a peer.
//!
//! Every handshake and keepalive carries the book. It is not persisted: a member that restarts with a stale
//! file relearns it from the moved member or any other peer. Safety does not depend on it, because peers
//! identify themselves and only the voter list decides which disks count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agora_broadcast::MemberId;
use agora_group_replica::peer::Links;
use agora_net::HostPort;
use agora_proto::broadcast as pb;
use tokio::sync::watch;

use crate::membership::{SharedView, View};

const ADDRESS_BYTES: usize = HostPort::TEXT_BYTES_MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) address: HostPort,
    /// The member's move count, which versions the address.
    pub(crate) moves: u32,
}

/// Members with a nonzero move count.
pub(crate) type Moved = Vec<(MemberId, Location)>;

pub(crate) type Locations = BTreeMap<MemberId, Location>;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AddressBook {
    me: MemberId,
    /// This member's move count in its own cluster file.
    own_moves: u32,
    locations: Arc<watch::Sender<Locations>>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidEntry {
    #[error("the address book lists {entries} moved members, but the group has {members}")]
    TooMany { entries: usize, members: usize },
    #[error("there is no member {0}")]
    NoMember(u32),
    #[error("member {0} is listed as moved twice")]
    Twice(u32),
    #[error("member {0} is listed as moved, but its move count is 0")]
    NeverMoved(u32),
    #[error("an address has at most {ADDRESS_BYTES} bytes, but that of member {member} has {bytes}")]
    LongAddress { member: u32, bytes: usize },
    #[error("{address:?} is not a usable address for member {member}")]
    NoAddress { member: u32, address: String },
    #[error("member {member} is listed at {address}, which another member uses")]
    SameAddress { member: u32, address: HostPort },
}

impl AddressBook {
    /// `None` if `me` has no location.
    pub(crate) fn new(me: MemberId, locations: Locations) -> Option<Self> {
        let own_moves = locations.get(&me)?.moves;
        Some(AddressBook { me, own_moves, locations: Arc::new(watch::Sender::new(locations)) })
    }

    pub(crate) fn own_moves(&self) -> u32 {
        self.own_moves
    }

    pub(crate) fn of(&self, member: MemberId) -> Option<Location> {
        self.locations.borrow().get(&member).cloned()
    }

    /// This member's new location, if this process is its superseded instance.
    pub(crate) fn moved_away(&self) -> Option<Location> {
        self.locations.borrow().get(&self.me).filter(|location| location.moves > self.own_moves).cloned()
    }

    pub(crate) fn moved(&self) -> Moved {
        let locations = self.locations.borrow();
        let all = locations.iter().map(|(member, location)| (*member, location.clone()));
        all.filter(|(_, location)| location.moves > 0).collect()
    }

    /// Merges a peer's entries, and returns those that were newer.
    pub(crate) fn merge(&self, entries: &[(MemberId, Location)]) -> Moved {
        let mut updates = Vec::new();
        self.locations.send_if_modified(|locations| {
            for (member, location) in entries {
                if let Some(known) = locations.get_mut(member)
                    && location.moves > known.moves
                {
                    *known = location.clone();
                    updates.push((*member, location.clone()));
                }
            }
            !updates.is_empty()
        });
        updates
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Locations> {
        self.locations.subscribe()
    }

    /// Lists exactly the view's members and this one. A member that has moved keeps its location.
    pub(crate) fn follow(&self, view: &View) {
        self.locations.send_if_modified(|locations| {
            let locate = |member| {
                let kept = locations.get(&member).filter(|known| known.moves > 0 || member == self.me);
                let routed = || Some(Location { address: view.route(member)?.clone(), moves: 0 });
                Some((member, kept.cloned().or_else(routed)?))
            };
            let next = view.ids().into_iter().chain([self.me]).filter_map(locate).collect();
            std::mem::replace(locations, next) != *locations
        });
    }

    /// Keeps the links pointed at the current members and addresses.
    pub(crate) async fn update_links(self, view: SharedView, links: Links) {
        let (mut moves, mut members) = (self.changes(), view.changes());
        loop {
            self.follow(&members.borrow_and_update());
            let address =
                |(member, location): (&MemberId, &Location)| (member.0.into(), location.address.clone());
            let addresses = moves.borrow_and_update().iter().map(address).collect();
            links.keep(&addresses);
            // Neither fails, because this task holds both senders.
            tokio::select! {
                _ = moves.changed() => {}
                _ = members.changed() => {}
            }
        }
    }
}

pub(crate) fn to_pb(moved: &[(MemberId, Location)]) -> pb::Whereabouts {
    let entry = |(member, Location { address, moves }): &(MemberId, Location)| pb::whereabouts::Moved {
        member: member.0.into(),
        address: address.to_string(),
        moves: *moves,
    };
    pb::Whereabouts { moved: moved.iter().map(entry).collect() }
}

/// Decodes a peer's entries. One invalid entry rejects them all.
pub(crate) fn from_pb(entries: pb::Whereabouts, members: usize) -> Result<Moved, InvalidEntry> {
    if entries.moved.len() > members {
        return Err(InvalidEntry::TooMany { entries: entries.moved.len(), members });
    }
    let (mut ids, mut at) = (BTreeSet::new(), BTreeSet::new());
    let entry = |pb::whereabouts::Moved { member, address, moves }| {
        let id = u16::try_from(member).ok().filter(|id| usize::from(*id) < members);
        let id = MemberId(id.ok_or(InvalidEntry::NoMember(member))?);
        if !ids.insert(member) {
            return Err(InvalidEntry::Twice(member));
        }
        if moves == 0 {
            return Err(InvalidEntry::NeverMoved(member));
        }
        if address.len() > ADDRESS_BYTES {
            return Err(InvalidEntry::LongAddress { member, bytes: address.len() });
        }
        let parsed = address.parse().ok().filter(HostPort::is_dialable);
        let address = parsed.ok_or(InvalidEntry::NoAddress { member, address })?;
        if !at.insert(address.clone()) {
            return Err(InvalidEntry::SameAddress { member, address });
        }
        Ok((id, Location { address, moves }))
    };
    entries.moved.into_iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16, moves: u32) -> Location {
        Location { address: ([127, 0, 0, 1], port).into(), moves }
    }

    fn address_book() -> AddressBook {
        AddressBook::new(MemberId(0), (0..).map(MemberId).zip([at(1, 0), at(2, 0), at(3, 1)]).collect())
            .unwrap()
    }

    const ONE: MemberId = MemberId(1);

    #[test]
    fn the_higher_move_count_wins() {
        let known = address_book();
        assert_eq!(known.moved(), [(MemberId(2), at(3, 1))]);
        assert_eq!(known.merge(&[(ONE, at(20, 1)), (MemberId(2), at(3, 1))]), [(ONE, at(20, 1))]);
        assert_eq!(known.of(ONE), Some(at(20, 1)));
        assert_eq!(known.merge(&[(ONE, at(30, 7))]), [(ONE, at(30, 7))]);
        assert_eq!(known.of(ONE), Some(at(30, 7)));
    }

    #[test]
    fn a_lower_or_equal_move_count_is_ignored() {
        let known = address_book();
        known.merge(&[(ONE, at(20, 2))]);
        for old in [at(2, 0), at(10, 1), at(21, 2)] {
            assert!(known.merge(&[(ONE, old)]).is_empty());
            assert_eq!(known.of(ONE), Some(at(20, 2)));
        }
    }

    #[test]
    fn merges_converge_in_any_order() {
        let updates =
            [(ONE, at(20, 1)), (ONE, at(30, 2)), (MemberId(2), at(40, 2)), (MemberId(0), at(50, 1))];
        let first = address_book();
        first.merge(&updates);
        for turn in 0..updates.len() {
            let other = address_book();
            let mut turned = updates.clone();
            turned.rotate_left(turn);
            turned.into_iter().rev().for_each(|updates| drop(other.merge(&[updates])));
            assert_eq!(other.moved(), first.moved());
        }
    }

    #[test]
    fn an_old_instance_learns_that_it_was_moved() {
        let known = address_book();
        assert_eq!(known.moved_away(), None);
        known.merge(&[(MemberId(0), at(50, 1))]);
        assert_eq!((known.moved_away(), known.own_moves()), (Some(at(50, 1)), 0));
    }

    #[test]
    fn only_changes_notify_subscribers() {
        let known = address_book();
        let changes = known.changes();
        known.merge(&[(ONE, at(20, 0))]);
        known.merge(&[(MemberId(9), at(20, 9))]);
        assert!(!changes.has_changed().unwrap());
        known.merge(&[(ONE, at(20, 1))]);
        assert!(changes.has_changed().unwrap());
    }

    #[test]
    fn entries_round_trip_and_one_invalid_entry_rejects_all() {
        let moved =
            vec![(ONE, at(20, 1)), (MemberId(2), Location { address: "[::1]:7".parse().unwrap(), moves: 9 })];
        assert_eq!(from_pb(to_pb(&moved), 3), Ok(moved));
        let entry =
            |member, address: &str, moves| pb::whereabouts::Moved { member, address: address.into(), moves };
        let good = || entry(0, "10.0.0.1:7101", 1);
        let refused = |bad| from_pb(pb::Whereabouts { moved: vec![good(), bad] }, 3).unwrap_err().to_string();
        assert!(refused(entry(3, "10.0.0.1:1", 1)).contains("no member 3"));
        assert!(refused(entry(u32::MAX, "10.0.0.1:1", 1)).contains("no member 4294967295"));
        assert!(refused(entry(0, "10.0.0.1:1", 1)).contains("moved twice"));
        assert!(refused(entry(1, "10.0.0.1:1", 0)).contains("move count is 0"));
        let named = pb::Whereabouts { moved: vec![entry(1, "db2.example:7101", 1)] };
        assert_eq!(to_pb(&from_pb(named.clone(), 3).unwrap()), named);
        assert!(refused(entry(1, &"x".repeat(261), 1)).contains("at most 260 bytes"));
        assert!(refused(entry(1, "10.0.0.1:7101", 1)).contains("which another member uses"));
        for nowhere in ["", "10.0.0.1", "no host:7101", "0.0.0.0:7101", "10.0.0.1:0", "224.0.0.1:1", "[::]:1"]
        {
            assert!(refused(entry(1, nowhere, 1)).contains("not a usable address"), "{nowhere}");
        }
        let many = pb::Whereabouts { moved: vec![good(); 4] };
        assert_eq!(from_pb(many, 3), Err(InvalidEntry::TooMany { entries: 4, members: 3 }));
    }
}
