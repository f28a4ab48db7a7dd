//! The global allocator of all programs but `buyer` and `seller`. Message handling allocates constantly, and
//! the system allocator took a tenth of the CPU time.

use mimalloc::MiMalloc;

use crate::Role;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Milliseconds for which a product node's mimalloc keeps freed memory (ten times as long for large blocks).
/// It is an environment variable because no safe API sets it.
///
/// Where the kernel always uses huge pages, each purge splits one. With the default of 10, a grown state ends up
/// in small pages, which slows search. The cost is a quarter more memory at a million items.
const PURGE_DELAY: (&str, &str) = ("MIMALLOC_PURGE_DELAY", "2000");

/// The environment variable and value to set when spawning a process of this role, unless it is already set.
pub fn allocator_setting(role: Role) -> Option<(&'static str, &'static str)> {
    (role == Role::Product && std::env::var_os(PURGE_DELAY.0).is_none()).then_some(PURGE_DELAY)
}
