//! The limits that every server enforces. Lengths count Unicode characters unless the name says bytes.

use std::time::Duration;

/// Longest item name.
pub const ITEM_NAME_CHARS: usize = 32;
/// Maximum keywords in an item or a search.
pub const KEYWORDS: usize = 5;
/// Longest keyword.
pub const KEYWORD_CHARS: usize = 8;
/// Longest text of a search.
pub const SEARCH_TEXT_CHARS: usize = 128;
/// Texts in one search for a seller's items that are like them.
pub const LIKE_TEXTS: usize = 128;
/// Longest username.
pub const USERNAME_CHARS: usize = 32;
/// Longest display name.
pub const DISPLAY_NAME_CHARS: usize = 32;
/// Shortest and longest password, at the frontends; the databases know only its hash.
pub const PASSWORD_CHARS: std::ops::RangeInclusive<usize> = 1..=128;
/// Longest PHC string of a password hash.
pub const PASSWORD_HASH_BYTES: usize = 256;
/// Largest category.
pub const CATEGORY_MAX: u32 = i32::MAX as u32;
/// Highest price of a unit: a hundred million, in any currency.
pub const PRICE_MAX_CENTS: u64 = 10_000_000_000;
/// Maximum units of an item, on sale or added at once.
pub const UNITS_MAX: u64 = 1_000_000_000;
/// Maximum lines in a cart.
pub const CART_LINES: usize = 100;
/// Maximum units in a cart line.
pub const CART_LINE_UNITS: u32 = 1_000_000;
/// Maximum page size of any listing.
pub const PAGE_ITEMS_MAX: u32 = 100;
/// Default page size.
pub const PAGE_ITEMS_DEFAULT: u32 = 20;
/// Longest `Idempotency-Key`.
pub const IDEMPOTENCY_KEY_CHARS: usize = 255;
/// Largest command or query that a database node accepts.
pub const COMMAND_BYTES: usize = 64 * 1024;
/// Idle timeout of a session. A session never expires earlier, and at most 30 s later.
pub const SESSION_IDLE: Duration = Duration::from_secs(5 * 60);
/// Maximum lag of a session's recorded use behind its last use. Together with clock error, it stays within
/// the 30 s tolerance of [`SESSION_IDLE`].
pub const SESSION_TOUCH_AFTER: Duration = Duration::from_secs(20);
/// How long a frontend caches a session lookup, for calls whose session the customer database checks anyway.
pub const SESSION_KNOWN: Duration = Duration::from_secs(5);
/// How long an uncommitted reservation holds stock. Including the sweep interval, the stock is back on sale
/// within the guaranteed minute.
pub const RESERVATION_HOLD: Duration = Duration::from_secs(55);
/// How long a frontend owns a purchase before another may finish it. Longer than a request, yet short enough
/// to finish within a minute even if the first successor also crashes.
pub const PURCHASE_LEASE: Duration = Duration::from_secs(20);
/// Maximum unfinished purchases leased by one claim.
pub const PURCHASES_CLAIMED: u32 = 16;
/// Minimum retention of an ended reservation, and the delay before `GetOver` reports an ended purchase. A
/// concurrent run of the saga, which takes under 20 s, must still find the reservation.
pub const RESERVATION_KEPT: Duration = Duration::from_secs(10 * 60);
/// Maximum purchases in one `ListSold`, `GetOver` or `ForgetSold`.
pub const PURCHASES_AT_ONCE: u32 = 1000;
/// Longest payment authorization id.
pub const AUTHORIZATION_ID_CHARS: usize = 128;
/// How long the deduplication table keeps a response.
pub const ANSWER_KEPT: Duration = Duration::from_secs(24 * 60 * 60);
/// Longest street of a delivery address, over all its lines.
pub(crate) const ADDRESS_STREET_CHARS: usize = 255;
/// Longest other field of a delivery address.
pub(crate) const ADDRESS_FIELD_CHARS: usize = 128;
/// Longest tracking note.
pub const TRACKING_CHARS: usize = 255;
/// Longest SKU.
pub const SKU_CHARS: usize = 64;
/// Longest item title.
pub const TITLE_CHARS: usize = 255;
/// Longest item description.
pub const DESCRIPTION_CHARS: usize = 8_000;
/// Maximum tags of an item.
pub const TAGS: usize = 50;
/// Longest tag.
pub const TAG_CHARS: usize = 64;
/// Longest image URL.
pub const IMAGE_URL_CHARS: usize = 2_048;
/// Longest category name.
pub const CATEGORY_NAME_CHARS: usize = 255;
/// How long a seller's order events are kept.
pub const EVENT_KEPT: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// The longest that a call may wait for an order event.
pub const EVENT_WAIT_MAX: Duration = Duration::from_secs(30);

/// The cluster version of the last release. Frontends send its commands, and so are ready only from it on.
pub const RELEASED_CLUSTER_VERSION: u32 = 12;
/// The most entries in one part of a node's log, as `inspect` reads it.
pub const LOG_PART_ENTRIES: u32 = 50;
