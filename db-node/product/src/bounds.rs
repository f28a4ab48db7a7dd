//! Bounds on table sizes and on the work of one command. A full table refuses additions with `rate_limited`
//! and never evicts.

/// Maximum items, including removed ones that still have reserved units.
pub const ITEMS_MAX: usize = 20_000_000;
/// Maximum categories ever used. Their counters are permanent, so that no item number is reused. It equals
/// the item bound so that it is no easier to exhaust.
pub const CATEGORIES_MAX: usize = ITEMS_MAX;
/// Maximum named categories.
pub const CATEGORY_NAMES_MAX: usize = 100_000;
/// Maximum size of all item details together.
pub const DETAILS_BYTES_MAX: u64 = 4 << 30;
/// A page with descriptions ends at the item that reaches this size. A full page without them has at most 2.4 MB,
/// so both fit into a gRPC message.
pub(crate) const PAGE_BYTES: usize = 1 << 20;
/// Maximum votes.
pub const VOTES_MAX: usize = 50_000_000;
/// Maximum held reservations. Before cluster version 6, retained ended ones count too.
pub const RESERVATIONS_MAX: usize = 2_000_000;
/// Extra capacity for tombstones of purchases that aborted before reserving, so that a purchase that was
/// refused for lack of capacity can still end.
pub const MARKS_MAX: usize = 1_000_000;
/// Maximum rows of each kind that one sweep deletes.
pub const SWEEP_MOST: usize = 2_000;
/// Expired responses or reservations that a command cleans up for each one it adds. More than one, so that
/// cleanup keeps pace under load without sweeps.
pub const FORGET_ALONG: usize = 2;
