//! Opaque pagination cursors.
//!
//! A cursor is the hex of a version, the kind of listing, a position, and a checksum over these and the
//! listing's filter. The checksum catches typos and cursors of other listings. It is not a MAC: a forged
//! cursor only seeks within results that the caller may read anyway.

use agora_proto::key_hash;

use crate::problem::Problem;

const VERSION: u8 = 1;
const CHECK_BYTES: usize = 6;
const BYTES: usize = 2 + 2 * 8 + CHECK_BYTES;

/// Which listing a cursor belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    /// A search. Its pages belong to one category and one set of keywords.
    Search = 1,
    /// A seller's own items.
    OwnItems = 2,
    /// A buyer's purchases.
    Purchases = 3,
    /// A seller's sales.
    Sales = 4,
    /// The named categories.
    Categories = 5,
    /// A search from the lowest price.
    CheapestFirst = 6,
    /// A search from the highest price.
    DearestFirst = 7,
    /// A seller's order events.
    Events = 8,
}

/// A sort key, which each listing interprets.
pub type Position = (u64, u64);

/// `filter` identifies the query, and must be the same for all of its pages.
pub fn encode(listing: Listing, filter: &[u8], position: Position) -> String {
    let mut bytes = Vec::with_capacity(BYTES);
    bytes.extend([VERSION, listing as u8]);
    bytes.extend(position.0.to_be_bytes());
    bytes.extend(position.1.to_be_bytes());
    let check = key_hash(&[b"cursor", &bytes, filter]);
    bytes.extend(&check[..CHECK_BYTES]);
    let mut text = String::with_capacity(2 * BYTES);
    for byte in bytes {
        for digit in [byte >> 4, byte & 15] {
            text.extend(char::from_digit(digit.into(), 16));
        }
    }
    text
}

/// Fails unless the cursor was encoded with the same listing and filter.
pub fn decode(listing: Listing, filter: &[u8], text: &str) -> Result<Position, Problem> {
    read(text)
        .filter(|position| encode(listing, filter, *position) == text)
        .ok_or_else(|| Problem::field("cursor", "this is not the next_cursor of a page of this listing"))
}

fn read(text: &str) -> Option<Position> {
    let digits = text.as_bytes();
    if digits.len() != 2 * BYTES || !digits.is_ascii() {
        return None;
    }
    let number = |from: usize| u64::from_str_radix(text.get(from..from + 16)?, 16).ok();
    Some((number(4)?, number(20)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LISTINGS: [Listing; 3] = [Listing::Search, Listing::OwnItems, Listing::Purchases];

    proptest! {
        #[test]
        fn a_cursor_round_trips(a: u64, b: u64, n in 0_usize..3, filter: Vec<u8>) {
            prop_assert_eq!(decode(LISTINGS[n], &filter, &encode(LISTINGS[n], &filter, (a, b))), Ok((a, b)));
        }

        #[test]
        fn a_cursor_with_one_other_character_is_refused(a: u64, b: u64, at in 0..2 * BYTES, other in "[0-9a-fA-F ]") {
            let cursor = encode(Listing::Search, b"", (a, b));
            let mut changed = cursor.clone();
            changed.replace_range(at..=at, &other);
            prop_assume!(changed != cursor);
            prop_assert!(decode(Listing::Search, b"", &changed).is_err());
        }

        #[test]
        fn no_text_makes_it_panic(text in "\\PC{0,60}") {
            prop_assert!(decode(Listing::Search, b"", &text).is_err());
        }
    }

    #[test]
    fn a_cursor_of_another_listing_or_another_search_is_refused() {
        let cursor = encode(Listing::Search, b"lamps", (1, 2));
        for (listing, filter) in [(Listing::OwnItems, &b"lamps"[..]), (Listing::Search, b"chairs")] {
            let problem = decode(listing, filter, &cursor).unwrap_err();
            assert_eq!((problem.code(), problem.at_fault()), ("invalid_field", Some("cursor")));
        }
    }
}
