//! Applies the rule of [`agora_identity::caller`] to the nodes of running clients, whenever an answer changes.
//!
//! A node describes itself when it accepts a stream, and ends the stream when that no longer holds. So no call reaches
//! a group that was not judged, and nothing is polled.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use agora_identity::Store;
use agora_identity::caller::{Answer, Choice, Verdict};
use agora_identity::wire::Wire;
use agora_proto::shop;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::node::Node;
use crate::nodes::Nodes;

/// Keeps the clients that share it on the stores of one shop. Cheap to clone.
#[derive(Clone, Default)]
pub struct ShopView(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// A copy of the chosen shop's id, which every call reads.
    shop: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    choice: Choice,
    /// Each client's nodes, and the signal for its calls that wait for one.
    clients: Vec<(Store, Arc<Nodes>, Arc<Notify>)>,
}

impl ShopView {
    /// See [`Choice::at_least`].
    pub fn at_least(&self, store: Store) -> shop::Identity {
        self.0.state.lock().choice.at_least(store).to_wire()
    }

    /// The shop's id, or 0 if none is known.
    pub(crate) fn shop(&self) -> u64 {
        self.0.shop.load(Ordering::SeqCst)
    }

    pub(crate) fn register(&self, store: Store, nodes: Arc<Nodes>, changed: Arc<Notify>) {
        self.0.state.lock().clients.push((store, nodes, changed));
        self.reconsider();
    }

    pub(crate) fn hear(&self, node: &Node, answer: Answer) {
        *node.answer.lock() = answer;
        self.reconsider();
    }

    fn reconsider(&self) {
        let mut state = self.0.state.lock();
        let (mut nodes, mut heard) = (Vec::new(), Vec::new());
        for (store, listed, _) in &state.clients {
            for node in listed.all().iter().filter(|node| !node.is_removed()) {
                heard.push((*store, node.answer.lock().clone()));
                nodes.push(Arc::clone(node));
            }
        }
        let verdicts = nodes.iter().zip(state.choice.judge(&heard));
        let (ours, others): (Vec<_>, Vec<_>) = verdicts.partition(|(_, verdict)| *verdict == Verdict::Ours);
        // In this order, no call sees the id of one shop together with a node of another.
        others.into_iter().for_each(|(node, verdict)| node.set_verdict(verdict));
        self.0.shop.store(state.choice.at_least(Store::Customer).to_wire().shop, Ordering::SeqCst);
        ours.into_iter().for_each(|(node, verdict)| node.set_verdict(verdict));
        state.clients.iter().for_each(|(.., changed)| changed.notify_waiters());
    }
}
