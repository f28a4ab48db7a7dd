//! Facts about an item that the index holds like words, so that a filter on one is a list and reads no rows.

use std::fmt::Write;

use super::terms::{Field, each_term};
use super::words::Word;
use crate::rows::details::Details;
use crate::rows::item::{Condition, Item};

#[derive(Clone, Copy)]
pub enum Mark {
    /// One of its words begins with this ASCII letter or digit. Such a prefix would expand to far too many words.
    Initial(char),
    /// The number of words in its title, or else in its name.
    Length(usize),
    Condition(Condition),
    Seller(u64),
}

impl Mark {
    pub fn word(self) -> Word {
        let mut word = Word::new();
        // Writing to a string cannot fail.
        let _ = match self {
            Mark::Initial(initial) => word.write_char(initial),
            Mark::Length(words) => write!(word, "#{words}"),
            Mark::Condition(condition) => write!(word, "+{condition:?}"),
            Mark::Seller(seller) => write!(word, "@{seller}"),
        };
        word
    }
}

pub fn initial(word: &str) -> Option<char> {
    word.chars().next().filter(char::is_ascii_alphanumeric)
}

/// Visits the terms of an item, and its marks.
pub fn each_entry(item: &Item, details: Option<&Details>, mut visit: impl FnMut(Field, &str)) {
    let mut initials = Word::new();
    let length = each_term(item, details, |field, word| {
        initials.extend(initial(word).filter(|initial| !initials.contains(*initial)));
        visit(field, word);
    });
    let others = [Mark::Length(length), Mark::Condition(item.condition), Mark::Seller(item.seller)];
    initials.chars().map(Mark::Initial).chain(others).for_each(|mark| visit(Field::Mark, &mark.word()));
}
