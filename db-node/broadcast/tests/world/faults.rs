//! Faults of individual messages and writes, either drawn and recorded, or replayed. Each site has its own
//! generator, so shrinking one part of a schedule barely affects the rest.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use agora_broadcast::MemberId;
use rand::SeedableRng;
use rand::rngs::SmallRng;

/// The site of a random decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Site {
    /// The nth message on a link.
    Message { from: MemberId, to: MemberId, number: u64 },
    /// A member's nth write of a promise or an acceptance.
    EpochWrite { node: MemberId, number: u64 },
    /// A member's nth other decision.
    Decision { node: MemberId, number: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The delay factor of each copy of a message. Empty if it is lost.
    Copies(Vec<u32>),
    /// The member crashes after this time.
    Crash(Duration),
    /// The member's disk is lost after this time.
    LoseDisk(Duration),
}

pub struct Faults {
    seed: u64,
    given: Option<BTreeMap<Site, Fault>>,
    /// The faults injected in this run.
    pub injected: BTreeMap<Site, Fault>,
}

impl Faults {
    pub fn drawn(seed: u64) -> Self {
        Faults { seed, given: None, injected: BTreeMap::new() }
    }

    /// Injects only these faults. Other decisions, such as delays, still come from the seed.
    pub fn given(seed: u64, faults: BTreeMap<Site, Fault>) -> Self {
        Faults { seed, given: Some(faults), injected: BTreeMap::new() }
    }

    /// Stops injecting faults.
    pub fn stop(&mut self) {
        self.given = Some(BTreeMap::new());
    }

    pub fn rng(&self, site: Site) -> SmallRng {
        let mut hasher = DefaultHasher::new();
        (self.seed, site).hash(&mut hasher);
        SmallRng::seed_from_u64(hasher.finish())
    }

    /// The fault at a site: replayed if a list was given, and otherwise drawn.
    pub fn at(&mut self, site: Site, draw: impl FnOnce(&mut SmallRng) -> Option<Fault>) -> Option<Fault> {
        let fault = match &self.given {
            Some(given) => given.get(&site).cloned(),
            None => draw(&mut self.rng(site)),
        }?;
        self.injected.insert(site, fault.clone());
        Some(fault)
    }
}
