//! Admission control: limits the number and size of a node's calls in flight. Callers never wait, so counters
//! suffice.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The remaining capacity.
pub(super) struct Admission {
    calls: AtomicUsize,
    bytes: AtomicUsize,
}

/// One call's share of the capacity, released on drop.
pub(super) struct Permit {
    admission: Arc<Admission>,
    bytes: usize,
}

impl Admission {
    pub(super) fn new(calls: usize, bytes: usize) -> Arc<Admission> {
        Arc::new(Admission { calls: calls.into(), bytes: bytes.into() })
    }

    /// `None` if either limit would be exceeded.
    pub(super) fn try_admit(self: &Arc<Self>, bytes: usize) -> Option<Permit> {
        let take =
            |free: &AtomicUsize, wanted| free.fetch_update(Relaxed, Relaxed, |free| free.checked_sub(wanted));
        take(&self.calls, 1).ok()?;
        let mut permit = Permit { admission: Arc::clone(self), bytes: 0 };
        take(&self.bytes, bytes).ok()?;
        permit.bytes = bytes;
        Some(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.admission.bytes.fetch_add(self.bytes, Relaxed);
        self.admission.calls.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_and_finished_calls_leak_no_capacity() {
        let admission = Admission::new(2, 10);
        let first = admission.try_admit(6).unwrap();
        assert!(admission.try_admit(5).is_none(), "too many bytes");
        let second = admission.try_admit(3).unwrap();
        assert!(admission.try_admit(1).is_none(), "too many calls");
        drop((first, second));
        assert_eq!((admission.calls.load(Relaxed), admission.bytes.load(Relaxed)), (2, 10));
    }
}
