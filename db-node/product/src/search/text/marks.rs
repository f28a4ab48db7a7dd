//! Facts about an item that the index holds like words, so that a filter on one is a list and reads no rows.

use std::fmt::Write;

use super::terms::{Field, each_term};
use super::words::Word;
use crate::rows::details::Details;
use crate::rows::item::{Condition, Item};

/// A prefix this short would expand to far too many words, so it has a list of its own.
pub const SHORT_PREFIX_BYTES: usize = 2;

#[derive(Clone, Copy)]
pub enum Mark<'a> {
    /// One of its words begins with this short prefix.
    Prefix(&'a str),
    /// The number of words in its title, or else in its name.
    Length(usize),
    Condition(Condition),
    Seller(u64),
}

impl Mark<'_> {
    pub fn word(self) -> Word {
        let mut word = Word::new();
        // Writing to a string cannot fail.
        let _ = match self {
            Mark::Prefix(prefix) => word.write_char('^').and(word.write_str(prefix)),
            Mark::Length(words) => write!(word, "#{words}"),
            Mark::Condition(condition) => write!(word, "+{condition:?}"),
            Mark::Seller(seller) => write!(word, "@{seller}"),
        };
        word
    }
}

/// Visits the terms of an item, and its marks.
pub fn each_entry(item: &Item, details: Option<&Details>, mut visit: impl FnMut(Field, &str)) {
    let mut prefixes = Vec::new();
    let length = each_term(item, details, |field, word| {
        prefixes.extend((1..=SHORT_PREFIX_BYTES).filter_map(|end| word.get(..end)).map(Word::from));
        visit(field, word);
    });
    prefixes.sort_unstable();
    prefixes.dedup();
    let others = [Mark::Length(length), Mark::Condition(item.condition), Mark::Seller(item.seller)];
    let marks = prefixes.iter().map(|prefix| Mark::Prefix(prefix)).chain(others);
    marks.for_each(|mark| visit(Field::Mark, &mark.word()));
}
