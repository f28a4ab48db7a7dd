//! Who the members are, and how they introduce themselves when they open a link.
//!
//! A link from another cluster, or from a member that takes this node for another one, is refused: a wrong address in a cluster
//! file must not let two groups mix. So is one from what was left of a member where it was before it moved, on an old disk with
//! an old cluster file, and one to that. And so is one from a member that applies commands by other rules.

use std::net::SocketAddr;

use agora_broadcast::MemberId;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use super::whereabouts::Whereabouts;
use crate::rules;

const CLUSTER: &str = "agora-cluster-bin";
const FROM: &str = "agora-from-bin";
const TO: &str = "agora-to-bin";
/// By which rules the member applies commands.
const RULES: &str = "agora-rules";
/// How often the member had moved when it came to where it is; absent: never.
const MOVES: &str = "agora-moves";

/// A member.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) id: MemberId,
    pub(super) name: String,
}

/// All members of a group, and which of them this one is.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    pub(super) cluster: String,
    /// By which rules this member applies commands.
    pub(super) rules: u32,
    pub(super) me: usize,
    pub(super) all: Vec<Peer>,
    pub(super) whereabouts: Whereabouts,
}

impl Peers {
    /// What this member says of itself when it opens a link to a peer.
    pub(super) fn introduction(&self, to: &Peer) -> Request<()> {
        let mut request = Request::new(());
        let metadata = request.metadata_mut();
        let from = self.all.get(self.me).map_or("", |me| &me.name);
        for (key, value) in [(CLUSTER, self.cluster.as_str()), (FROM, from), (TO, &to.name)] {
            metadata.insert_bin(key, MetadataValue::from_bytes(value.as_bytes()));
        }
        metadata.insert(RULES, self.rules.into());
        metadata.insert(MOVES, self.whereabouts.own_moves().into());
        request
    }

    /// Who has introduced itself, and how often it had moved by then, if it is still there and so is this member.
    #[allow(clippy::result_large_err, reason = "tonic's own error type")]
    pub(super) fn welcome(&self, metadata: &MetadataMap) -> Result<(&Peer, u32), Status> {
        let peer = self.recognize(metadata)?;
        let moves = number(metadata, MOVES).ok_or_else(|| {
            Status::invalid_argument(format!("{MOVES} must give the move count of {}", peer.name))
        })?;
        if let Some(place) = self.whereabouts.of(peer.id).filter(|place| place.moves > moves) {
            return Err(moved_away(&peer.name, place.address));
        }
        if let Some(place) = self.whereabouts.moved_away() {
            let me = self.all.get(self.me).map_or("", |me| &me.name);
            return Err(moved_away(me, place.address));
        }
        Ok((peer, moves))
    }

    /// Who has introduced itself.
    #[allow(clippy::result_large_err, reason = "tonic's own error type")]
    pub(super) fn recognize(&self, metadata: &MetadataMap) -> Result<&Peer, Status> {
        let said = |key| {
            let value = metadata.get_bin(key).and_then(|value| value.to_bytes().ok());
            String::from_utf8(value.unwrap_or_default().to_vec()).unwrap_or_default()
        };
        let (cluster, from, to) = (said(CLUSTER), said(FROM), said(TO));
        let me = self.all.get(self.me).map_or("", |me| &me.name);
        if cluster != self.cluster {
            let mine = &self.cluster;
            return Err(Status::failed_precondition(format!(
                "this node belongs to cluster {mine:?}, not to {cluster:?}"
            )));
        }
        let callers = number(metadata, RULES).unwrap_or_default();
        if callers != self.rules {
            return Err(Status::failed_precondition(rules::refusal(self.rules, callers)));
        }
        if to != me {
            return Err(Status::failed_precondition(format!("this is node {me:?}, not {to:?}")));
        }
        let peer = self.all.iter().find(|peer| peer.name == from && peer.name != me);
        peer.ok_or_else(|| Status::failed_precondition(format!("{from:?} is not a peer in this group")))
    }
}

/// The number that was said; 0 if none was.
fn number(metadata: &MetadataMap, key: &str) -> Option<u32> {
    let said = metadata.get(key).map(MetadataValue::as_bytes);
    said.map_or(Some(0), |said| std::str::from_utf8(said).ok()?.parse().ok())
}

