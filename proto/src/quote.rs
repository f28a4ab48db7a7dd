//! What a buyer saw in their cart. Every cart carries a quote, a purchase hands it back, and the databases refuse the
//! purchase if it no longer holds.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest, Sha256};

use crate::common::ItemId;
use crate::v1::product::Condition;

/// Written as `SAVED_VERSION-TERMS`. The default matches no cart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quote {
    /// The version of the saved cart of which this cart is a copy, or else 0. The customer database checks it.
    pub saved_version: u64,
    /// The [`terms`] of the lines, which the product database checks.
    pub terms: [u8; 16],
}

/// All that a cart shows of a line, but for the stock.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the item's fields of these names")]
pub struct QuotedLine<'a> {
    pub item: ItemId,
    pub quantity: u32,
    pub price_cents: u64,
    pub condition: Condition,
    pub name: &'a str,
    pub title: &'a str,
    pub image_url: &'a str,
}

/// Hashes lines that are in order of item id. A seller chooses the texts, so the hash must resist collisions. The
/// product database computes it, so a change needs a new cluster version.
pub fn terms<'a>(lines: impl IntoIterator<Item = QuotedLine<'a>>) -> [u8; 16] {
    let mut hash = Sha256::new();
    for QuotedLine { item, quantity, price_cents, condition, name, title, image_url } in lines {
        let texts = [name, title, image_url];
        let numbers = [item.category.into(), item.number, quantity.into(), price_cents, condition as u64];
        for number in numbers.into_iter().chain(texts.map(|text| text.len() as u64)) {
            hash.update(number.to_be_bytes());
        }
        texts.iter().for_each(|text| hash.update(text));
    }
    let hash = hash.finalize();
    std::array::from_fn(|index| hash[index])
}

impl fmt::Display for Quote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:032x}", self.saved_version, u128::from_be_bytes(self.terms))
    }
}

/// The error for a text that no cart has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not the quote of a cart")]
pub struct ParseQuoteError;

impl FromStr for Quote {
    type Err = ParseQuoteError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = || {
            let (version, terms) = text.split_once('-').filter(|(_, terms)| terms.len() == 32)?;
            let terms = u128::from_str_radix(terms, 16).ok()?.to_be_bytes();
            Some(Quote { saved_version: version.parse().ok()?, terms })
        };
        read().ok_or(ParseQuoteError)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const VASE: QuotedLine<'_> = QuotedLine {
        item: ItemId { category: 3, number: 17 },
        quantity: 2,
        price_cents: 2490,
        condition: Condition::New,
        name: "Blue vase",
        title: "",
        image_url: "",
    };

    #[test]
    fn every_difference_that_a_buyer_could_see_changes_the_terms() {
        let carts = [
            vec![],
            vec![VASE],
            vec![VASE, QuotedLine { item: ItemId { category: 3, number: 18 }, ..VASE }],
            vec![QuotedLine { item: ItemId { category: 4, number: 17 }, ..VASE }],
            vec![QuotedLine { quantity: 1, price_cents: 4980, ..VASE }],
            vec![QuotedLine { price_cents: 2491, ..VASE }],
            vec![QuotedLine { condition: Condition::Used, ..VASE }],
            vec![QuotedLine { name: "Blue", title: " vase", ..VASE }],
            vec![QuotedLine { title: "/a.png", ..VASE }],
            vec![QuotedLine { image_url: "/a.png", ..VASE }],
        ];
        let count = carts.len();
        assert_eq!(std::collections::BTreeSet::from(carts.map(terms)).len(), count);
    }

    #[test]
    fn the_hash_is_that_of_cluster_version_13() {
        assert_eq!(
            Quote { saved_version: 4, terms: terms([VASE]) }.to_string(),
            "4-5157f7414b51b44540feb275c9239b85"
        );
    }

    proptest! {
        #[test]
        fn a_quote_is_read_back_whole_and_never_cut(saved_version: u64, terms: [u8; 16], cut in 1..32usize) {
            let text = Quote { saved_version, terms }.to_string();
            prop_assert_eq!(text.parse(), Ok(Quote { saved_version, terms }));
            prop_assert_eq!(text[..text.len() - cut].parse::<Quote>(), Err(ParseQuoteError));
        }
    }
}
