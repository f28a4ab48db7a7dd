//! Has the processor fetch from memory what is needed soon.
//!
//! In a large state most of the time goes to waiting for memory. A processor waits for some twenty places at once as long as for
//! one, if it hears of them in time: so work on many keys is done in passes, each of which asks for what the next one reads.

const CACHE_LINE_BYTES: usize = 64;

/// Begins to fetch all of a value or a slice, but not what it points to. It does not wait, and changes nothing.
#[inline(always)]
pub fn prefetch<T: ?Sized>(value: &T) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    let before = start.addr() % CACHE_LINE_BYTES;
    for offset in (0..before + size_of_val(value)).step_by(CACHE_LINE_BYTES) {
        branches::prefetch_read_data::<u8, 0>(start.wrapping_sub(before).wrapping_add(offset));
    }
}
