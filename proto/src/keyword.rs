//! Keyword comparison that ignores case, Unicode normalization form and surrounding white space.
//!
//! This is Unicode's canonical caseless match (section 3.13, D145). It is locale-independent, so the Turkish
//! `ı` does not match `I`.

use std::borrow::Cow;

use caseless::Caseless;
use unicode_normalization::UnicodeNormalization;

// Replicas with different Unicode tables would compute different states from the same log.
const _: () = assert!(
    matches!((caseless::UNICODE_VERSION, unicode_normalization::UNICODE_VERSION), ((16, 0, 0), (18, 0, 0))),
    "another version of Unicode: keep the old folding for older cluster versions, and name the version here"
);

/// Returns the canonical form of a keyword. Lowercase ASCII is borrowed.
pub fn folded(word: &str) -> Cow<'_, str> {
    let word = word.trim();
    if !word.is_ascii() {
        Cow::Owned(word.nfd().default_case_fold().nfc().collect())
    } else if word.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(word.to_ascii_lowercase())
    } else {
        Cow::Borrowed(word)
    }
}

/// Whether two keywords have the same canonical form.
pub fn are_same(one: &str, other: &str) -> bool {
    match one.is_ascii() && other.is_ascii() {
        true => one.trim().eq_ignore_ascii_case(other.trim()),
        false => folded(one) == folded(other),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn case_normalization_and_padding_are_ignored() {
        let same = [
            ("Lamp", " lamp "),
            ("Straße", "STRASSE"),
            ("ΟΔΟΣ", "οδοσ"),
            ("οδος", "οδοσ"),
            ("10\u{b5}F", "10\u{3bc}f"),
            ("caf\u{e9}", "CAFE\u{301}"),
        ];
        assert_eq!(same.iter().find(|(one, other)| !are_same(one, other)), None);
        assert!(!are_same("café", "cafe") && !are_same("tea pot", "teapot"));
    }

    proptest! {
        #[test]
        fn ascii_fast_paths_match_the_general_case(one in "[ aAkK\u{212a}ßs]{0,3}", other in "[ aAkK\u{212a}ßs]{0,3}") {
            let same = caseless::canonical_caseless_match_str(one.trim(), other.trim());
            prop_assert_eq!((are_same(&one, &other), folded(&one) == folded(&other)), (same, same));
        }
    }
}
