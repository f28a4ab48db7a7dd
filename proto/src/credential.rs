//! Normalization of usernames and passwords, based on RFC 8265.
//!
//! The RFC's mappings apply, but not its bans, because existing names contain spaces and symbols. Confusable
//! characters that it bans (compatibility and default-ignorable ones) are mapped away instead.

use caseless::Caseless;
use unicode_normalization::UnicodeNormalization;

use crate::text::is_invisible;

/// The form that all spellings of a username share. A change needs a new cluster version.
pub fn fold_username(name: &str) -> String {
    if name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return name.to_ascii_lowercase();
    }
    let visible = name.chars().filter(|c| c.is_whitespace() || !is_invisible(*c));
    // Unicode's compatibility caseless match, D146.
    let folded: String = visible.nfd().default_case_fold().nfkd().default_case_fold().nfkc().collect();
    folded.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The OpaqueString profile: every kind of space becomes U+0020, then NFC.
pub fn prepare_password(password: &str) -> String {
    password.chars().map(|c| if c.is_whitespace() { ' ' } else { c }).nfc().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_alike_usernames_fold_together() {
        for name in ["Zoe", "ＺＯＥ", " zoe\u{a0}", "z\u{200b}oe", "𝐙oe"] {
            assert_eq!(fold_username(name), "zoe", "{name}");
        }
        assert_eq!(fold_username("ZOE\u{308}  B"), "zoë b");
    }

    #[test]
    fn passwords_keep_case_and_width() {
        assert_eq!(prepare_password(" Cafe\u{301}\u{a0}Ａ"), " Café Ａ");
    }
}
