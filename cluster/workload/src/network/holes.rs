//! Black holes: rules that pick single connections of a link to stall, while the others keep working.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::Cut;

/// Stalls a connection for good at its first send of more than `over_bytes`.
#[derive(Debug)]
pub(super) struct Hole {
    pub links: Vec<Cut>,
    pub over_bytes: usize,
    pub stalls_max: usize,
    pub stalls: AtomicUsize,
}

pub(super) type Holes = Arc<Mutex<Vec<Arc<Hole>>>>;

/// One direction of a link, and the holes of its network.
#[derive(Clone, Default)]
pub(super) struct Path {
    pub from: String,
    pub to: String,
    pub holes: Holes,
}

impl Path {
    pub fn reversed(&self) -> Path {
        Path { from: self.to.clone(), to: self.from.clone(), holes: Arc::clone(&self.holes) }
    }

    /// Whether a send of this size stalls its connection.
    pub fn swallows(&self, bytes: usize) -> bool {
        let holes = self.holes.lock();
        let hit = holes.iter().find(|hole| {
            bytes > hole.over_bytes
                && hole.stalls.load(Ordering::Relaxed) < hole.stalls_max
                && hole.links.iter().any(|link| link.hits(&self.from, &self.to))
        });
        hit.map(|hole| hole.stalls.fetch_add(1, Ordering::Relaxed)).is_some()
    }
}
