//! A first pass over the rows, for the limits and for what only a whole column shows.

use crate::field::{Field, Layout};
use crate::header::Header;
use crate::sheet::Sheet;
use crate::{typed, words};

const ROWS_MAX: usize = 250_000;

pub struct Survey {
    /// Whether each column has any text below the header.
    filled: Vec<bool>,
    /// Whether each column has nothing but yes, no and empty cells.
    flags: Vec<bool>,
    /// Most categories are words. A few among numbers are typos.
    pub has_named_categories: bool,
    /// A quantity such as `0.000` shows that `5.000` may not be five thousand.
    pub has_decimal_quantities: bool,
    /// Every row's sale price exceeds its price, as if that were the cost.
    pub sale_always_exceeds: bool,
}

impl Survey {
    pub fn take(sheet: &Sheet, header: &Header) -> Result<Self, String> {
        let (mut filled, mut flags) = (vec![false; header.width()], vec![true; header.width()]);
        let mut sale_always_exceeds = header.has(Field::SalePrice);
        let (mut rows, mut words, mut numbers, mut has_decimal_quantities) = (0, 0, 0, false);
        for row in sheet.rows(header.dialect) {
            let row = row?;
            if !header.precedes(&row) {
                continue;
            }
            rows += 1;
            if rows > ROWS_MAX {
                return Err(format!("the limit is {ROWS_MAX} rows; split the file"));
            }
            filled.iter_mut().zip(row.cells()).for_each(|(filled, cell)| *filled |= !cell.is_empty());
            for (is_flag, cell) in flags.iter_mut().zip(row.cells()) {
                *is_flag = *is_flag && (cell.is_empty() || words::yes_or_no(cell).is_some());
            }
            let amount = |field| typed::price(header.cell(&row, field)).ok();
            sale_always_exceeds = sale_always_exceeds && amount(Field::SalePrice) > amount(Field::Price);
            match header.cell(&row, Field::Category) {
                "" => {}
                cell if cell.contains(char::is_alphabetic) && typed::count(cell, u64::MAX).is_err() => {
                    words += 1
                }
                _ => numbers += 1,
            }
            let quantity = header.cell(&row, Field::Quantity);
            has_decimal_quantities |= [".000", ",000"].iter().any(|zeros| {
                quantity.strip_suffix(zeros).is_some_and(|whole| {
                    whole == "0" || (whole.len() > 3 && whole.bytes().all(|byte| byte.is_ascii_digit()))
                })
            });
        }
        let has_named_categories = header.layout.is_shop_export()
            || words > numbers
            || (numbers == 0 && header.layout != Layout::Classic);
        Ok(Survey { filled, flags, has_named_categories, has_decimal_quantities, sale_always_exceeds })
    }

    pub fn is_filled(&self, at: usize) -> bool {
        self.filled[at]
    }

    pub(crate) fn is_flag(&self, at: usize) -> bool {
        self.flags[at]
    }

    /// The columns that hold no field. A shop's export has many empty ones, which are not worth naming.
    pub fn ignored(&self, header: &Header) -> Vec<String> {
        let is_named = |at: usize| !header.row.cell(at).is_empty() && !header.layout.is_shop_export();
        header.unknown().filter(|at| self.filled[*at] || is_named(*at)).map(|at| header.title(at)).collect()
    }
}
