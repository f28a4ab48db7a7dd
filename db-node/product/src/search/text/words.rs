//! Text analysis: folding, word segmentation (UAX #29) and English plurals.

use agora_proto::keyword;
use agora_proto::text::is_invisible;
use smallstr::SmallString;
use unicode_normalization::UnicodeNormalization;
use unicode_segmentation::UnicodeSegmentation;

/// A folded word.
pub type Word = SmallString<[u8; 16]>;

pub const APOSTROPHES: [char; 4] = ['\'', '’', 'ʼ', '＇'];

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

/// Visits the words of a text, without case, diacritics and apostrophes.
pub fn each_word(text: &str, mut visit: impl FnMut(&str)) {
    each_part(
        text,
        |part| if part.is_ascii() { visit(part) } else { part.unicode_words().for_each(&mut visit) },
    );
}

/// Folds a text and splits it at all ASCII punctuation, unlike UAX #29: `usb_c` and `no.5` are two words each.
pub fn each_part(text: &str, visit: impl FnMut(&str)) {
    let is_separator = |c: char| c.is_ascii() && !c.is_ascii_alphanumeric();
    fold(text).split(is_separator).filter(|part| !part.is_empty()).for_each(visit);
}

fn fold(text: &str) -> SmallString<[u8; 64]> {
    let mut folded = SmallString::new();
    if text.is_ascii() && !text.contains('\'') {
        folded.push_str(text);
    } else {
        for c in keyword::folded(&text.nfkc().collect::<String>()).nfd() {
            match c {
                _ if APOSTROPHES.contains(&c) => {}
                // Diacritics, and the optional vowel marks of Hebrew and Arabic.
                '\u{300}'..='\u{36f}' | '\u{5b0}'..='\u{5bd}' | '\u{64b}'..='\u{652}' => {}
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
