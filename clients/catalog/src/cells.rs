//! Parses cells into item fields, enforcing the servers' limits.

use agora_proto::common::ItemId;
use agora_proto::limits::{
    IMAGE_URL_CHARS, ITEM_NAME_CHARS, KEYWORD_CHARS, KEYWORDS, PRICE_MAX_CENTS, SKU_CHARS, UNITS_MAX,
};
use agora_proto::spreadsheet::unescape;
use agora_proto::text::{is_blank, is_image_url};
use agora_proto::{Cents, Currency};
use unicode_segmentation::UnicodeSegmentation;

use crate::item::Condition;
use crate::typed;

const SEPARATORS: [char; 4] = [',', ';', '|', '\n'];
/// How many entries of a list are read. Far more than any field takes, so that the excess is still noticed.
pub const LIST_MAX: usize = 1_000;
const JSON_BYTES_MAX: usize = 64 << 10;

/// A name of any length.
pub fn name(cell: &str) -> Result<String, String> {
    printable(unescape(cell).replace(['\n', '\t'], " "))
}

pub fn truncated(name: &str) -> Result<String, String> {
    printable(cut(name, ITEM_NAME_CHARS).to_owned())
}

/// Truncates at a grapheme boundary, unless the first grapheme is too long.
pub fn cut(text: &str, most: usize) -> &str {
    let Some((limit, _)) = text.char_indices().nth(most) else { return text };
    let starts = text.grapheme_indices(true).map(|(start, _)| start);
    text[..starts.take_while(|start| *start <= limit).last().filter(|end| *end > 0).unwrap_or(limit)]
        .trim_end()
}

/// Trimmed text with spaces for control characters. Empty if it is blank.
pub fn line(text: &str) -> String {
    trimmed(text.replace(char::is_control, " "))
}

/// Like [`line()`], but keeps line breaks.
pub fn lines(text: &str) -> String {
    trimmed(text.replace("\r\n", "\n").replace(|c: char| c.is_control() && c != '\n', " "))
}

fn trimmed(text: String) -> String {
    if is_blank(&text) { String::new() } else { text.trim().to_owned() }
}

/// A JSON array, or words between separators, or else between spaces.
pub fn keywords(cell: &str) -> Result<Vec<String>, String> {
    let cell = unescape(cell);
    let words: Vec<String> = json_list(&cell).unwrap_or_else(|| {
        let has_separator = cell.contains(SEPARATORS);
        let words =
            cell.split(|c: char| if has_separator { SEPARATORS.contains(&c) } else { c.is_whitespace() });
        words.map(str::trim).filter(|word| !word.is_empty()).take(LIST_MAX).map(str::to_owned).collect()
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
    json_list(&cell).unwrap_or_else(|| {
        let texts = cell.split(SEPARATORS).map(str::trim).filter(|text| !text.is_empty());
        texts.take(LIST_MAX).map(str::to_owned).collect()
    })
}

pub fn condition(cell: &str) -> Result<Condition, String> {
    [Condition::New, Condition::Used]
        .into_iter()
        .find(|condition| cell.eq_ignore_ascii_case(condition.as_str()))
        .ok_or_else(|| "must be new or used".into())
}

pub fn price(cell: &str, shop: Option<Currency>) -> Result<Cents, String> {
    match typed::price_in(cell, shop)? {
        price @ Cents(1..=PRICE_MAX_CENTS) => Ok(price),
        _ => Err(format!("must be from 0.01 to {}", Cents(PRICE_MAX_CENTS))),
    }
}

pub fn quantity(cell: &str) -> Result<u64, String> {
    thousands(cell).map_or_else(|| typed::count(cell, UNITS_MAX), Ok)
}

/// Drops the zero fraction that a spreadsheet may give a flag or an id, as in `0.0` or `12,00`.
pub fn integer(cell: &str) -> &str {
    match cell.split_once(['.', ',']) {
        Some((whole, fraction))
            if fraction.bytes().all(|digit| digit == b'0') && thousands(cell).is_none() =>
        {
            whole
        }
        _ => cell,
    }
}

/// Parses `1,200` or `1.200`, which as a count of units cannot be a fraction.
pub fn thousands(cell: &str) -> Option<u64> {
    let cell = crate::digits::ascii_digits(cell);
    let (thousands, units) = cell.split_once([',', '.'])?;
    let is_grouped = (1..=3).contains(&thousands.len()) && !thousands.starts_with('0') && units.len() == 3;
    is_grouped.then(|| [thousands, units].concat().parse().ok())?
}

pub fn sku(cell: &str) -> Result<String, String> {
    match line(&unescape(cell)) {
        sku if sku.chars().count() <= SKU_CHARS => Ok(sku),
        _ => Err(format!("longer than {SKU_CHARS} characters; shorten it")),
    }
}

pub fn item_id(cell: &str) -> Result<ItemId, String> {
    let why = "not an item id like 3-17; format the column as text";
    cell.trim_start_matches('\'').parse().map_err(|_| why.into())
}

/// An http(s) URL, or a path from the shop's root.
pub fn image_url(cell: &str) -> Option<String> {
    let scheme = if cell.starts_with("//") { "https:" } else { "" };
    let url = [scheme, cell.trim()].concat();
    (is_image_url(&url) && !url.contains(char::is_control) && url.chars().count() <= IMAGE_URL_CHARS)
        .then_some(url)
}

fn json_list(cell: &str) -> Option<Vec<String>> {
    (cell.starts_with('[') && cell.len() <= JSON_BYTES_MAX).then(|| serde_json::from_str(cell).ok())?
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
