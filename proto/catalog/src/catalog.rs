//! The reader for items without details.

use std::mem::take;

use crate::field::Scope;
use crate::findings::Findings;
use crate::{Import, ImportOptions, Listings, LongNames, NewItem, Offer, Problem};

/// A checked file, of which only the six fields of [`NewItem`] are read; [`Import`] reads details too. Import it only
/// if it has no problems.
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
}

impl Catalog {
    /// Parses a file. Fails only if it is unusable as a whole; errors in rows go to [`Self::problems`].
    pub fn read(bytes: &[u8], long_names: LongNames) -> Result<Self, String> {
        let options = ImportOptions { long_names, scope: Scope::ClassicFields, ..ImportOptions::default() };
        let mut import = Import::read(bytes, &options)?;
        let (notes, problems, problem_count) =
            (import.notes(), import.take_problems(), import.problem_count());
        let Import { offers, truncated, ignored_columns, .. } = import;
        let (rows, items) = offers.into_iter().map(|offer| (offer.row, offer.item)).unzip();
        Ok(Catalog { items, truncated, ignored_columns, problems, problem_count, notes, rows })
    }

    /// Drops the items that are listed already, and returns their number. One that is listed with another price or
    /// other keywords becomes a problem.
    pub fn skip_listed(&mut self, listings: &Listings) -> usize {
        let rows = take(&mut self.rows).into_iter().zip(take(&mut self.items));
        let mut offers = Vec::from_iter(rows.map(|(row, item)| Offer::new(row, item)));
        let mut findings = Findings::default();
        (findings.problems, findings.problem_count) = (take(&mut self.problems), self.problem_count);
        let skipped = listings.skip(&mut offers, &mut findings);
        (self.rows, self.items) = offers.into_iter().map(|offer| (offer.row, offer.item)).unzip();
        (self.problems, self.problem_count) = (findings.problems, findings.problem_count);
        skipped
    }
}
