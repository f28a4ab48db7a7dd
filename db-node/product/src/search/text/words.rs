//! Text analysis: folding, word segmentation (UAX #29) and English plurals.

use agora_proto::keyword;
use agora_proto::text::is_invisible;
use smallstr::SmallString;
use unicode_normalization::UnicodeNormalization;
use unicode_segmentation::UnicodeSegmentation;

use crate::rows::item::Item;

/// A folded word.
pub type Word = SmallString<[u8; 16]>;

/// Endings, singular and plural.
const PLURALS: [(&str, &str); 10] = [
    ("", "s"),
    ("s", "ses"),
    ("x", "xes"),
    ("z", "zes"),
    ("ch", "ches"),
    ("sh", "shes"),
    ("o", "oes"),
    ("y", "ies"),
    ("f", "ves"),
    ("fe", "ves"),
];

#[derive(Clone, Copy)]
pub enum Field {
    Name,
    Keywords,
}

/// Visits the words of an item, and returns how many its name has.
pub fn each_term(item: &Item, mut visit: impl FnMut(Field, &str)) -> usize {
    let mut length = 0;
    each_word(&item.name, |word| {
        length += 1;
        visit(Field::Name, word);
    });
    each_variant(&item.name, |word| visit(Field::Name, word));
    for keyword in item.keywords.iter() {
        each_word(keyword, |word| visit(Field::Keywords, word));
        each_variant(keyword, |word| visit(Field::Keywords, word));
    }
    length
}

/// Visits the words of a text, without case, diacritics and apostrophes.
pub fn each_word(text: &str, mut visit: impl FnMut(&str)) {
    // Unlike in UAX #29, all ASCII punctuation separates: `usb_c` and `no.5` are two words each.
    for part in fold(text).split(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric()) {
        if !part.is_ascii() {
            part.unicode_words().for_each(&mut visit);
        } else if !part.is_empty() {
            visit(part);
        }
    }
}

/// Visits other spellings of a text's compounds: `tshirt` for `T-shirt`, `iphone` and `13` for `iPhone13`.
pub fn each_variant(text: &str, mut visit: impl FnMut(&str)) {
    for compound in text.split_whitespace().filter(|part| part.contains('-')) {
        each_word(&compound.replace('-', ""), &mut visit);
    }
    if text.bytes().any(|byte| byte.is_ascii_digit()) {
        each_word(text, |word| {
            // `A4` and `3D` are no compounds.
            if word.bytes().filter(|byte| !byte.is_ascii_digit()).count() < 2 {
                return;
            }
            let runs = word.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
            runs.filter(|run| run.len() < word.len()).flat_map(str::from_utf8).for_each(&mut visit);
        });
    }
}

fn fold(text: &str) -> SmallString<[u8; 64]> {
    let mut folded = SmallString::new();
    if text.is_ascii() && !text.contains('\'') {
        folded.push_str(text);
    } else {
        for c in keyword::folded(&text.nfkc().collect::<String>()).nfd() {
            match c {
                // Apostrophes, diacritics, and the optional vowel marks of Hebrew and Arabic.
                '\'' | '’' | 'ʼ' | '\u{300}'..='\u{36f}' | '\u{5b0}'..='\u{5bd}' | '\u{64b}'..='\u{652}' =>
                    {}
                // Latin letters without a decomposition: ø, ł, æ.
                'À'..='\u{24f}' => folded.push_str(deunicode::deunicode_char(c).unwrap_or(" ")),
                _ if is_invisible(c) && !c.is_whitespace() => {}
                _ => folded.push(c),
            }
        }
    }
    folded.make_ascii_lowercase();
    folded
}

/// A word with its possible singulars and plurals. The index holds no stems, which would break prefixes.
pub fn forms(word: &str) -> Vec<Word> {
    let mut forms = vec![word.into()];
    for (from, to) in PLURALS.into_iter().flat_map(|(one, many)| [(one, many), (many, one)]) {
        let Some(stem) = word.strip_suffix(from) else { continue };
        // "Glass" is no plural, nor is "is".
        if stem.len() + from.len().min(to.len()) >= 2 && !(to.is_empty() && stem.ends_with('s')) {
            let mut form = Word::from(stem);
            form.push_str(to);
            forms.push(form);
        }
    }
    forms
}
