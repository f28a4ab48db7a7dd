//! Checks of user text: invisible characters, and image URLs.

/// Whether the text is empty or entirely [invisible](is_invisible).
pub fn is_blank(text: &str) -> bool {
    text.chars().all(is_invisible)
}

/// The characters of a [blank](is_blank) text, as the inside of a regular expression's character class.
pub const INVISIBLE_CLASS: &str = concat!(
    r"\x00-\x20\x7f-\xa0\xad\u034f\u061c\u115f\u1160\u1680\u17b4\u17b5\u180b-\u180f\u2000-\u200f\u2028-\u202f",
    r"\u205f-\u206f\u2800\u3000\u3164\ufe00-\ufe0f\ufeff\uffa0\ufff0-\ufffb",
    "\u{1d173}-\u{1d17a}\u{e0000}-\u{e0fff}",
);

/// Whether the character is white space, a control, default-ignorable, or a blank glyph.
pub fn is_invisible(character: char) -> bool {
    character.is_whitespace()
        || character.is_control()
        || matches!(
            character,
            '\u{ad}'
                | '\u{34f}'
                | '\u{61c}'
                | '\u{115f}'..='\u{1160}'
                | '\u{17b4}'..='\u{17b5}'
                | '\u{180b}'..='\u{180f}'
                | '\u{200b}'..='\u{200f}'
                | '\u{202a}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{2800}'
                | '\u{3164}'
                | '\u{fe00}'..='\u{fe0f}'
                | '\u{feff}'
                | '\u{ffa0}'
                | '\u{fff0}'..='\u{fffb}'
                | '\u{1d173}'..='\u{1d17a}'
                | '\u{e0000}'..='\u{e0fff}'
        )
}

/// Whether it is an http or https URL, or a path on the shop's own origin.
pub fn is_image_url(url: &str) -> bool {
    // Browsers read `//host` and `/\host` as another origin.
    if let Some(path) = url.strip_prefix('/') {
        return !path.starts_with(['/', '\\']);
    }
    url.split_once("://").is_some_and(|(scheme, rest)| {
        ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known))
            && rest.starts_with(|first| !"/\\?# ".contains(first))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_text_is_blank() {
        for blank in ["", " ", "\u{a0}\u{2003}", "\u{200b}", "\u{feff}\u{ad}", "\u{3164}", "\u{2800} "] {
            assert!(is_blank(blank), "{blank:?}");
        }
        for shown in ["a", " a", "é", "語", "🦀", "👩\u{200d}🚀", "."] {
            assert!(!is_blank(shown), "{shown:?}");
        }
    }
}
