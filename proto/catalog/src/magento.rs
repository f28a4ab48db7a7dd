//! Finds the rows of a Magento export that are no items.

use std::collections::{HashMap, HashSet};

use crate::field::{Field, Layout, normalized};
use crate::header::Header;
use crate::sheet::{Row, Sheet};
use crate::status::{self, Status};

const PARENTS: [&str; 3] = ["configurable", "grouped", "bundle"];

const OTHER_KINDS: [&str; 4] = ["simple", "virtual", "downloadable", "giftcard"];

/// Whether a file without Magento's telltale headers has its product types. Other lists have categories there.
pub fn has_product_types(sheet: &Sheet, header: &Header) -> bool {
    let Some(at) = header.row.cells().position(|title| normalized(title) == "producttype") else {
        return false;
    };
    let (mut known, mut unknown, mut is_telling) = (0_usize, 0, false);
    for row in header.rows_below(sheet) {
        match row.cell(at).to_lowercase().as_str() {
            "" => {}
            kind if PARENTS.contains(&kind) || OTHER_KINDS.contains(&kind) => {
                known += 1;
                // The other types are plausible categories too.
                is_telling |= kind == "simple" || kind == "configurable";
            }
            _ => unknown += 1,
        }
    }
    is_telling && known > unknown
}

/// What only other rows tell about a row. It is empty for other layouts.
#[derive(Default)]
pub struct Magento {
    /// For each SKU, whether its main row is a store view's, and that row's number.
    main_rows: HashMap<String, (bool, usize)>,
    /// The SKUs whose configurable product is disabled. Their own rows still say that they are enabled.
    disabled_variants: HashSet<String>,
}

impl Magento {
    pub fn survey(sheet: &Sheet, header: &Header) -> Self {
        let mut magento = Magento::default();
        for row in header.rows_below(sheet).take_while(|_| header.layout == Layout::Magento) {
            let cell = |field| header.cell(&row, field);
            let rank = (!cell(Field::StoreView).is_empty(), row.number);
            let main = magento.main_rows.entry(cell(Field::Sku).to_owned()).or_insert(rank);
            *main = rank.min(*main);
            if status::of(header, &row) == Status::Withdrawn {
                let pairs = cell(Field::Variations).split(['|', ',']);
                let skus = pairs.filter_map(|pair| pair.strip_prefix("sku="));
                magento.disabled_variants.extend(skus.map(String::from));
            }
        }
        magento
    }

    /// The note for a row that is no item.
    pub fn left_out(&self, header: &Header, row: &Row) -> Option<&'static str> {
        let cell = |field| header.cell(row, field);
        let (_, main_row) = self.main_rows.get(cell(Field::Sku))?;
        if !cell(Field::StoreView).is_empty() && *main_row != row.number {
            Some("Further store views left out")
        } else if PARENTS.iter().any(|kind| cell(Field::Kind).eq_ignore_ascii_case(kind)) {
            Some("Configurable, grouped and bundle products, of which only the parts become items")
        } else {
            self.disabled_variants
                .contains(cell(Field::Sku))
                .then_some("Variants of disabled products left out")
        }
    }
}
