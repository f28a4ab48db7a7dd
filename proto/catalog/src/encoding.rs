//! Decodes a file, detecting its character encoding.

use std::borrow::Cow;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, ISO_8859_4, ISO_8859_13, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// How much of the lines that are not ASCII the detector reads.
const SAMPLE_BYTES: usize = 64 << 10;
/// How many words that are not ASCII let the detector decide alone.
const WORDS_TRUSTED: usize = 3;

/// The text, and the encoding if it is a guess. A byte order mark overrides `label`.
pub fn decode<'a>(
    bytes: &'a [u8],
    label: Option<&str>,
) -> Result<(Cow<'a, str>, Option<&'static Encoding>), String> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(
            "this is a workbook, such as .xlsx, or an archive, and only CSV is read; in your spreadsheet \
                    program, choose File > Save As or Download, and then CSV in UTF-8"
                .into(),
        );
    }
    let encoding = match (label.map(named).transpose()?, Encoding::for_bom(bytes)) {
        (_, Some((encoding, _))) | (Some(encoding), None) => encoding,
        (None, None) => detect(bytes)?,
    };
    let (text, malformed) = encoding.decode_with_bom_removal(bytes);
    if let Some(at) = text.find(|c| c == '\0' || (malformed && c == '\u{fffd}')) {
        let (line, name) = (text[..at].matches('\n').count() + 1, encoding.name());
        return Err(format!(
            "line {line} is not {name} text; save the file as CSV in UTF-8, or use --encoding"
        ));
    }
    let is_guess = label.is_none() && ![UTF_8, UTF_16LE, UTF_16BE].contains(&encoding);
    Ok((text, is_guess.then_some(encoding)))
}

fn named(label: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
        format!("\"{label:.32}\" is not an encoding; try utf-8, windows-1250, windows-1251 or shift_jis")
    })
}

fn detect(bytes: &[u8]) -> Result<&'static Encoding, String> {
    // A legacy encoding is rarely valid UTF-8 by chance, so treat a mostly valid file as corrupt UTF-8.
    let (valid, invalid) = bytes.utf8_chunks().fold((0, 0), |(valid, invalid), chunk| {
        (valid + chunk.valid().chars().filter(|c| !c.is_ascii()).count(), invalid + chunk.invalid().len())
    });
    match bytes {
        [_, 0, ..] => Ok(UTF_16LE),
        [0, ..] => Ok(UTF_16BE),
        _ if invalid > valid => detect_legacy(bytes),
        _ => Ok(UTF_8),
    }
}

fn detect_legacy(bytes: &[u8]) -> Result<&'static Encoding, String> {
    let lines = bytes.split_inclusive(|byte| b"\r\n".contains(byte)).filter(|line| !line.is_ascii());
    let sample = Vec::from_iter(lines.flatten().copied().take(SAMPLE_BYTES));
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(&sample, false);
    let western = WINDOWS_1252.decode_without_bom_handling(&sample).0;
    let words = western.split(|c: char| c.is_ascii() && !c.is_ascii_alphabetic());
    let (garbled, sound): (Vec<_>, _) =
        words.filter(|word| !word.is_ascii()).partition(|word| is_garbled(word));
    // A few words are weak evidence, so a country's domain tilts the guess: to Windows-1252 unless that garbles
    // words, and then from its rare neighbours to Windows-1250.
    let guess = |domain: Option<&[u8]>| detector.guess(domain, Utf8Detection::Deny);
    let guess = match guess(None) {
        _ if garbled.is_empty() && sound.len() < WORDS_TRUSTED => guess(Some(b"fr")),
        latin if !garbled.is_empty() && [WINDOWS_1252, ISO_8859_4, ISO_8859_13].contains(&latin) => {
            guess(Some(b"cz"))
        }
        other => other,
    };
    if guess.decode_without_bom_handling(&sample).0 != western {
        Ok(guess)
    } else if garbled.len() > sound.len() {
        let word = garbled[0];
        Err(format!(
            "\"{word:.32}\" is in an unknown encoding; save the file as CSV in UTF-8, or use --encoding"
        ))
    } else {
        Ok(WINDOWS_1252)
    }
}

/// Whether a word has a symbol where other code pages have a letter, as in `£y¿ka` but not in `m³` or `¿Qué`.
fn is_garbled(word: &str) -> bool {
    word.char_indices().any(|(at, symbol)| {
        let (before, after) = (&word[..at], &word[at + symbol.len_utf8()..]);
        match symbol {
            '£' | '¥' | '¯' => after.starts_with(char::is_alphabetic),
            '³' | '¹' | '¿' | '¾' => {
                before.ends_with(|c: char| c.is_alphabetic() && !c.is_ascii())
                    || (!before.is_empty() && after.starts_with(char::is_alphabetic))
            }
            _ => false,
        }
    })
}
