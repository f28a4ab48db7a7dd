//! Where memory comes from, in all programs but the `buyer` and `seller` command lines. What passes messages on allocates all the time,
//! and with the system's allocator a tenth of the processors' time went there.

use mimalloc::MiMalloc;

use crate::Role;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// What a product node is to have in its environment, unless that says otherwise: no safe function sets it from within.
///
/// For so many milliseconds its allocator keeps memory that was freed, and large blocks ten times as long. Each piece that it gives
/// back splits a huge page, and by default it does so after 10: a state that has grown then lies in small pages, which cost its
/// searches a fifteenth of their speed. In return a million items take a quarter more memory.
const PURGE_DELAY: (&str, &str) = ("MIMALLOC_PURGE_DELAY", "2000");

/// The variable, with its value, that whoever starts a process of this role adds to its own environment for it.
pub fn allocator_setting(role: Role) -> Option<(&'static str, &'static str)> {
    (role == Role::Product && std::env::var_os(PURGE_DELAY.0).is_none()).then_some(PURGE_DELAY)
}
