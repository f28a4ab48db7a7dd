//! Delays incoming commands while a consistent cut is taken.
//!
//! A fair read-write lock: a command in flight is a reader and a hold is a writer. A hold's deadline counts from its arrival, so
//! however many holds queue up, a command waits no longer than the longest of them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedRwLockReadGuard, RwLock};

/// Kept by a command while it is in flight.
pub(super) type Pass = OwnedRwLockReadGuard<()>;

#[derive(Clone, Default)]
pub(super) struct Gate(Arc<RwLock<()>>);

impl Gate {
    /// `None` during a hold.
    pub(super) fn try_pass(&self) -> Option<Pass> {
        Arc::clone(&self.0).try_read_owned().ok()
    }

    pub(super) async fn pass(&self) -> Pass {
        Arc::clone(&self.0).read_owned().await
    }

    /// Delays new commands for `duration`, or until dropped. Calls `drained` once none is in flight.
    pub(super) async fn hold(&self, duration: Duration, drained: impl FnOnce()) {
        let hold = async {
            let _exclusive = self.0.write().await;
            drained();
            std::future::pending::<()>().await;
        };
        let _expired = tokio::time::timeout(duration, hold).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_hold_drains_commands_in_flight_and_delays_new_ones_until_it_is_dropped() {
        let (gate, drained) = (Gate::default(), Cell::new(false));
        let in_flight = gate.try_pass().unwrap();
        let mut hold = Box::pin(gate.hold(Duration::from_secs(3600), || drained.set(true)));
        assert!(poll!(&mut hold).is_pending() && !drained.get());
        assert!(gate.try_pass().is_none());
        drop(in_flight);
        assert!(poll!(&mut hold).is_pending() && drained.get());
        let mut delayed = Box::pin(gate.pass());
        assert!(poll!(&mut delayed).is_pending());
        drop(hold);
        assert!(poll!(&mut delayed).is_ready());
    }

    #[tokio::test]
    async fn a_hold_expires_even_if_it_never_drains() {
        let gate = Gate::default();
        let _stuck = gate.try_pass().unwrap();
        gate.hold(Duration::from_millis(5), || panic!("a command is in flight")).await;
        assert!(gate.try_pass().is_some());
    }
}
