//! Magento's exports: which rows are no items, and the paths of categories.

use std::collections::{HashMap, HashSet};

use crate::cells::LIST_MAX;
use crate::field::{Field, Layout, normalized};
use crate::header::Header;
use crate::sheet::{Row, Sheet};
use crate::status::{self, Status};

const PARENTS: [&str; 3] = ["configurable", "grouped", "bundle"];

const OTHER_KINDS: [&str; 4] = ["simple", "virtual", "downloadable", "giftcard"];

pub const DEFAULT_ROOT: &str = "Default Category";

/// The names in paths such as `Default Category/Gear,Default Category/Gear/Bags`, without the store's root category.
pub fn categories(cell: &str) -> Vec<String> {
    // A backslash protects a separator in a name.
    let cell = cell.replace("\\,", "\0").replace("\\/", "\u{1}");
    let paths = || cell.split(',').map(str::trim).take(LIST_MAX);
    let roots = HashSet::<_>::from_iter(paths().filter_map(|path| Some(path.split_once('/')?.0)));
    let below_root = paths().filter(|path| *path != DEFAULT_ROOT && !roots.contains(path));
    let names = below_root.flat_map(|path| path.split_once('/').map_or(path, |(_, rest)| rest).split('/'));
    names.take(LIST_MAX).map(|name| name.trim().replace('\0', ",").replace('\u{1}', "/")).collect()
}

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
    pub disabled_variants: HashSet<String>,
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
        } else {
            let is_parent = PARENTS.iter().any(|kind| cell(Field::Kind).eq_ignore_ascii_case(kind));
            is_parent
                .then_some("Configurable, grouped and bundle products, of which only the parts become items")
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn any_names_are_read_back_from_their_paths() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..1_000 {
            let mut name =
                || String::from_iter((0..4).map(|_| *['a', 'é', ',', '/'].choose(&mut random).unwrap()));
            let names = [name(), name(), name()];
            let [a, b, c] = names.each_ref().map(|name| name.replace(',', "\\,").replace('/', "\\/"));
            assert_eq!(categories(&format!("Root/{a}/{b},Root,Root/{c}")), names);
        }
    }
}
