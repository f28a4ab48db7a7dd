//! Admission of peers. A wrong address in a cluster file must not let two groups mix.

use agora_lineage::{Meeting, Peer, meet};
use agora_proto::peer::{Hello, HelloReply};
use agora_sabotage::Guarantee;
use bytes::Bytes;
use prost::Message;

use super::node_id::NodeId;
use super::notes::{self, Note, Notes};
use super::tap::{Describe, Tap};
use crate::lists::{List, MEMBERS_MAX, check_lists};
use crate::runtime;

const EXTENSION_BYTES_MAX: usize = 32 << 10;
const DIFFERENT_GROUPS: &str = "the two nodes hold data of different groups that were bootstrapped under the same name: \
     `agora health` gives the next step";
const FORKED: &str = "the logs of the two nodes have forked, since one has run on an old copy";

/// A protocol's extension of the handshake.
pub trait Hooks: Send + Sync {
    /// Sent in both directions with the handshake and with each keepalive.
    fn extension(&self) -> Bytes;
    /// The lists in an extension, which are counted before the other methods see it.
    fn lists(&self) -> &'static [List] {
        &[]
    }
    /// Whether this extension certainly comes from another group.
    fn is_foreign(&self, extension: &[u8]) -> bool;
    /// Checks a peer's extension. An error closes the link.
    fn admit(&self, peer: NodeId, extension: Bytes) -> Result<(), String>;
    /// A hint that a connection with this member broke, or could not be made.
    fn disconnected(&self, _member: usize) {}
    /// How traces show the protocol's payloads.
    fn describer(&self) -> Describe {
        |_| None
    }
}

/// This node's side of every handshake.
pub struct Handshake {
    pub cluster: String,
    pub protocol: &'static str,
    /// See [`agora_machine::StateMachine::RULES`].
    pub rules: u32,
    pub me: NodeId,
    pub hooks: Box<dyn Hooks>,
    pub notes: Notes,
}

impl Handshake {
    pub(super) fn tap(&self, peer: NodeId) -> Tap {
        Tap { me: self.me, peer, describe: self.hooks.describer() }
    }

    pub(super) fn hello(&self, to: usize) -> Hello {
        Hello {
            cluster: self.cluster.clone(),
            protocol: self.protocol.into(),
            rules: self.rules,
            from: self.me.to_bits(),
            to: to as u64,
            extension: self.extension(&self.notes.for_member(to, &self.notes.trail.position(), None)),
        }
    }

    fn extension(&self, note: &Note) -> Bytes {
        [&self.hooks.extension()[..], &note.encode_to_vec()].concat().into()
    }

    pub(super) fn reply(&self, hello: Hello) -> HelloReply {
        let (checked, peer) = (self.check(&hello), NodeId::from(hello.from));
        let theirs = checked.clone().and_then(|()| self.read(&hello.extension));
        // A member that is refused may still learn why from the extension.
        let extension = checked.is_ok().then(|| {
            let own = self.notes.trail.position();
            let finding = theirs.as_ref().ok().map(|theirs| own.examine(&theirs.position()).into());
            self.extension(&self.notes.for_member(peer.member(), &own, finding))
        });
        let admitted = theirs.and_then(|theirs| self.admit_dialer(peer, &theirs, hello.extension));
        let refused_because = admitted.err().unwrap_or_default();
        HelloReply { refused_because, node: self.me.to_bits(), extension, clock_ms: runtime::wall_clock_ms() }
    }

    /// Returns the peer's id and note if both sides admit each other.
    pub(super) fn finish(&self, to: usize, reply: HelloReply) -> Result<(NodeId, Note), String> {
        let peer = NodeId::from(reply.node);
        let admitted = match reply.extension {
            Some(extension) if peer.member() == to => self.admit_acceptor(peer, extension),
            _ => Err(format!("{peer} answered in place of member {to}")),
        };
        let note = if reply.refused_because.is_empty() { admitted } else { Err(reply.refused_because) }?;
        // Only a reply shows that the peer has accepted the stamp which this one replaces.
        if let Some(stamps) = &self.notes.stamps {
            stamps.remember(peer, note.stamp);
        }
        Ok((peer, note))
    }

    fn read(&self, extension: &[u8]) -> Result<Note, String> {
        if extension.len() > EXTENSION_BYTES_MAX {
            return Err(format!("the handshake exceeds {EXTENSION_BYTES_MAX} bytes"));
        }
        check_lists(extension, notes::LISTS)?;
        check_lists(extension, self.hooks.lists())?;
        Note::decode(extension).map_err(|error| error.to_string())
    }

