//! Admission of peers. A wrong address in a cluster file must not let two groups mix.

use agora_proto::peer::{Hello, HelloReply};
use bytes::Bytes;

use super::node_id::NodeId;
use crate::{machine_version, runtime};

const EXTENSION_BYTES_MAX: usize = 32 << 10;

/// A protocol's extension of the handshake.
pub trait Hooks: Send + Sync {
    /// Sent in both directions with the handshake and with each keepalive.
    fn extension(&self) -> Bytes;
    /// Checks a peer's extension. An error closes the link.
    fn admit(&self, peer: NodeId, extension: Bytes) -> Result<(), String>;
    /// A hint that a connection with this member broke, or could not be made.
    fn disconnected(&self, _member: usize) {}
}

/// This node's side of every handshake.
pub struct Handshake {
    pub cluster: String,
    pub protocol: &'static str,
    /// The state-machine version.
    pub version: u32,
    pub me: NodeId,
    pub hooks: Box<dyn Hooks>,
}

impl Handshake {
    pub(super) fn hello(&self, to: usize) -> Hello {
        Hello {
            cluster: self.cluster.clone(),
            protocol: self.protocol.into(),
            rules: self.version,
            from: self.me.to_bits(),
            to: to as u64,
            extension: self.hooks.extension(),
        }
    }

    pub(super) fn reply(&self, hello: Hello) -> HelloReply {
        let checked = self.check(&hello);
        // A member that the protocol refuses may still learn why from the extension.
        let extension = checked.is_ok().then(|| self.hooks.extension());
        let admitted = checked.and_then(|()| self.admit(hello.from.into(), hello.extension));
        let refused_because = admitted.err().unwrap_or_default();
        HelloReply { refused_because, node: self.me.to_bits(), extension, clock_ms: runtime::wall_clock_ms() }
    }

    /// Returns the peer's id if both sides admit each other.
    pub(super) fn finish(&self, to: usize, reply: HelloReply) -> Result<NodeId, String> {
        let peer = NodeId::from(reply.node);
        let admitted = match reply.extension {
            Some(extension) if peer.member() == to => self.admit(peer, extension),
            _ => Err(format!("{peer} answered in place of member {to}")),
        };
        if reply.refused_because.is_empty() { admitted.map(|()| peer) } else { Err(reply.refused_because) }
    }

    fn admit(&self, peer: NodeId, extension: Bytes) -> Result<(), String> {
        if extension.len() > EXTENSION_BYTES_MAX {
            return Err(format!("the handshake exceeds {EXTENSION_BYTES_MAX} bytes"));
        }
        self.hooks.admit(peer, extension)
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
        } else if hello.rules != self.version {
            Err(machine_version::refusal(self.version, hello.rules))
        } else if hello.to != me as u64 {
            Err(format!("this node is member {me}, not {}: the cluster files differ", hello.to))
        } else if NodeId::from(hello.from).member() == me {
            Err(format!("this node has member id {me} itself: the cluster files differ"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Anyone;

    impl Hooks for Anyone {
        fn extension(&self) -> Bytes {
            Bytes::new()
        }

        fn admit(&self, _: NodeId, _: Bytes) -> Result<(), String> {
            Ok(())
        }
    }

    fn member(id: usize) -> Handshake {
        Handshake {
            cluster: "ἀγορά".into(),
            protocol: "raft",
            version: 7,
            me: NodeId::new(id, 9),
            hooks: Box::new(Anyone),
        }
    }

    #[test]
    fn members_are_admitted_and_others_are_refused_with_a_reason() {
        let dial = |dialer: Handshake, to| dialer.finish(to, member(1).reply(dialer.hello(to)));
        assert_eq!(dial(member(0), 1), Ok(member(1).me));
        for (dialer, to, why) in [
            (Handshake { cluster: "other".into(), ..member(0) }, 1, "cluster \"ἀγορά\", not \"other\""),
            (Handshake { protocol: "broadcast", ..member(0) }, 1, "runs \"raft\""),
            (Handshake { version: 8, ..member(0) }, 1, "version 7, but its caller has version 8"),
            (member(0), 2, "is member 1, not 2"),
            (member(1), 1, "has member id 1 itself"),
        ] {
            assert!(dial(dialer, to).unwrap_err().contains(why), "{why}");
        }
    }
}
