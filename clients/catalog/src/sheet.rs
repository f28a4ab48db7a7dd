//! Splits CSV text into numbered rows of bounded width.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder, Terminator};

const EXPORT_HEADER: &str =
    "item_id,seller_id,name,category,keywords,condition,price,quantity,thumbs_up,thumbs_down";

/// Whether the file is from `agora export items`. Its rows end with a bare line feed, so a carriage return belongs to a text.
fn is_export(text: &str) -> bool {
    text.strip_prefix(EXPORT_HEADER)
        .and_then(|rest| rest.split('\n').next())
        .is_some_and(|rest| !rest.contains('\r'))
}

/// Appended as a last row. If it turns up inside a cell, a quote was left open, which the parser tolerates.
const END: &str = "\0";
/// The size of a spreadsheet.
const COLUMNS_MAX: usize = 16_384;
const ROWS_MAX: usize = 1 << 20;

pub struct Sheet {
    text: String,
    /// See [`verbatim`](crate::verbatim).
    pub is_verbatim: bool,
}

#[derive(Clone, Copy)]
pub struct Dialect {
    pub delimiter: u8,
    /// Spaces may precede an opening quote, as in files with aligned columns.
    pub is_padded: bool,
}

#[derive(Clone)]
pub struct Row {
    /// As a spreadsheet counts: from 1, empty rows included.
    pub number: usize,
    text: String,
    /// Where each cell ends in `text`.
    ends: Vec<usize>,
}

impl Sheet {
    pub fn new(text: &str) -> Self {
        let text = text.trim_start_matches('\u{feff}').trim_end_matches('\x1a');
        if is_export(text) {
            return Sheet { text: [text, "\n", END].concat(), is_verbatim: true };
        }
        let mut lines = text.split('\r');
        let mut text = String::with_capacity(text.len() + 2);
        text.extend(lines.next());
        text.extend(lines.flat_map(|line| ["\n", line.strip_prefix('\n').unwrap_or(line)]));
        Sheet { text: text + "\n" + END, is_verbatim: false }
    }

    /// The rows that are not empty. Ends with an error at the first row that exceeds a limit.
    pub fn rows(&self, dialect: Dialect) -> impl Iterator<Item = Result<Row, String>> {
        let parser =
            ReaderBuilder::new().delimiter(dialect.delimiter).terminator(Terminator::Any(b'\n')).build();
        Rows { parser, dialect, rest: self.text.as_bytes(), number: 0, text: Vec::new(), ends: Vec::new() }
    }
}

struct Rows<'a> {
    parser: Reader,
    dialect: Dialect,
    rest: &'a [u8],
    number: usize,
    text: Vec<u8>,
    ends: Vec<usize>,
}

impl Rows<'_> {
    /// Reads one row into `text` and `ends`, and returns the length of its text.
    fn read(&mut self) -> Result<usize, String> {
        self.number += 1;
        // Spreadsheets append rows of bare delimiters by the thousand, which need no parser.
        while let Some(end) =
            self.rest.iter().take(COLUMNS_MAX).position(|byte| *byte != self.dialect.delimiter)
            && self.rest[end] == b'\n'
        {
            self.rest = &self.rest[end + 1..];
            self.number += 1;
        }
        if self.number > ROWS_MAX + 2 {
            return Err(format!("the limit is {ROWS_MAX} rows, empty ones included"));
        }
        self.ends.clear();
        let mut length = 0;
        while self.ends.len() < COLUMNS_MAX {
            let is_last = self.read_cell(&mut length);
            self.ends.push(length);
            if is_last {
                return Ok(length);
            }
        }
        Err(format!("row {} is too wide; the limit is {COLUMNS_MAX} columns", self.number))
    }

    /// Appends a cell to `text`, and returns whether it ends its row.
    fn read_cell(&mut self, length: &mut usize) -> bool {
        if self.dialect.is_padded {
            let spaces = self.rest.iter().take_while(|byte| **byte == b' ').count();
            if self.rest.get(spaces) == Some(&b'"') {
                self.rest = &self.rest[spaces..];
            }
        }
        loop {
            let (result, read, written) = self.parser.read_field(self.rest, &mut self.text[*length..]);
            self.rest = &self.rest[read..];
            *length += written;
            match result {
                ReadFieldResult::InputEmpty => {}
                ReadFieldResult::OutputFull => self.text.resize(*length + *length / 2 + 1024, 0),
                ReadFieldResult::Field { record_end } => return record_end,
                ReadFieldResult::End => return true,
            }
        }
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<Row, String>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.rest.is_empty() {
            let length = match self.read() {
                Ok(length) => length,
                Err(limit) => {
                    self.rest = &[];
                    return Some(Err(limit));
                }
            };
            // Nothing is lost: the parser removes only ASCII.
            let text = String::from_utf8_lossy(&self.text[..length]);
            if !text.trim().is_empty() && text != END {
                return Some(Ok(Row { number: self.number, text: text.into(), ends: self.ends.clone() }));
            }
        }
        None
    }
}

impl Row {
    /// The trimmed cell, which is empty beyond the end of the row.
    pub fn cell(&self, at: usize) -> &str {
        self.untrimmed(at).unwrap_or_default().trim()
    }

    pub fn cells(&self) -> impl DoubleEndedIterator<Item = &str> + ExactSizeIterator {
        (0..self.width()).map(|at| self.cell(at))
    }

    pub fn width(&self) -> usize {
        self.ends.len()
    }

    pub(crate) fn has_open_quote(&self) -> bool {
        self.text.ends_with(END)
    }

    pub(crate) fn is_padded(&self) -> bool {
        self.untrimmed(1).is_some_and(|cell| cell.starts_with(' '))
    }

    pub(crate) fn untrimmed(&self, at: usize) -> Option<&str> {
        let end = *self.ends.get(at)?;
        self.text.get(at.checked_sub(1).map_or(0, |before| self.ends[before])..end)
    }
}
