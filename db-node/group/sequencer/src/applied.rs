//! The last applied slot, on which reader threads can block.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use agora_broadcast::Slot;
use parking_lot::{Condvar, Mutex};

/// Clones share the slot.
#[derive(Clone)]
pub(crate) struct Applied {
    inner: Arc<Inner>,
}

struct Inner {
    slot: AtomicU64,
    closed: Mutex<bool>,
    advanced: Condvar,
}

/// The node is stopping, so the slot will never be applied.
pub(crate) struct Closed;

/// Fails all current and future waits when dropped, even by a panic.
pub(crate) struct CloseGuard(Applied);

impl Drop for CloseGuard {
    fn drop(&mut self) {
        *self.0.inner.closed.lock() = true;
        self.0.inner.advanced.notify_all();
    }
}

impl Applied {
    pub(crate) fn new(slot: Slot) -> Self {
        let inner =
            Inner { slot: AtomicU64::new(slot.0), closed: Mutex::new(false), advanced: Condvar::new() };
        Applied { inner: Arc::new(inner) }
    }

    pub(crate) fn slot(&self) -> Slot {
        Slot(self.inner.slot.load(Ordering::Acquire))
    }

    pub(crate) fn advance(&self, slot: Slot) {
        self.inner.slot.fetch_max(slot.0, Ordering::AcqRel);
        // Taking the lock prevents a lost wakeup between a waiter's check and its wait.
        drop(self.inner.closed.lock());
        self.inner.advanced.notify_all();
    }

    pub(crate) fn close_guard(&self) -> CloseGuard {
        CloseGuard(self.clone())
    }

    /// Blocks until `slot` is applied.
    pub(crate) fn wait(&self, slot: Slot) -> Result<(), Closed> {
        if self.slot() >= slot {
            return Ok(());
        }
        let mut closed = self.inner.closed.lock();
        while self.slot() < slot {
            if *closed {
                return Err(Closed);
            }
            self.inner.advanced.wait(&mut closed);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiters_wake_when_the_slot_is_applied_or_on_close() {
        let applied = Applied::new(Slot(4));
        assert!(applied.wait(Slot(4)).is_ok());
        let (early, late) = (applied.clone(), applied.clone());
        let reached = std::thread::spawn(move || early.wait(Slot(6)).is_ok());
        let ended = std::thread::spawn(move || late.wait(Slot(9)).is_ok());
        applied.advance(Slot(5));
        applied.advance(Slot(7));
        assert!(reached.join().unwrap());
        drop(applied.close_guard());
        assert!(!ended.join().unwrap());
    }
}
