//! Loss, duplication and reordering of the broadcast's messages.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use super::{HAS_FAULTS, LOSES_ONCE, ORDERS};

/// Faults that a customer node injects into its messages to peers. It is the cluster file's `[links]`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LinkFaults {
    /// The share of messages that are lost, 0 to 0.9.
    pub loss: f64,
    /// The share of messages that are sent twice, 0 to 1.
    pub duplication: f64,
    /// Maximum random delay of a message, which also reorders messages.
    pub delay_ms_max: u64,
    /// Seeds the faults.
    pub seed: u64,
}

impl Default for LinkFaults {
    fn default() -> Self {
        LinkFaults { loss: 0.0, duplication: 0.0, delay_ms_max: 0, seed: 1 }
    }
}

/// Draws the faults of one link: those of the cluster file, and those that a launcher adds.
pub struct Injector {
    configured: LinkFaults,
    random: StdRng,
}

impl Injector {
    /// Each link has its own random sequence.
    pub fn new(configured: LinkFaults, from: usize, to: usize) -> Self {
        let link = (from as u64) << 32 | to as u64;
        let random = StdRng::seed_from_u64(configured.seed ^ link.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        Injector { configured, random }
    }

    /// Whether a message may meet a fault.
    #[inline]
    pub fn is_active(&self) -> bool {
        let LinkFaults { loss, duplication, delay_ms_max, .. } = self.configured;
        HAS_FAULTS.load(Relaxed) || loss > 0.0 || duplication > 0.0 || delay_ms_max > 0
    }

    /// One delay for each copy of the next message; none if it is lost.
    pub fn copies(&mut self, has_data: bool) -> impl Iterator<Item = Duration> {
        let (orders, own) = (ORDERS.borrow(), self.configured);
        let added = orders.faults.messages.get(&orders.me).copied().unwrap_or_default();
        let is_lost = self.random.random_bool((own.loss + added.loss).clamp(0.0, 1.0))
            || has_data && LOSES_ONCE.swap(false, Relaxed);
        let is_doubled = self.random.random_bool((own.duplication + added.duplication).clamp(0.0, 1.0));
        let longest = Duration::from_millis(own.delay_ms_max + added.delay_ms_max);
        let delays = [(); 2].map(|()| self.random.random_range(Duration::ZERO..=longest));
        delays.into_iter().take(if is_lost { 0 } else { 1 + usize::from(is_doubled) })
    }
}
