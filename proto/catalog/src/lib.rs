//! Parses and writes a seller's catalog as CSV. Does no I/O.

mod cells;
mod details;
mod export;
mod header;
mod item;
mod listings;
mod sheet;
mod split_prices;
#[cfg(test)]
mod tests;
pub mod typed;

use std::collections::HashMap;
use std::fmt;
use std::mem::take;

use agora_proto::limits::{CATEGORY_MAX, ITEM_NAME_CHARS, UNITS_MAX};
use serde::Serialize;

pub use details::ItemDetails;
pub use export::{write, write_detailed};
use header::Header;
use item::identity;
pub use item::{Condition, NewItem, import_key};
pub use listings::Listings;
use listings::Match;
use sheet::{Row, Sheet};

const ROWS_MAX: usize = 250_000;
/// Further problems are only counted.
const PROBLEMS_MAX: usize = 1_000;
/// How much of a cell a problem quotes.
const QUOTED_CHARS: usize = 48;

/// What to do about a name that is too long.
#[derive(Clone, Copy, PartialEq)]
pub enum LongNames {
    /// Report a problem.
    Refuse,
    /// Truncate the name.
    Truncate,
}

/// A validation error in a file.
#[derive(Debug, Serialize)]
pub struct Problem {
    /// The spreadsheet row number, from 1.
    pub row: usize,
    /// The column's name, or else its number.
    pub column: String,
    /// A human-readable explanation.
    pub detail: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "row {}, column {}: {}", self.row, self.column, self.detail)
    }
}

/// A checked file. Import it only if it has no problems.
#[derive(Default)]
pub struct Catalog {
    /// The items, in file order. Rows of identical items are merged.
    pub items: Vec<NewItem>,
    /// The number of truncated names.
    pub truncated: usize,
    /// Headers that name no field.
    pub ignored_columns: Vec<String>,
    /// The first 1,000 problems.
    pub problems: Vec<Problem>,
    /// The total number of problems.
    pub problem_count: usize,
    /// Messages about what was guessed, changed or ignored.
    pub notes: Vec<String>,
    /// The first row of each item.
    rows: Vec<usize>,
    merged: usize,
    currency: Option<&'static str>,
}

impl Catalog {
    /// Parses a file. Fails only if it is unusable as a whole; errors in rows go to [`Self::problems`].
    pub fn read(bytes: &[u8], long_names: LongNames) -> Result<Self, String> {
        let sheet = Sheet::decode(bytes)?;
        let header = Header::find(&sheet)?;
        let mut catalog = Catalog { ignored_columns: header.ignored(), ..Catalog::default() };
        header.problems().for_each(|(column, detail)| catalog.report(header.row.number, column, detail));
        if !catalog.is_well_formed(&header, &header.row) || catalog.problem_count > 0 {
            return Ok(catalog);
        }
        let rows = || {
            sheet
                .rows(header.delimiter)
                .filter(|row| row.number > header.row.number && row.cells != header.row.cells)
        };
        if rows().nth(ROWS_MAX).is_some() {
            return Err(format!("the limit is {ROWS_MAX} rows; split the file"));
        }
        for row in split_prices::find(&header, rows()) {
            catalog.report(row, "price", "a comma may have split this price; write it like 1299.00");
        }
        catalog.currency = header.cell(&header.row, "price").and_then(typed::currency);
        let mut seen = HashMap::new();
        for row in rows() {
            let Some((item, full_name)) = catalog.item(&header, &row, long_names) else { continue };
            let first = (catalog.items.len(), row.number, full_name.clone());
            let (at, first_row, first_name) = seen.entry(identity(&item)).or_insert(first);
            match catalog.items.get_mut(*at) {
                None => {
                    catalog.items.push(item);
                    catalog.rows.push(row.number);
                }
                Some(_) if *first_name != full_name => {
                    catalog.report(row.number, "name", format!("once truncated, it equals row {first_row}"))
                }
                Some(same) if same.quantity + item.quantity <= UNITS_MAX => {
                    same.quantity += item.quantity;
                    catalog.merged += 1;
                }
                Some(_) => {
                    catalog.report(row.number, "quantity", format!("with row {first_row}, over {UNITS_MAX}"))
                }
            }
        }
        catalog.problems.sort_by_key(|problem| problem.row);
        catalog.notes = catalog.summarize(&sheet);
        Ok(catalog)
    }

