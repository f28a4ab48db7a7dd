//! Network partitions between product nodes. Each node has its own cluster file, which routes its peers
//! through relays. Clients connect directly.

#[path = "../../group/tests/relay.rs"]
mod relay;

use relay::{Network, Relay};

use super::Nodes;

/// The direction of a node's traffic that is blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    Both,
    Inbound,
    Outbound,
}

pub struct Links {
    network: Network,
    nodes: usize,
}

impl Links {
    /// Puts relays between product nodes that have not been started yet.
    pub async fn between(nodes: &Nodes) -> Links {
        let members = &nodes.file.product;
        let mut network = Network::default();
        for (from, node) in members.iter().enumerate() {
            let mut seen = nodes.file.clone();
            for (to, peer) in members.iter().enumerate().filter(|(to, _)| *to != from) {
                let relay = Relay::start(from, to, peer.address.to_string().parse().unwrap()).await;
                seen.product[to].address = relay.address.into();
                network.relays.push(relay);
            }
            nodes.set_cluster_file(&node.name, &seen);
        }
        Links { network, nodes: members.len() }
    }

    /// Cuts a node, by its index, off from all others.
    pub fn cut_off(&self, node: usize, cut: Cut) {
        self.cut_off_from(node, (0..self.nodes).filter(|other| *other != node), cut);
    }

    /// Cuts a node off from these others only.
    pub fn cut_off_from(&self, node: usize, others: impl IntoIterator<Item = usize>, cut: Cut) {
        for other in others {
            if cut != Cut::Inbound {
                self.network.cut(node, other);
            }
            if cut != Cut::Outbound {
                self.network.cut(other, node);
            }
        }
    }

    /// Restores all links. Buffered data is delivered first.
    pub fn heal(&self) {
        self.network.heal();
    }
}
