//! Finds the header row, and with it the delimiter.

use std::cmp::Reverse;

use super::sheet::{Row, Sheet};
use crate::typed;

pub const COLUMNS: [&str; 6] = ["name", "category", "keywords", "condition", "price", "quantity"];
const OPTIONAL: [&str; 2] = ["keywords", "condition"];
const ROWS_SEARCHED: usize = 50;
const COLUMNS_MAX: usize = 16_384;

pub struct Header {
    pub delimiter: u8,
    pub row: Row,
    /// The field of each column, if recognized.
    columns: Vec<Option<&'static str>>,
    /// Whether each column has any text below the header.
    filled: Vec<bool>,
}

impl Header {
    /// The first row that names the most columns.
    pub fn find(sheet: &Sheet) -> Result<Self, String> {
        let candidates = b",;\t|".iter().flat_map(|&delimiter| {
            let rows = sheet.rows(delimiter).take(ROWS_SEARCHED).filter(|row| row.cells.len() <= COLUMNS_MAX);
            rows.map(move |row| Header {
                delimiter,
                columns: row.cells.iter().map(column).collect(),
                row,
                filled: Vec::new(),
            })
        });
        let known = |header: &Header| header.columns.iter().flatten().count();
        let best = candidates.filter(|header| known(header) > 0).min_by_key(|header| Reverse(known(header)));
        let mut header = best.ok_or_else(|| {
            format!("no header in the first {ROWS_SEARCHED} rows; expected {}", COLUMNS.join(", "))
        })?;
        header.filled = vec![false; header.width()];
        for row in sheet.rows(header.delimiter).filter(|row| row.number > header.row.number) {
            header.filled.iter_mut().zip(&row.cells).for_each(|(filled, cell)| *filled |= !cell.is_empty());
        }
        Ok(header)
    }

    /// Missing and duplicate columns.
    pub fn problems(&self) -> impl Iterator<Item = (&'static str, String)> {
        COLUMNS.into_iter().filter_map(|name| {
            match self.columns.iter().filter(|it| **it == Some(name)).count() {
                // An unknown column may be this one, misspelled.
                0 if OPTIONAL.contains(&name) && self.ignored().is_empty() => None,
                0 if OPTIONAL.contains(&name) => {
                    let unknown = self.ignored().join(", ");
                    Some((
                        name,
                        format!("add this column, or rename or delete the unknown ones: {unknown:.200}"),
                    ))
                }
                0 => Some((name, "the header lacks this column".into())),
                1 => None,
                _ => Some((name, "the header has this column more than once".into())),
            }
        })
    }

    pub fn ignored(&self) -> Vec<String> {
        let unknown = (0..self.filled.len()).filter(|at| self.columns[*at].is_none());
        let title = |at: usize| match &self.row.cells[at] {
            "" => self.filled[at].then(|| format!("column {}", at + 1)),
            title => Some(title.to_owned()),
        };
        unknown.filter_map(title).collect()
    }

    /// The number of columns, without trailing empty ones.
    fn width(&self) -> usize {
        self.row.cells.len() - self.row.cells.iter().rev().take_while(|cell| cell.is_empty()).count()
    }

    pub fn cell<'a>(&self, row: &'a Row, name: &str) -> Option<&'a str> {
        Some(row.cells.get(self.position(name)?).unwrap_or_default())
    }

    pub fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|it| *it == Some(name))
    }

    pub fn unknown_after(&self, position: usize) -> Option<usize> {
        (position..self.filled.len()).find(|at| self.columns[*at].is_none())
    }

    /// The first filled cell beyond the last header.
    pub fn overflow(&self, row: &Row) -> Option<usize> {
        (self.filled.len()..row.cells.len()).find(|at| !row.cells[*at].is_empty())
    }

    /// Finds a cell that absorbed the next row through a stray quote. In an ignored column, a delimiter
    /// followed by a space counts as prose.
    pub fn swallowed_row(&self, row: &Row) -> Option<usize> {
        row.cells.iter().zip(&self.columns).position(|(cell, column)| {
            let parts = cell.split(char::from(self.delimiter));
            cell.contains('\n')
                && parts.filter(|part| column.is_some() || !part.starts_with(' ')).count()
                    >= self.filled.len()
        })
    }
}

fn column(cell: &str) -> Option<&'static str> {
    let letters: String = cell.chars().filter(|c| c.is_alphanumeric()).collect();
    let (letters, code) = (letters.to_lowercase(), typed::currency(cell).unwrap_or_default().to_lowercase());
    match letters.strip_suffix(&code).unwrap_or(&letters) {
        "itemname" | "productname" => Some("name"),
        "keyword" => Some("keywords"),
        "unitprice" | "pricein" | "priceus" => Some("price"),
        "qty" => Some("quantity"),
        other => COLUMNS.into_iter().find(|name| *name == other),
    }
}
