//! Collects problems and notes, in bounded space.

use std::fmt;

use serde::Serialize;

use crate::field::Field;
use crate::interface::{Advice, Interface};

/// Further problems are only counted.
const PROBLEMS_MAX: usize = 1_000;
/// Further rows of a note are only counted.
pub const ROWS_NAMED: usize = 20;
/// How much of a cell a problem quotes.
const QUOTED_CHARS: usize = 48;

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

#[derive(Default)]
pub struct Findings {
    pub problems: Vec<Problem>,
    pub problem_count: usize,
    /// A problem concerns the whole file, so skipping rows does not help.
    pub is_fatal: bool,
    pub needs_default_quantity: bool,
    pub needs_update: bool,
    remarks: Vec<Remark>,
}

struct Remark {
    text: &'static str,
    count: usize,
    rows: Vec<usize>,
}

impl Findings {
    pub fn report(&mut self, row: usize, column: impl fmt::Display, detail: impl Into<String>) {
        self.problem_count += 1;
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(Problem { row, column: column.to_string(), detail: detail.into() });
        }
    }

    /// Parses a cell, or reports why it is invalid.
    pub fn parse<T>(
        &mut self,
        row: usize,
        field: Field,
        cell: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        parse(cell).map_err(|why| self.report(row, field, quoting(cell, &why))).ok()
    }

    pub(crate) fn report_untracked(&mut self, row: usize, interface: Interface) {
        let option = interface.name(Advice::DefaultQuantity);
        self.needs_default_quantity = true;
        self.report(row, Field::Quantity, format!("no stock is given; enter it, or use {option}"));
    }

    /// Adds a row to the note that starts with `text`.
    pub fn remark(&mut self, row: usize, text: &'static str) {
        match self.remarks.iter_mut().find(|remark| remark.text == text) {
            None => self.remarks.push(Remark { text, count: 1, rows: vec![row] }),
            Some(remark) if remark.rows.last() == Some(&row) => {}
            Some(remark) => {
                remark.count += 1;
                remark.rows.extend((remark.rows.len() < ROWS_NAMED).then_some(row));
            }
        }
    }

    pub fn notes(&self) -> impl Iterator<Item = String> {
        self.remarks.iter().map(|Remark { text, count, rows }| {
            let plural = if *count == 1 { "" } else { "s" };
            format!("{text}: row{plural} {}.", listed(rows.iter().map(usize::to_string).collect(), *count))
        })
    }
}

/// A problem's detail, which starts with the cell at fault.
pub fn quoting(cell: &str, why: &str) -> String {
    format!("\"{cell:.QUOTED_CHARS$}\": {why}")
}

/// Joins the first of `count` entries.
pub fn listed(first: Vec<String>, count: usize) -> String {
    match count.saturating_sub(first.len()) {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
