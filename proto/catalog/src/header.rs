//! Finds the header row, and with it the delimiter.

use std::cmp::Reverse;

use super::sheet::{Row, Sheet};

pub const COLUMNS: [&str; 6] = ["name", "category", "keywords", "condition", "price", "quantity"];
const OPTIONAL: [&str; 2] = ["keywords", "condition"];
const ROWS_SEARCHED: usize = 50;
const COLUMNS_MAX: usize = 16_384;

pub struct Header {
    pub delimiter: u8,
    pub row: Row,
    /// What each cell names.
    columns: Vec<Option<&'static str>>,
}

impl Header {
    /// The first row that names the most columns.
    pub fn find(sheet: &Sheet) -> Result<Self, String> {
        let candidates = b",;\t|".iter().flat_map(|&delimiter| {
            let rows = sheet.rows(delimiter).take(ROWS_SEARCHED).filter(|row| row.cells.len() <= COLUMNS_MAX);
            rows.map(move |row| Header { delimiter, columns: row.cells.iter().map(column).collect(), row })
        });
        let known = |header: &Header| header.columns.iter().flatten().count();
        let best = candidates.filter(|header| known(header) > 0).min_by_key(|header| Reverse(known(header)));
        best.ok_or_else(|| {
            format!("no header in the first {ROWS_SEARCHED} rows; expected {}", COLUMNS.join(", "))
        })
    }

    /// What is wrong, by column.
    pub fn problems(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        COLUMNS.into_iter().filter_map(|name| {
            match self.columns.iter().filter(|it| **it == Some(name)).count() {
                // An unknown column may be this one, misspelled.
                0 if OPTIONAL.contains(&name) && self.ignored().is_empty() => None,
                0 => Some((name, "the header lacks this column")),
                1 => None,
                _ => Some((name, "the header has this column more than once")),
            }
        })
    }

    pub fn ignored(&self) -> Vec<String> {
        let unknown =
            self.row.cells.iter().zip(&self.columns).filter(|(cell, it)| it.is_none() && !cell.is_empty());
        unknown.map(|(cell, _)| cell.to_owned()).collect()
    }

    /// Without the empty cells at its end.
    pub fn width(&self) -> usize {
        self.row.cells.len() - self.row.cells.iter().rev().take_while(|cell| cell.is_empty()).count()
    }

    pub fn cell<'a>(&self, row: &'a Row, name: &str) -> Option<&'a str> {
        let at = self.columns.iter().position(|it| *it == Some(name))?;
        Some(row.cells.get(at).unwrap_or_default())
    }
}

fn column(cell: &str) -> Option<&'static str> {
    let letters: String = cell.chars().filter(|c| c.is_alphanumeric()).collect();
    match letters.to_lowercase().as_str() {
        "itemname" | "productname" => Some("name"),
        "keyword" => Some("keywords"),
        "unitprice" | "priceusd" => Some("price"),
        "qty" => Some("quantity"),
        other => COLUMNS.into_iter().find(|name| *name == other),
    }
}
