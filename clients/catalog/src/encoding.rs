//! Decodes a file: by its byte order mark, else by the given label, else by the guess of `chardetng`.

use std::borrow::Cow;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::ImportOptions;
use crate::interface::Advice;

/// The text, and the encoding if it is a guess. A byte order mark overrides the options.
pub fn decode<'a>(
    bytes: &'a [u8],
    options: &ImportOptions,
) -> Result<(Cow<'a, str>, Option<&'static Encoding>), String> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(
            "this is a workbook, such as .xlsx, or an archive, and only CSV is read; in your spreadsheet \
                    program, choose File > Save As or Download, and then CSV in UTF-8"
                .into(),
        );
    }
    let label = options.encoding.as_deref();
    let encoding = match (label.map(named).transpose()?, Encoding::for_bom(bytes)) {
        (_, Some((encoding, _))) | (Some(encoding), None) => encoding,
        (None, None) => guess(bytes),
    };
    let (text, malformed) = encoding.decode_with_bom_removal(bytes);
    if let Some(at) = text.find(|c| c == '\0' || (malformed && c == '\u{fffd}')) {
        let (line, name) = (text[..at].matches('\n').count() + 1, encoding.name());
        let option = options.interface.name(Advice::Encoding);
        return Err(format!(
            "line {line} is not {name} text; save the file as CSV in UTF-8, or use {option}"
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

fn guess(bytes: &[u8]) -> &'static Encoding {
    // The detector would say the same, but only after scoring every other encoding.
    if str::from_utf8(bytes).is_ok() {
        return UTF_8;
    }
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(bytes, true);
    detector.guess(None, Utf8Detection::Deny)
}
