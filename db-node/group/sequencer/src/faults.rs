//! Fault injection for outgoing messages: loss, duplication and delay.

use std::time::Duration;

use agora_sabotage::Messages;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// Faults to inject into outgoing messages. The default is none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LinkFaults {
    /// The share of messages that are lost, 0 to 1.
    pub loss: f64,
    /// The share of messages that are sent twice, 0 to 1.
    pub duplication: f64,
    /// Upper bound of each message's random delay, which also reorders messages.
    pub delay_max: Duration,
    /// Seed of the random number generator.
    pub seed: u64,
}

impl LinkFaults {
    /// Whether all faults are disabled.
    pub(crate) fn are_none(&self) -> bool {
        self.loss <= 0.0 && self.duplication <= 0.0 && self.delay_max.is_zero()
    }
}

/// Draws the faults of one link.
pub(crate) struct Injector {
    faults: LinkFaults,
    random: StdRng,
}

impl Injector {
    /// Each link has its own random sequence.
    pub(crate) fn new(faults: LinkFaults, from: usize, to: usize) -> Self {
        let link = (from as u64) << 32 | to as u64;
        let random = StdRng::seed_from_u64(faults.seed ^ link.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        Injector { faults, random }
    }

    pub(crate) fn is_active(&self) -> bool {
        !self.faults_now().are_none()
    }

    /// The configured faults plus those set at run time through `agora_sabotage`.
    fn faults_now(&self) -> LinkFaults {
        let Messages { loss_percent, duplication_percent, delay_ms } = agora_sabotage::messages();
        LinkFaults {
            loss: self.faults.loss + f64::from(loss_percent) / 100.0,
            duplication: self.faults.duplication + f64::from(duplication_percent) / 100.0,
            delay_max: self.faults.delay_max + Duration::from_millis(delay_ms),
            ..self.faults
        }
    }

    /// One delay for each copy of the next message; none if it is lost.
    pub(crate) fn next(&mut self) -> impl Iterator<Item = Duration> + use<> {
        let faults = self.faults_now();
        let share = |share: f64| share.clamp(0.0, 1.0);
        let lost = self.random.random_bool(share(faults.loss));
        let doubled = self.random.random_bool(share(faults.duplication));
        let mut delay = || self.random.random_range(Duration::ZERO..=faults.delay_max);
        let delays = [delay(), delay()];
        delays.into_iter().take(if lost { 0 } else { 1 + usize::from(doubled) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_occur_at_the_configured_rates() {
        let faults =
            LinkFaults { loss: 0.2, duplication: 0.1, delay_max: Duration::from_millis(20), seed: 7 };
        let mut injector = Injector::new(faults.clone(), 0, 1);
        let draws: Vec<Vec<Duration>> = (0..10_000).map(|_| injector.next().collect()).collect();
        let share = |copies: usize| draws.iter().filter(|f| f.len() == copies).count() as f64 / 10_000.0;
        assert!((share(0) - 0.2).abs() < 0.02 && (share(2) - 0.08).abs() < 0.02);
        assert!(draws.iter().flatten().all(|delay| *delay <= faults.delay_max));
        let mut again = Injector::new(faults, 0, 1);
        assert!(draws.iter().all(|f| again.next().eq(f.iter().copied())), "the same seed, the same faults");
    }
}