    /// Drops the items that are listed already, and returns their number. One that is listed with another price or
    /// other keywords becomes a problem.
    pub fn skip_listed(&mut self, listings: &Listings) -> usize {
        let (matches, mut skipped) = (listings.compare(&self.items), 0);
        for ((item, row), found) in take(&mut self.items).into_iter().zip(take(&mut self.rows)).zip(matches) {
            match found {
                Match::New => {
                    self.items.push(item);
                    self.rows.push(row);
                }
                Match::Listed => skipped += 1,
                Match::Changed(id) => {
                    let detail = format!(
                        "already listed as {id}, with another price, spelling or keywords; edit that item, or \
                         to sell both, give each a row"
                    );
                    self.report(row, "name", detail);
                }
            }
        }
        skipped
    }

    fn summarize(&self, sheet: &Sheet) -> Vec<String> {
        let mut texts = self.items.iter().flat_map(|item| [&item.name].into_iter().chain(&item.keywords));
        let sample = texts.find(|text| sheet.is_windows_1252 && !text.is_ascii());
        let (foreign, ignored) =
            (self.currency.filter(|code| *code != "USD"), self.ignored_columns.join(", "));
        let notes = [
            sample.map(|text| {
                format!("Read as Windows-1252. If \"{text}\" looks wrong, save the file as CSV in UTF-8.")
            }),
            foreign.map(|code| format!("Prices in {code} are read as dollars, not converted.")),
            (self.merged > 0).then(|| format!("Rows merged into an equal row: {}.", self.merged)),
            (self.truncated > 0).then(|| format!("Names truncated: {}.", self.truncated)),
            (!ignored.is_empty()).then(|| format!("Columns ignored: {ignored}.")),
        ];
        notes.into_iter().flatten().collect()
    }

    fn is_well_formed(&mut self, header: &Header, row: &Row) -> bool {
        let (column, detail) = if row.has_open_quote() {
            (row.cells.len(), "a quotation mark is never closed")
        } else if let Some(at) = header.swallowed_row(row) {
            (at + 1, "a stray quotation mark joins this row with the next")
        } else if let Some(at) = header.overflow(row) {
            (at + 1, "more cells than headers; quote cells that contain the delimiter")
        } else {
            return true;
        };
        self.report(row.number, &column.to_string(), detail);
        false
    }

    /// The item, and its name before truncation.
    fn item(&mut self, header: &Header, row: &Row, long_names: LongNames) -> Option<(NewItem, String)> {
        if !self.is_well_formed(header, row) {
            return None;
        }
        let names = self.field(header, row, "name", |cell| match cells::name(cell)? {
            name if name.chars().count() <= ITEM_NAME_CHARS => Ok((name.clone(), name)),
            name if long_names == LongNames::Truncate => Ok((cells::truncated(&name)?, name)),
            _ => Err(format!("longer than {ITEM_NAME_CHARS} characters; shorten it, or use --truncate")),
        });
        let category = self.field(header, row, "category", |cell| typed::count(cell, CATEGORY_MAX.into()));
        let keywords = self.field(header, row, "keywords", cells::keywords);
        let condition = self.field(header, row, "condition", cells::condition);
        let price = self.field(header, row, "price", cells::price);
        if let Some(code) = price.and(header.cell(row, "price")).and_then(typed::currency) {
            let first = *self.currency.get_or_insert(code);
            if code != first {
                self.report(row.number, "price", format!("{code} after {first}; use one currency"));
            }
        }
        let quantity = self.field(header, row, "quantity", |cell| typed::count(cell, UNITS_MAX))?;
        let ((name, full_name), category) = (names?, category? as u32);
        self.truncated += usize::from(name != full_name);
        Some((
            NewItem { name, category, keywords: keywords?, condition: condition?, price: price?, quantity },
            full_name,
        ))
    }

    fn field<T>(
        &mut self,
        header: &Header,
        row: &Row,
        column: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        let cell = header.cell(row, column).unwrap_or(if column == "condition" { "new" } else { "" });
        parse(cell)
            .map_err(|why| self.report(row.number, column, format!("\"{cell:.QUOTED_CHARS$}\": {why}")))
            .ok()
    }

    fn report(&mut self, row: usize, column: &str, detail: impl Into<String>) {
        self.problem_count += 1;
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(Problem { row, column: column.into(), detail: detail.into() });
        }
    }
}
