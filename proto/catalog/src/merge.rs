//! Adds up the rows of identical items.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{DefaultHasher, Hash as _, Hasher};

use agora_proto::limits::UNITS_MAX;

use crate::Offer;
use crate::field::Field;
use crate::findings::{Findings, ROWS_NAMED, listed};
use crate::header::Header;
use crate::item::Hash;
use crate::sheet::{Row, Sheet};

pub struct Merger<'a> {
    header: &'a Header,
    ignored: Vec<usize>,
    pub offers: Vec<Offer>,
    seen: HashMap<Hash, First>,
    merged: usize,
    /// Merged rows that differ from their first in an ignored column: how many, and some with that first row.
    differing_count: usize,
    differing: Vec<(usize, usize)>,
}

/// The first row of an item.
struct First {
    at: usize,
    full_name: Option<String>,
    ignored_cells: u64,
}

impl<'a> Merger<'a> {
    pub fn new(header: &'a Header) -> Self {
        let (ignored, offers, seen) = (header.unknown().collect(), Vec::new(), HashMap::new());
        Merger { header, ignored, offers, seen, merged: 0, differing_count: 0, differing: Vec::new() }
    }

    /// `full_name` is the name before truncation.
    pub fn add(&mut self, offer: Offer, full_name: Option<String>, row: &Row, findings: &mut Findings) {
        let mut hasher = DefaultHasher::new();
        let ignored = self.ignored.iter().take_while(|at| **at < row.width()).map(|at| (at, row.cell(*at)));
        ignored.filter(|(_, cell)| !cell.is_empty()).for_each(|cell| cell.hash(&mut hasher));
        let ignored_cells = hasher.finish();
        let first = match self.seen.entry(offer.identity()) {
            Entry::Occupied(first) => first.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(First { at: self.offers.len(), full_name, ignored_cells });
                return self.offers.push(offer);
            }
        };
        let same = &mut self.offers[first.at];
        if same.id.is_some() && offer.id.is_some() {
            self.offers.push(offer);
        } else if first.full_name != full_name {
            findings.report(row.number, Field::Name, format!("once truncated, it equals row {}", same.row));
        } else if same.item.quantity + offer.item.quantity > UNITS_MAX {
            findings.report(row.number, Field::Quantity, format!("with row {}, over {UNITS_MAX}", same.row));
        } else {
            same.item.quantity += offer.item.quantity;
            same.id = same.id.or(offer.id);
            if offer.gives(Field::Quantity) {
                same.given.insert(Field::Quantity);
            }
            self.merged += 1;
            if first.ignored_cells != ignored_cells {
                self.differing_count += 1;
                self.differing.extend((self.differing.len() < ROWS_NAMED).then_some((row.number, same.row)));
            }
        }
    }

    pub fn notes(&self, sheet: &Sheet) -> impl Iterator<Item = String> + use<> {
        let merged = (self.merged > 0).then(|| format!("Rows merged into an equal row: {}.", self.merged));
        merged.into_iter().chain((self.differing_count > 0).then(|| self.name_differences(sheet)))
    }

    fn name_differences(&self, sheet: &Sheet) -> String {
        let is_named =
            |row: &Row| self.differing.iter().any(|(later, first)| [later, first].contains(&&row.number));
        let rows: HashMap<_, _> =
            self.header.rows_below(sheet).filter(is_named).map(|row| (row.number, row)).collect();
        let pairs = self.differing.iter().filter_map(|(later, first)| {
            let (one, other) = (rows.get(later)?, rows.get(first)?);
            let at = self.ignored.iter().find(|at| one.cell(**at) != other.cell(**at))?;
            Some(format!("row {later} into row {first} ({})", self.header.title(*at)))
        });
        format!(
            "Merged although an ignored column differs: {}. To keep them apart, add a sku column, or use --map \
             option=HEADER.",
            listed(pairs.collect(), self.differing_count)
        )
    }
}
