//! Parses cells into item fields, enforcing the servers' limits.

use agora_proto::Cents;
use agora_proto::limits::{ITEM_NAME_CHARS, KEYWORD_CHARS, KEYWORDS, PRICE_MAX_CENTS};
use agora_proto::spreadsheet::unescape;
use agora_proto::text::is_blank;
use unicode_segmentation::UnicodeSegmentation;

use crate::item::Condition;
use crate::typed;

const SEPARATORS: [char; 4] = [',', ';', '|', '\n'];

/// A name of any length.
pub fn name(cell: &str) -> Result<String, String> {
    printable(unescape(cell).replace(['\n', '\t'], " "))
}

/// Truncates at a grapheme boundary.
pub fn truncated(name: &str) -> Result<String, String> {
    let mut chars = 0;
    let fits = |grapheme: &&str| {
        chars += grapheme.chars().count();
        chars <= ITEM_NAME_CHARS
    };
    printable(name.graphemes(true).take_while(fits).collect::<String>().trim_end().to_owned())
}

/// A JSON array, or words between separators, or else between spaces.
pub fn keywords(cell: &str) -> Result<Vec<String>, String> {
    let cell = unescape(cell);
    let words: Vec<String> = serde_json::from_str(&cell).unwrap_or_else(|_| {
        let has_separator = cell.contains(SEPARATORS);
        let words =
            cell.split(|c: char| if has_separator { SEPARATORS.contains(&c) } else { c.is_whitespace() });
        words.map(str::trim).filter(|word| !word.is_empty()).map(str::to_owned).collect()
    });
    if words.len() > KEYWORDS {
        return Err(format!("at most {KEYWORDS} keywords are allowed"));
    }
    if words.iter().any(|word| word.chars().count() > KEYWORD_CHARS) {
        return Err(format!("a keyword has at most {KEYWORD_CHARS} characters"));
    }
    words.into_iter().map(printable).collect()
}

/// A JSON array, or texts between separators.
pub fn list(cell: &str) -> Vec<String> {
    let cell = unescape(cell);
    serde_json::from_str(&cell).unwrap_or_else(|_| {
        cell.split(SEPARATORS).map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned).collect()
    })
}

pub fn condition(cell: &str) -> Result<Condition, String> {
    [Condition::New, Condition::Used]
        .into_iter()
        .find(|condition| cell.eq_ignore_ascii_case(condition.as_str()))
        .ok_or_else(|| "must be new or used".into())
}

pub fn price(cell: &str) -> Result<Cents, String> {
    match typed::price(cell)? {
        price @ Cents(1..=PRICE_MAX_CENTS) => Ok(price),
        _ => Err(format!("must be from 0.01 to {}", Cents(PRICE_MAX_CENTS))),
    }
}

fn printable(text: String) -> Result<String, String> {
    if is_blank(&text) {
        Err("must not be blank".into())
    } else if text.contains(char::is_control) {
        Err("must not contain control characters".into())
    } else {
        Ok(text)
    }
}
