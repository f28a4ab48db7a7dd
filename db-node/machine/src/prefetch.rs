//! Software prefetching.
//!
//! Cache misses dominate in a large state, but a CPU can overlap about twenty of them. So work on many keys
//! runs in passes, each of which prefetches what the next one reads.

const CACHE_LINE_BYTES: usize = 64;

/// Hints that a value or slice will be read soon. Does not block or follow pointers.
#[inline(always)]
pub fn prefetch<T: ?Sized>(value: &T) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    let before = start.addr() % CACHE_LINE_BYTES;
    for offset in (0..before + size_of_val(value)).step_by(CACHE_LINE_BYTES) {
        branches::prefetch_read_data::<u8, 0>(start.wrapping_sub(before).wrapping_add(offset));
    }
}
