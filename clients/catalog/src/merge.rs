//! Adds up the rows that the marketplace would merge. A row with a SKU states that item's whole stock, so it is never added.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher};

use agora_proto::limits::UNITS_MAX;

use crate::Offer;
use crate::field::Field;
use crate::findings::{Findings, ROWS_NAMED, listed};
use crate::header::Header;
use crate::interface::Advice;
use crate::item::Hash;
use crate::sheet::{Row, Sheet};

/// The marketplace merges a registration with the oldest item of its kind, which is among the first few to be sent.
const ALIKE_MAX: usize = 32;

pub struct Merger<'a> {
    header: &'a Header,
    ignored: Vec<usize>,
    pub offers: Vec<Offer>,
    /// One for each offer.
    firsts: Vec<First>,
    /// Positions in `offers`, by identity and by kind.
    identical: HashMap<Hash, usize>,
    alike: HashMap<Hash, Vec<usize>>,
    merged: usize,
    /// Merged rows that differ from their first in an ignored column: how many, and some with that first row.
    differing_count: usize,
    differing: Vec<(usize, usize)>,
}

/// The first row of an item.
struct First {
    full_name: Option<String>,
    ignored_cells: u64,
    /// Whether a later row was of its kind.
    has_sibling: bool,
}

impl<'a> Merger<'a> {
    pub fn new(header: &'a Header) -> Self {
        Merger {
            header,
            ignored: header.unknown().collect(),
            offers: Vec::new(),
            firsts: Vec::new(),
            identical: HashMap::new(),
            alike: HashMap::new(),
            merged: 0,
            differing_count: 0,
            differing: Vec::new(),
        }
    }

    /// `full_name` is the name before truncation.
    pub fn add(&mut self, offer: Offer, full_name: Option<String>, row: &Row, findings: &mut Findings) {
        let mut hasher = DefaultHasher::new();
        let ignored = self.ignored.iter().take_while(|at| **at < row.width()).map(|at| (at, row.cell(*at)));
        ignored.filter(|(_, cell)| !cell.is_empty()).for_each(|cell| cell.hash(&mut hasher));
        let ignored_cells = hasher.finish();
        let alike = self.alike.entry(offer.kind()).or_insert_with(|| Vec::with_capacity(1));
        // An identity hashes all details, so it is computed only once a kind has a second row.
        if let Some(&first) = alike.first()
            && !std::mem::replace(&mut self.firsts[first].has_sibling, true)
        {
            self.identical.entry(self.offers[first].identity()).or_insert(first);
        }
        let identity = (!alike.is_empty()).then(|| offer.identity());
        let covers = |at: &&usize| {
            let other = &self.offers[**at];
            other.covers(&offer) || offer.covers(other)
        };
        let found =
            identity.and_then(|it| self.identical.get(&it)).or_else(|| alike.iter().find(covers)).copied();
        let Some(at) = found.filter(|at| self.offers[*at].id.is_none() || offer.id.is_none()) else {
            if let Some(identity) = identity {
                self.identical.entry(identity).or_insert(self.offers.len());
            }
            alike.extend((alike.len() < ALIKE_MAX).then_some(self.offers.len()));
            self.firsts.push(First { full_name, ignored_cells, has_sibling: false });
            return self.offers.push(offer);
        };
        let (first, same) = (&self.firsts[at], &mut self.offers[at]);
        if first.full_name != full_name {
            findings.report(row.number, Field::Name, format!("once truncated, it equals row {}", same.row));
        } else if !offer.details.sku.is_empty() {
            findings.report(row.number, Field::Sku, format!("repeats row {}; keep one of the two", same.row));
        } else if same.item.quantity + offer.item.quantity > UNITS_MAX {
            findings.report(row.number, Field::Quantity, format!("with row {}, over {UNITS_MAX}", same.row));
        } else {
            same.item.quantity += offer.item.quantity;
            (same.id, same.exported) = (same.id.or(offer.id), same.exported.or(offer.exported));
            if offer.gives(Field::Quantity) {
                same.given.insert(Field::Quantity);
            }
            if same.details.fingerprint() != offer.details.fingerprint() {
                findings.remark(row.number, "Merged into an earlier row that differs only in empty details");
                if offer.covers(same) {
                    (same.details, same.own_tags) = (offer.details, offer.own_tags);
                }
            }
            same.is_branded |= offer.is_branded;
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
            "Merged although an ignored column differs: {}. To keep them apart, add a sku column, or use {}.",
            listed(pairs.collect(), self.differing_count),
            self.header.interface.name(Advice::Choose(Field::Option))
        )
    }
}
