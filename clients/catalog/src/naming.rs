//! Derives a variant's title, and the classic name and keywords, from a product's texts.

use agora_proto::keyword;
use agora_proto::limits::{KEYWORD_CHARS, KEYWORDS};
use unicode_segmentation::UnicodeSegmentation;

use crate::cells::cut;

const SEPARATOR: &str = " - ";
const STOP_WORDS: [&str; 10] = ["an", "and", "by", "for", "in", "of", "on", "the", "to", "with"];

/// `Product - Red, XL` in at most `most` characters. The options tell variants apart, so they may keep half.
pub fn with_options(product: &str, options: &str, most: usize) -> String {
    if options.is_empty() {
        return cut(product, most).to_owned();
    }
    let room = most - SEPARATOR.len();
    let options = cut(options, room.saturating_sub(product.chars().count()).max(most / 2));
    [cut(product, room - options.chars().count()), SEPARATOR, options].concat()
}

/// A title without the options that WooCommerce has appended to it.
pub fn without_options<'a>(title: &'a str, options: &str) -> &'a str {
    title.strip_suffix(options).and_then(|rest| rest.strip_suffix(SEPARATOR)).unwrap_or(title)
}

/// `Tee - Red` for `Tee - Red - Red`.
pub fn without_repeated_options(title: &str) -> Option<&str> {
    title.rsplit_once(SEPARATOR).filter(|(rest, options)| rest.ends_with(options)).map(|(rest, _)| rest)
}

/// The first words that can be keywords.
pub fn keywords<'a>(texts: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut keywords: Vec<String> = Vec::new();
    for word in texts.into_iter().flat_map(str::unicode_words).map(keyword::folded) {
        if (2..=KEYWORD_CHARS).contains(&word.chars().count())
            && !STOP_WORDS.contains(&word.as_ref())
            && !keywords.iter().any(|other| *other == word)
        {
            keywords.push(word.into_owned());
        }
        if keywords.len() == KEYWORDS {
            break;
        }
    }
    keywords
}
