//! A seller's items as a CSV file. Knows neither files nor servers.

mod cells;
mod header;
mod item;
mod sheet;
#[cfg(test)]
mod tests;
pub mod typed;

use std::collections::HashMap;
use std::fmt;

use agora_proto::limits::{CATEGORY_MAX, ITEM_NAME_CHARS, UNITS_MAX};
use agora_proto::spreadsheet::escape;
use serde::Serialize;
use serde_json::json;

use header::{COLUMNS, Header};
pub use item::{Condition, NewItem, identity, import_key};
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
    /// Cut it.
    Truncate,
}

/// A mistake in a file.
#[derive(Debug, Serialize)]
pub struct Problem {
    /// From 1, as a spreadsheet counts.
    pub row: usize,
    /// Its name, or else its number.
    pub column: String,
    /// What is wrong.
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
    /// In the file's order. Rows of identical items are added up.
    pub items: Vec<NewItem>,
    /// How many names were cut.
    pub truncated: usize,
    /// Headers that name no field.
    pub ignored_columns: Vec<String>,
    /// The first thousand.
    pub problems: Vec<Problem>,
    /// Including those not listed.
    pub problem_count: usize,
}

impl Catalog {
    /// Fails only if the file as a whole is unusable.
    pub fn read(bytes: &[u8], long_names: LongNames) -> Result<Self, String> {
        let sheet = Sheet::decode(bytes)?;
        let header = Header::find(&sheet)?;
        let mut catalog = Catalog { ignored_columns: header.ignored(), ..Catalog::default() };
        header.problems().for_each(|(column, detail)| catalog.report(&header.row, column, detail));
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
        let mut seen = HashMap::new();
        for row in rows() {
            let Some((item, full_name)) = catalog.item(&header, &row, long_names) else { continue };
            let first = (catalog.items.len(), row.number, full_name.clone());
            let (at, first_row, first_name) = seen.entry(identity(&item)).or_insert(first);
            match catalog.items.get_mut(*at) {
                None => catalog.items.push(item),
                Some(_) if *first_name != full_name => {
                    catalog.report(&row, "name", format!("once truncated, it equals row {first_row}"))
                }
                Some(same) if same.quantity + item.quantity <= UNITS_MAX => same.quantity += item.quantity,
                Some(_) => {
                    catalog.report(&row, "quantity", format!("with row {first_row}, over {UNITS_MAX}"))
                }
            }
        }
        Ok(catalog)
    }

    fn is_well_formed(&mut self, header: &Header, row: &Row) -> bool {
        let (column, detail) = if row.has_open_quote() {
            (row.cells.len(), "a quotation mark is never closed")
        } else if let Some(at) = row.cells.iter().skip(header.width()).position(|cell| !cell.is_empty()) {
            (header.width() + at + 1, "more cells than headers; quote cells that contain the delimiter")
        } else {
            return true;
        };
        self.report(row, &column.to_string(), detail);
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
        parse(cell).map_err(|why| self.report(row, column, format!("\"{cell:.QUOTED_CHARS$}\": {why}"))).ok()
    }

    fn report(&mut self, row: &Row, column: &str, detail: impl Into<String>) {
        self.problem_count += 1;
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(Problem { row: row.number, column: column.into(), detail: detail.into() });
        }
    }
}

/// What [`Catalog::read`] reads, with formulas neutralized.
pub fn write(items: &[NewItem]) -> String {
    let text = |text: &str| format!("\"{}\"", escape(text).replace('"', "\"\""));
    let rows = items.iter().map(|NewItem { name, category, keywords, condition, price, quantity }| {
        let mut list = keywords.join(", ");
        if cells::keywords(&escape(&list)).as_ref() != Ok(keywords) {
            list = json!(keywords).to_string();
        }
        format!("{},{category},{},{},{price},{quantity}\n", text(name), text(&list), condition.as_str())
    });
    [COLUMNS.join(",") + "\n"].into_iter().chain(rows).collect()
}