    /// A hello has only half of a comparison, so this end may refuse a peer, but never leaves its group.
    fn admit_dialer(&self, peer: NodeId, note: &Note, extension: Bytes) -> Result<(), String> {
        if self.hooks.is_foreign(&extension) {
            let mut callers = self.notes.foreign_callers.lock();
            if !note.speaks_only_for_itself && callers.len() < MEMBERS_MAX {
                callers.insert(peer.member());
            }
            return Err(DIFFERENT_GROUPS.into());
        }
        if self.is_shown_unknown_stamp(note) {
            return Err(self.old_copy());
        }
        self.admit(peer, note, extension)
    }

    fn admit_acceptor(&self, peer: NodeId, extension: Bytes) -> Result<Note, String> {
        let note = self.read(&extension)?;
        if self.hooks.is_foreign(&extension) {
            return Err(DIFFERENT_GROUPS.into());
        }
        let serves = if note.speaks_only_for_itself { Peer::Waits } else { Peer::Serves };
        let finding = note.finding.map(Into::into).unwrap_or_default();
        match meet(&self.notes.trail.position(), &note.position(), finding, serves) {
            _ if is_sabotaged() => {}
            // The stamps that a peer on another branch has seen may be those of an old copy of this node.
            Meeting::Refuse => return Err(FORKED.into()),
            Meeting::Link if !self.is_shown_unknown_stamp(&note) => {}
            Meeting::Link => self.notes.leave("a peer has seen a stamp of it that it lacks"),
            Meeting::Leave => self.notes.leave("its log can't be joined with a peer's"),
        }
        self.admit(peer, &note, extension).map(|()| note)
    }

    fn admit(&self, peer: NodeId, note: &Note, extension: Bytes) -> Result<(), String> {
        let trail = &self.notes.trail;
        if !is_sabotaged() {
            trail.track(|tracker| tracker.hear(peer.member(), &note.position()));
        }
        if trail.has_left() {
            Err(self.old_copy())
        } else if trail.shuns(peer.member()) {
            Err(FORKED.into())
        } else {
            self.hooks.admit(peer, extension)
        }
    }

    /// A peer from before a recovery has seen stamps that the operator has chosen to give up.
    fn is_shown_unknown_stamp(&self, note: &Note) -> bool {
        let is_fenced = |theirs| theirs < self.notes.trail.position().generation;
        self.notes.stamps.as_ref().is_some_and(|stamps| stamps.lacks(self.me, &note.seen))
            && !note.position.as_ref().is_some_and(|theirs| is_fenced(theirs.generation))
            && !is_sabotaged()
    }

    fn old_copy(&self) -> String {
        format!("member {} runs on an old copy of its data directory", self.me.member())
    }

    fn check(&self, hello: &Hello) -> Result<(), String> {
        let me = self.me.member();
        if hello.cluster != self.cluster {
            Err(format!("this node belongs to cluster {:?}, not {:?}", self.cluster, hello.cluster))
        } else if hello.protocol != self.protocol {
            Err(format!(
                "this node runs {:?}, not {:?}: the cluster files differ",
                self.protocol, hello.protocol
            ))
        } else if hello.to != me as u64 {
            Err(format!("this node is member {me}, not {}: the cluster files differ", hello.to))
        } else if NodeId::from(hello.from).member() == me {
            Err(format!("this node has member id {me} itself: the cluster files differ"))
        } else {
            Ok(())
        }
    }
}

/// A sabotaged fsync loses entries, just as a rollback does. The chaos tests plant that bug to show that their checkers
/// find it, so the handshake must not find it first.
fn is_sabotaged() -> bool {
    agora_sabotage::fakes_fsync() || agora_sabotage::breaks(Guarantee::Durability)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Anyone;

    impl Hooks for Anyone {
        fn extension(&self) -> Bytes {
            Bytes::new()
        }

        fn is_foreign(&self, _: &[u8]) -> bool {
            false
        }

        fn admit(&self, _: NodeId, _: Bytes) -> Result<(), String> {
            Ok(())
        }
    }

    fn member(id: usize) -> Handshake {
        Handshake {
            cluster: "ἀγορά".into(),
            protocol: "raft",
            rules: 1,
            me: NodeId::new(id, 9),
            hooks: Box::new(Anyone),
            notes: Notes::default(),
        }
    }

    #[test]
    fn members_are_admitted_and_others_are_refused_with_a_reason() {
        let dial = |dialer: Handshake, to| dialer.finish(to, member(1).reply(dialer.hello(to)));
        assert_eq!(dial(member(0), 1).unwrap().0, member(1).me);
        for (dialer, to, why) in [
            (Handshake { cluster: "other".into(), ..member(0) }, 1, "cluster \"ἀγορά\", not \"other\""),
            (Handshake { protocol: "broadcast", ..member(0) }, 1, "runs \"raft\""),
            (member(0), 2, "is member 1, not 2"),
            (member(1), 1, "has member id 1 itself"),
        ] {
            assert!(dial(dialer, to).unwrap_err().contains(why), "{why}");
        }
    }
}
