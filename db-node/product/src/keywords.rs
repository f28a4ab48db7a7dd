//! An item's keywords: few, short, and all of them in one text, because there are millions of them.

use std::borrow::Cow;

use agora_proto::keyword::{are_same, folded};
use serde::{Deserialize, Serialize};
use smallstr::SmallString;

/// What stands between two keywords. No keyword contains it, because control characters are refused.
const SEPARATOR: char = '\n';

/// Keywords as their seller wrote them, in which each counts once ([`agora_proto::keyword`]).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keywords(SmallString<[u8; 32]>);

impl Keywords {
    /// Of these words, which were validated; of words that are the same the first stays.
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

    /// As they were written, in the order they were given.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split(SEPARATOR).filter(|word| !word.is_empty())
    }

    /// How they are compared, and searched.
    pub fn folded(&self) -> impl Iterator<Item = Cow<'_, str>> {
        let are_plain = self.0.bytes().all(is_plain);
        self.iter().enumerate().filter_map(move |(before, word)| match are_plain {
            true => Some(Cow::Borrowed(word)),
            // An item that was listed by earlier rules may have words that were not the same then.
            false => (!self.iter().take(before).any(|seen| are_same(seen, word))).then(|| folded(word)),
        })
    }

    /// Folded and sorted: equal for equal sets.
    pub fn as_set(&self) -> Vec<Cow<'_, str>> {
        let mut set: Vec<_> = self.folded().collect();
        set.sort_unstable();
        set
    }
}

/// Whether a byte is a character that folding leaves as it is, wherever it stands.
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
    fn of_equal_words_the_first_stays() {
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
    fn none_are_none() {
        assert_eq!(keywords(&[]).iter().count(), 0);
        assert!(keywords(&[]).as_set().is_empty());
    }
}
