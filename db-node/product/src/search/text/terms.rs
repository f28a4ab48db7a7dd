//! The terms under which an item is indexed: its words, and the other spellings by which people search for them.

use agora_machine::steps;
use unicode_segmentation::UnicodeSegmentation;

use super::words::{APOSTROPHES, each_part, each_word};
use crate::rows::details::Details;
use crate::rows::item::Item;

/// People say and type this for `&`. It does not count towards a title's length, so both spellings rank alike.
pub const AND: &str = "and";
const HYPHENS: [char; 7] = ['-', '‐', '‑', '‒', '–', '−', '－'];
/// Other marks that join the parts of a model number or a name.
const CONNECTORS: [char; 6] = ['_', '.', '/', '·', '・', '･'];
/// An indexed suffix is cut to this many decomposed characters, which keeps a long word's cost linear.
const SUFFIX_CHARS: usize = 24;

#[derive(Clone, Copy)]
pub enum Field {
    /// The name and the title.
    Name,
    /// The keywords, the tags and the SKU.
    Keywords,
    /// No text, but [marks](super::marks).
    Mark,
}

/// Visits the words of an item, and returns how many its title has, or else its name.
pub fn each_term(item: &Item, details: Option<&Details>, mut visit: impl FnMut(Field, &str)) -> usize {
    let mut analyze = |field, text: &str| {
        steps::count(text.len());
        let mut length = 0;
        each_word(text, |word| {
            length += usize::from(word != AND);
            visit(field, word);
        });
        each_variant(text, |word| visit(field, word));
        length
    };
    let mut length = analyze(Field::Name, &item.name);
    item.keywords.iter().for_each(|keyword| _ = analyze(Field::Keywords, keyword));
    if let Some(Details { sku, title, tags, .. }) = details {
        tags.iter().chain([sku]).for_each(|text| _ = analyze(Field::Keywords, text));
        if !title.is_empty() {
            length = analyze(Field::Name, title);
        }
    }
    length
}

/// Visits what the index holds for a text besides its words.
fn each_variant(text: &str, mut visit: impl FnMut(&str)) {
    if text.bytes().any(|byte| !byte.is_ascii_alphanumeric() && byte != b' ') {
        for compound in text.split_whitespace() {
            each_joined(compound, &mut visit);
            each_elided(compound, &mut visit);
        }
        if text.contains(['&', '＆']) {
            visit(AND);
        }
    }
    if text.bytes().any(|byte| byte.is_ascii_digit() || !byte.is_ascii()) {
        each_word(text, |word| {
            each_run(word, &mut visit);
            each_suffix(word, &mut visit);
        });
    }
    each_bigram(text, visit);
}

/// `tshirt` for `T-shirt`, `lm300c` for `LM.300/C`.
pub fn each_joined(compound: &str, mut visit: impl FnMut(&str)) {
    let joined = compound.replace(HYPHENS, "");
    if joined.len() < compound.len() {
        each_word(&joined, &mut visit);
    }
    let mut tight = String::new();
    for part in joined.split(CONNECTORS) {
        // `1.5` and `1/2` are numbers.
        if are_digits_adjacent(&tight, part) {
            tight.push(' ');
        }
        tight.push_str(part);
    }
    if tight.len() < joined.len() {
        each_word(&tight, visit);
    }
}

/// Whether joining the two would run two numbers together.
pub fn are_digits_adjacent(first: &str, second: &str) -> bool {
    first.ends_with(char::is_numeric) && second.starts_with(char::is_numeric)
}

/// `olive` for `d'olive`, `dell` and `olio` for `dell'olio`.
pub fn each_elided(compound: &str, mut visit: impl FnMut(&str)) {
    if compound.contains(APOSTROPHES) {
        each_word(&compound.replace(APOSTROPHES, " "), |word| {
            if word.len() > 1 {
                visit(word);
            }
        });
    }
}

/// `iphone` and `13` for `iphone13`.
fn each_run(word: &str, visit: impl FnMut(&str)) {
    // `A4` and `3D` are no compounds.
    if word.bytes().filter(|byte| !byte.is_ascii_digit()).count() >= 2 {
        let runs = word.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
        runs.filter(|run| run.len() < word.len()).flat_map(str::from_utf8).for_each(visit);
    }
}

/// `マウス` for `ワイヤレスマウス`. Queries match by prefix, so suffixes find any part of a word.
fn each_suffix(word: &str, mut visit: impl FnMut(&str)) {
    for (start, _) in word.match_indices(starts_syllable).filter(|(start, _)| *start > 0) {
        let suffix = &word[start..];
        visit(suffix.char_indices().nth(SUFFIX_CHARS).map_or(suffix, |(end, _)| &suffix[..end]));
    }
}

/// Of Katakana or decomposed Hangul, whose compounds UAX #29 leaves whole.
fn starts_syllable(c: char) -> bool {
    matches!(c, '\u{30a1}'..='\u{30fa}' | '\u{1100}'..='\u{115f}')
}

/// Neighbouring characters in Chinese, Hiragana, Thai and other scripts without spaces, where UAX #29 makes each
/// character a word. A bigram starts with a space, so that it completes no prefix.
pub fn each_bigram(text: &str, mut visit: impl FnMut(&str)) {
    if text.is_ascii() {
        return;
    }
    each_part(text, |part| {
        let is_character = |(_, word): &(usize, &str)| {
            word.chars().next().is_some_and(|first| !first.is_ascii() && !starts_syllable(first))
        };
        let characters = || part.unicode_word_indices().filter(is_character);
        for ((start, first), (next, second)) in characters().zip(characters().skip(1)) {
            if start + first.len() == next {
                visit(&[" ", first, second].concat());
            }
        }
    });
}
