//! Decodes a CSV file into numbered rows.

use csv::{ReaderBuilder, StringRecord, Trim};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// Appended as a last row. If it turns up inside a cell, a quote was left open, which the parser tolerates.
const END: &str = "\0";

pub struct Sheet {
    text: String,
    pub is_windows_1252: bool,
}

pub struct Row {
    /// As a spreadsheet counts: from 1, empty rows included.
    pub number: usize,
    pub cells: StringRecord,
}

impl Sheet {
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
            return Err("this is a workbook or an archive; save the sheet as CSV".into());
        }
        let (text, encoding, malformed) = likely_encoding(bytes).decode(bytes);
        if let Some(at) = text.find(|c| c == '\0' || (malformed && c == '\u{fffd}')) {
            let line = text[..at].matches('\n').count() + 1;
            return Err(format!(
                "line {line} is not {} text; save the file as CSV in UTF-8",
                encoding.name()
            ));
        }
        let text = text.trim_start_matches('\u{feff}').trim_end_matches('\x1a');
        let text = text.replace("\r\n", "\n").replace('\r', "\n") + "\n" + END;
        Ok(Sheet { text, is_windows_1252: encoding == WINDOWS_1252 })
    }

    /// The rows that are not empty.
    pub fn rows(&self, delimiter: u8) -> impl Iterator<Item = Row> {
        let (bytes, mut number) = (self.text.as_bytes(), 0);
        let reader = ReaderBuilder::new()
            .delimiter(delimiter)
            .has_headers(false)
            .flexible(true)
            .trim(Trim::All)
            .from_reader(bytes);
        // A flexible reader of UTF-8 in memory has no errors.
        reader.into_records().map_while(Result::ok).filter_map(move |cells| {
            let start = cells.position()?.byte() as usize;
            number += 1 + bytes.get(start..)?.iter().take_while(|byte| **byte == b'\n').count();
            cells.iter().any(|cell| !cell.is_empty() && cell != END).then_some(Row { number, cells })
        })
    }
}

impl Row {
    pub fn has_open_quote(&self) -> bool {
        self.cells.as_slice().ends_with(END)
    }
}

/// A byte order mark overrides it.
fn likely_encoding(bytes: &[u8]) -> &'static Encoding {
    // Windows-1252 is rarely valid UTF-8 by chance, so treat a mostly valid file as corrupt UTF-8.
    let (valid, invalid) = bytes.utf8_chunks().fold((0, 0), |(valid, invalid), chunk| {
        (valid + chunk.valid().chars().filter(|c| !c.is_ascii()).count(), invalid + chunk.invalid().len())
    });
    match bytes {
        [_, 0, ..] => UTF_16LE,
        [0, ..] => UTF_16BE,
        _ if invalid > valid => WINDOWS_1252,
        _ => UTF_8,
    }
}
