//! A concurrency limit with a per-address share, for requests, purchases, logins and connections.
//!
//! One address gets at most four fifths of the permits, however many sessions it has.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Client;

/// Counts the permits in use.
pub struct ConcurrencyLimit {
    each: usize,
    total: usize,
    taken: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    total: usize,
    /// Only addresses that hold a permit.
    by_address: HashMap<Client, usize>,
}

impl ConcurrencyLimit {
    /// Allows `each` permits per address (at least one), and a quarter more in total.
    pub fn new(each: usize) -> Arc<Self> {
        let each = each.max(1);
        Arc::new(ConcurrencyLimit {
            each,
            total: each.saturating_add(each.div_ceil(4)),
            taken: Mutex::default(),
        })
    }

    /// `None` if the address has its share, or all permits are in use.
    pub fn try_acquire(self: &Arc<Self>, address: Client) -> Option<Permit> {
        let mut taken = self.taken.lock();
        if taken.total >= self.total {
            return None;
        }
        let by_address = taken.by_address.entry(address).or_default();
        if *by_address >= self.each {
            return None;
        }
        *by_address += 1;
        taken.total += 1;
        Some(Permit { limit: Arc::clone(self), address, in_use: taken.total })
    }
}

/// Released on drop.
pub struct Permit {
    limit: Arc<ConcurrencyLimit>,
    address: Client,
    in_use: usize,
}

impl Permit {
    /// The number of permits in use when this one was acquired, including itself.
    pub fn in_use(&self) -> usize {
        self.in_use
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.limit.taken.lock();
        taken.total -= 1;
        if let Some(by_address) = taken.by_address.get_mut(&self.address) {
            *by_address -= 1;
            if *by_address == 0 {
                taken.by_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_take_all_permits() {
        let (limit, one, other) = (ConcurrencyLimit::new(4), Client::of("one"), Client::of("other"));
        let mut taken: Vec<_> = (0..4).map(|_| limit.try_acquire(one).unwrap()).collect();
        assert!(limit.try_acquire(one).is_none());
        let last = limit.try_acquire(other).unwrap();
        assert_eq!((taken[0].in_use(), last.in_use()), (1, 5));
        assert!(
            limit.try_acquire(other).is_none() && limit.try_acquire(Client::of("third")).is_none(),
            "all are taken"
        );
        taken.pop();
        let again = limit.try_acquire(other).unwrap();
        drop((taken, last, again));
        let left = limit.taken.lock();
        assert!(left.total == 0 && left.by_address.is_empty(), "idle addresses are removed");
    }
}
