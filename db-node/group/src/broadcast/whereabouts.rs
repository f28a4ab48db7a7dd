//! Where the members are: where this member's cluster file says, until it hears of one that has moved since.
//!
//! Whoever moves a member counts that, in the cluster file that the moved one starts with. Of two addresses of a member the one
//! with the higher count is taken; at the same count what is known stays. So nobody is led back by an older file, or by an old
//! disk that turns up where the member was. And where files of one count differ on purpose, since a process has ways of its own to
//! the others, each keeps its own.
//!
//! Members tell each other with every handshake and keepalive. Nothing of it is written down: who starts
//! again with an older file hears of a moved member from that one itself, which knows where to find it, or from any other. And
//! nothing depends on it for safety: who answers at an address introduces itself, and its disk counts by the list of members alone.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use agora_broadcast::MemberId;
use agora_net::Address;
use agora_proto::broadcast as pb;
use tokio::sync::watch;

use crate::peer::Links;

/// No address is longer.
const ADDRESS_BYTES: usize = Address::TEXT_BYTES_MAX;

/// Where a member is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) address: SocketAddr,
    /// How often the member had moved when it came there.
    pub(super) moves: u32,
}

/// Members that have moved, and where to.
pub(super) type Moved = Vec<(MemberId, Place)>;

/// Where all members are, as far as this one knows. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Whereabouts {
    me: usize,
    /// Where this member is by its own file.
    mine: Place,
    places: Arc<watch::Sender<Vec<Place>>>,
}

/// Why nothing is learned from what a peer tells.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Nowhere {
    #[error("the address book lists {told} moved members, but the group has {members}")]
    TooMany { told: usize, members: usize },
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
    #[error("member {member} is listed at {}, which another member uses", Address(*address))]
    SameAddress { member: u32, address: SocketAddr },
}

impl Whereabouts {
    /// As the cluster file says; `me` is one of them.
    pub(super) fn new(me: usize, places: Vec<Place>) -> Option<Self> {
        let mine = *places.get(me)?;
        Some(Whereabouts { me, mine, places: Arc::new(watch::Sender::new(places)) })
    }

    /// How often this member had moved when it came to where it is.
    pub(super) fn own_moves(&self) -> u32 {
        self.mine.moves
    }

    /// Where a member is.
    pub(super) fn of(&self, member: MemberId) -> Option<Place> {
        self.places.borrow().get(usize::from(member.0)).copied()
    }

    /// Where this member has moved to since, if this is what was left of it.
    pub(super) fn moved_away(&self) -> Option<Place> {
        self.places.borrow().get(self.me).copied().filter(|place| place.moves > self.mine.moves)
    }

    /// Where members are that have moved.
    pub(super) fn moved(&self) -> Moved {
        let places = self.places.borrow();
        let all = (0..).map(MemberId).zip(places.iter().copied());
        all.filter(|(_, place)| place.moves > 0).collect()
    }

    /// Takes over what is news of this, and returns that.
    pub(super) fn learn(&self, told: &[(MemberId, Place)]) -> Moved {
        let mut news = Vec::new();
        self.places.send_if_modified(|places| {
            for (member, place) in told {
                if let Some(known) = places.get_mut(usize::from(member.0))
                    && place.moves > known.moves
                {
                    *known = *place;
                    news.push((*member, *place));
                }
            }
            !news.is_empty()
        });
        news
    }

    /// Tells that something was learned.
    pub(super) fn changes(&self) -> watch::Receiver<Vec<Place>> {
        self.places.subscribe()
    }

    /// Keeps the links pointed at the current addresses.
    pub(super) async fn direct(self, links: Links) {
        let mut changes = self.changes();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let addresses = changes.borrow().iter().map(|place| place.address).enumerate().collect();
            links.keep(&addresses);
        }
    }
}

/// As it travels.
pub(super) fn to_pb(moved: &[(MemberId, Place)]) -> pb::Whereabouts {
    let entry = |(member, Place { address, moves }): &(MemberId, Place)| pb::whereabouts::Moved {
        member: member.0.into(),
        address: Address(*address).to_string(),
        moves: *moves,
    };
    pb::Whereabouts { moved: moved.iter().map(entry).collect() }
}

