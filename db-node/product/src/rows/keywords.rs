//! An item's keywords, packed into one string to save memory.

use std::borrow::Cow;

use agora_proto::keyword::{are_same, folded};
use serde::{Deserialize, Serialize};
use smallstr::SmallString;

/// Cannot occur in a keyword, since validation rejects control characters.
const SEPARATOR: char = '\n';

/// Keywords in their original spelling, without duplicates under [`agora_proto::keyword`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keywords(SmallString<[u8; 32]>);

impl Keywords {
    /// Keeps the first spelling of each keyword. The words must have been validated.
    pub fn distinct(words: &[String]) -> Self {
        let mut distinct = Keywords::default();
        for word in words {
            if !distinct.iter().any(|seen| are_same(seen, word)) {
                if !distinct.is_empty() {
                    distinct.0.push(SEPARATOR);
                }
                distinct.0.push_str(word);
            }
        }
        distinct
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// In the original spelling and order.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split(SEPARATOR).filter(|word| !word.is_empty())
    }

    /// The distinct folded forms, for comparison and indexing.
    pub fn folded(&self) -> impl Iterator<Item = Cow<'_, str>> {
        let are_plain = self.0.bytes().all(is_plain);
        self.iter().enumerate().filter_map(move |(before, word)| match are_plain {
            true => Some(Cow::Borrowed(word)),
            // A row stored under an older folding may hold words that are now equal.
            false => (!self.iter().take(before).any(|seen| are_same(seen, word))).then(|| folded(word)),
        })
    }

    /// Folded and sorted: equal for equal sets.
    pub(crate) fn as_set(&self) -> Vec<Cow<'_, str>> {
        let mut set: Vec<_> = self.folded().collect();
        set.sort_unstable();
        set
    }
}

/// Whether folding leaves this byte unchanged at any position.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_uppercase() && byte != b' '
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keywords(words: &[&str]) -> Keywords {
        Keywords::distinct(&words.iter().map(|word| (*word).to_string()).collect::<Vec<_>>())
    }

    #[test]
    fn the_first_spelling_is_kept() {
        let some = keywords(&["Red", "SHOE", "red", "shoe", "ÄRMEL", "ärmel"]);
        assert_eq!(some.iter().collect::<Vec<_>>(), ["Red", "SHOE", "ÄRMEL"]);
        assert_eq!(some.as_set(), ["red", "shoe", "ärmel"]);
    }

    #[test]
    fn words_that_were_stored_as_two_count_once() {
        for (stored, word) in [("Straße\nSTRASSE", "strasse"), ("lamp\n lamp", "lamp")] {
            assert_eq!(Keywords(stored.into()).as_set(), [word]);
        }
    }

    #[test]
    fn an_empty_list_has_no_keywords() {
        assert_eq!(keywords(&[]).iter().count(), 0);
        assert!(keywords(&[]).as_set().is_empty());
    }
}
