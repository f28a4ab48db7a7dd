//! The bound on what a node has under way: calls, and their bytes. Nobody waits for room, so counting is all that it takes.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// What is still free.
pub(super) struct Room {
    calls: AtomicUsize,
    bytes: AtomicUsize,
}

/// The room of one call, until this is dropped.
pub(super) struct Place {
    room: Arc<Room>,
    bytes: usize,
}

impl Room {
    pub(super) fn new(calls: usize, bytes: usize) -> Arc<Room> {
        Arc::new(Room { calls: calls.into(), bytes: bytes.into() })
    }

    /// A place for a call of this size, if there is one.
    pub(super) fn place(self: &Arc<Self>, bytes: usize) -> Option<Place> {
        let take =
            |free: &AtomicUsize, wanted| free.fetch_update(Relaxed, Relaxed, |free| free.checked_sub(wanted));
        take(&self.calls, 1).ok()?;
        let mut place = Place { room: Arc::clone(self), bytes: 0 };
        take(&self.bytes, bytes).ok()?;
        place.bytes = bytes;
        Some(place)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.room.bytes.fetch_add(self.bytes, Relaxed);
        self.room.calls.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_finds_no_place_takes_nothing_and_who_leaves_gives_all_back() {
        let room = Room::new(2, 10);
        let first = room.place(6).unwrap();
        assert!(room.place(5).is_none(), "too many bytes");
        let second = room.place(3).unwrap();
        assert!(room.place(1).is_none(), "too many calls");
        drop((first, second));
        assert_eq!((room.calls.load(Relaxed), room.bytes.load(Relaxed)), (2, 10));
    }
}