/// What a peer tells, if all of it makes sense in a group of so many.
pub(super) fn from_pb(told: pb::Whereabouts, members: usize) -> Result<Moved, Nowhere> {
    if told.moved.len() > members {
        return Err(Nowhere::TooMany { told: told.moved.len(), members });
    }
    let (mut who, mut at) = (BTreeSet::new(), BTreeSet::new());
    let entry = |pb::whereabouts::Moved { member, address, moves }| {
        let id = u16::try_from(member).ok().filter(|id| usize::from(*id) < members);
        let id = MemberId(id.ok_or(Nowhere::NoMember(member))?);
        if !who.insert(member) {
            return Err(Nowhere::Twice(member));
        }
        if moves == 0 {
            return Err(Nowhere::NeverMoved(member));
        }
        if address.len() > ADDRESS_BYTES {
            return Err(Nowhere::LongAddress { member, bytes: address.len() });
        }
        let parsed = address.parse::<Address>().ok().map(SocketAddr::from).filter(can_be_found_at);
        let address = parsed.ok_or(Nowhere::NoAddress { member, address })?;
        if !at.insert(address) {
            return Err(Nowhere::SameAddress { member, address });
        }
        Ok((id, Place { address, moves }))
    };
    told.moved.into_iter().map(entry).collect()
}

/// Whether somebody else may find a member there.
fn can_be_found_at(address: &SocketAddr) -> bool {
    address.port() != 0 && !address.ip().is_unspecified() && !address.ip().is_multicast()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16, moves: u32) -> Place {
        Place { address: ([127, 0, 0, 1], port).into(), moves }
    }

    fn whereabouts() -> Whereabouts {
        Whereabouts::new(0, vec![at(1, 0), at(2, 0), at(3, 1)]).unwrap()
    }

    const ONE: MemberId = MemberId(1);

    #[test]
    fn a_member_that_has_moved_more_often_is_where_it_says() {
        let known = whereabouts();
        assert_eq!(known.moved(), [(MemberId(2), at(3, 1))]);
        assert_eq!(known.learn(&[(ONE, at(20, 1)), (MemberId(2), at(3, 1))]), [(ONE, at(20, 1))]);
        assert_eq!(known.of(ONE), Some(at(20, 1)));
        assert_eq!(known.learn(&[(ONE, at(30, 7))]), [(ONE, at(30, 7))]);
        assert_eq!(known.of(ONE), Some(at(30, 7)));
    }

    #[test]
    fn who_was_left_behind_does_not_lead_anybody_back_and_another_way_is_not_another_place() {
        let known = whereabouts();
        known.learn(&[(ONE, at(20, 2))]);
        for old in [at(2, 0), at(10, 1), at(21, 2)] {
            assert!(known.learn(&[(ONE, old)]).is_empty());
            assert_eq!(known.of(ONE), Some(at(20, 2)));
        }
    }

    #[test]
    fn whatever_order_news_comes_in_all_come_to_know_the_same() {
        let news = [(ONE, at(20, 1)), (ONE, at(30, 2)), (MemberId(2), at(40, 2)), (MemberId(0), at(50, 1))];
        let first = whereabouts();
        first.learn(&news);
        for turn in 0..news.len() {
            let other = whereabouts();
            let mut turned = news;
            turned.rotate_left(turn);
            turned.iter().rev().for_each(|news| drop(other.learn(&[*news])));
            assert_eq!(other.moved(), first.moved());
        }
    }

    #[test]
    fn what_was_left_of_a_member_that_moved_knows_it_when_told() {
        let known = whereabouts();
        assert_eq!(known.moved_away(), None);
        known.learn(&[(MemberId(0), at(50, 1))]);
        assert_eq!((known.moved_away(), known.own_moves()), (Some(at(50, 1)), 0));
    }

    #[test]
    fn nobody_is_told_of_what_is_no_news() {
        let known = whereabouts();
        let changes = known.changes();
        known.learn(&[(ONE, at(20, 0))]);
        known.learn(&[(MemberId(9), at(20, 9))]);
        assert!(!changes.has_changed().unwrap());
        known.learn(&[(ONE, at(20, 1))]);
        assert!(changes.has_changed().unwrap());
    }

    #[test]
    fn what_is_told_comes_back_as_it_was_and_nonsense_is_refused_as_a_whole() {
        let moved =
            vec![(ONE, at(20, 1)), (MemberId(2), Place { address: "[::1]:7".parse().unwrap(), moves: 9 })];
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
        assert_eq!(from_pb(many, 3), Err(Nowhere::TooMany { told: 4, members: 3 }));
    }
}