/// What is told to what was left of a member where it was.
pub(super) fn moved_away(name: &str, to: SocketAddr) -> Status {
    Status::failed_precondition(format!("{name} was moved to {to}; its old instance is no longer a member"))
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::super::whereabouts::Place;
    use super::*;

    fn place(n: u16, moves: u32) -> Place {
        Place { address: SocketAddr::from(([127, 0, 0, 1], n)), moves }
    }

    fn peers(cluster: &str, me: usize) -> Peers {
        let peer = |n: u16| Peer { id: MemberId(n), name: format!("customer-{}", n + 1) };
        let whereabouts = Whereabouts::new(me, (1..=3).map(|n| place(n, 0)).collect()).unwrap();
        Peers { cluster: cluster.into(), rules: 7, me, all: (0..3).map(peer).collect(), whereabouts }
    }

    #[test]
    fn members_of_one_group_recognize_each_other() {
        let (one, two) = (peers("agora ἀγορά", 0), peers("agora ἀγορά", 1));
        let introduction = one.introduction(&one.all[1]);
        assert_eq!(two.recognize(introduction.metadata()).unwrap().id, MemberId(0));
    }

    #[test]
    fn others_are_refused_with_the_reason() {
        let me = peers("agora", 1);
        let refused = |introduction: Request<()>| {
            me.recognize(introduction.metadata()).unwrap_err().message().to_owned()
        };
        let other = peers("other", 0);
        assert!(refused(other.introduction(&other.all[1])).contains("cluster \"agora\", not to \"other\""));
        let misled = peers("agora", 0);
        assert!(refused(misled.introduction(&misled.all[2])).contains("this is node \"customer-2\""));
        let myself = peers("agora", 1);
        assert!(refused(myself.introduction(&myself.all[1])).contains("not a peer in this group"));
        assert!(refused(Request::new(())).contains("not to \"\""));
        let later = Peers { rules: 8, ..peers("agora", 0) };
        assert!(
            refused(later.introduction(&later.all[1])).contains("version 7, but its caller has version 8")
        );
    }

    #[test]
    fn what_was_left_of_a_member_that_moved_is_refused_and_refuses_links() {
        let (old, two) = (peers("agora", 0), peers("agora", 1));
        let introduction = old.introduction(&old.all[1]);
        assert_eq!(two.welcome(introduction.metadata()).unwrap().1, 0);
        two.whereabouts.learn(&[(MemberId(0), place(10, 1))]);
        let refused = two.welcome(introduction.metadata()).unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(refused.message().contains("customer-1 was moved to 127.0.0.1:10"), "{refused}");
        // It may still ask where it has moved to, and knows then.
        assert!(two.recognize(introduction.metadata()).is_ok());
        old.whereabouts.learn(&two.whereabouts.moved());
        assert!(old.welcome(two.introduction(&two.all[0]).metadata()).is_err());
        let whereabouts = Whereabouts::new(0, vec![place(10, 1), place(2, 0), place(3, 0)]).unwrap();
        let new = Peers { whereabouts, ..peers("agora", 0) };
        assert_eq!(two.welcome(new.introduction(&new.all[1]).metadata()).unwrap().1, 1);
        assert_eq!(new.welcome(two.introduction(&two.all[0]).metadata()).unwrap().0.id, MemberId(1));
    }

    #[test]
    fn how_often_a_member_has_moved_is_a_number() {
        let (one, two) = (peers("agora", 0), peers("agora", 1));
        let mut introduction = one.introduction(&one.all[1]);
        for nonsense in ["", "-1", "4294967296", "often"] {
            introduction.metadata_mut().insert(MOVES, nonsense.parse().unwrap());
            let refused = two.welcome(introduction.metadata()).unwrap_err();
            assert_eq!(refused.code(), Code::InvalidArgument);
            assert!(refused.message().contains("the move count of customer-1"), "{refused}");
        }
        introduction.metadata_mut().remove(MOVES);
        assert_eq!(two.welcome(introduction.metadata()).unwrap().1, 0);
    }
}
