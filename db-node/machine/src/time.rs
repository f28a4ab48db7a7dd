//! The only clock that commands see.

/// Log time in milliseconds. It starts as Unix time, follows elapsed time, and never goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);
