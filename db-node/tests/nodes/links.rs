//! Links between product nodes that can be cut. Each node finds the others by a cluster file of its own, which leads through relays;
//! clients go straight to the nodes.

#[path = "../../group/tests/relay.rs"]
mod relay;

use relay::{Network, Relay};

use super::Nodes;

/// In which directions a node is cut off from all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// It neither hears nor is heard.
    Both,
    /// It is heard, but does not hear.
    Deaf,
    /// It hears, but is not heard.
    Mute,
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
                let relay = Relay::start(from, to, peer.address).await;
                seen.product[to].address = relay.address;
                network.relays.push(relay);
            }
            nodes.give_file(&node.name, &seen);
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
            if cut != Cut::Deaf {
                self.network.cut(node, other);
            }
            if cut != Cut::Mute {
                self.network.cut(other, node);
            }
        }
    }

    /// Lets everything through again, and what was held back first.
    pub fn mend(&self) {
        self.network.mend();
    }
}
