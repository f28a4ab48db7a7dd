//! Finds prices like `1,299` or `24,90` that lack their quotes, and so push the rest of their row to the right.

use crate::field::{Field, normalized};
use crate::header::Header;
use crate::sheet::Row;

const TEXT_COLUMNS: [&str; 4] = ["note", "comment", "description", "remark"];
/// A number under such a header is in its place.
const NUMBER_COLUMNS: &str = "cost price msrp rrp margin tax vat discount weight grams length width height depth \
                              volume stock qty quantity reorder year rating";

/// The numbers of such rows. `5,10` may also be a price and a quantity, so a row counts only if it stands out:
/// by its length, or by a number in a text column that otherwise has none.
pub fn find(header: &Header, rows: impl Iterator<Item = Row>) -> Vec<usize> {
    let Some(price) = header
        .position(Field::Price)
        .filter(|_| header.dialect.delimiter == b',' && !header.layout.is_shop_export())
    else {
        return Vec::new();
    };
    let texts = [Field::Sku, Field::Title, Field::Description, Field::Tags, Field::ImageUrl, Field::Brand]
        .map(|it| header.position(it));
    let is_for_numbers = |at: &usize| {
        let name = normalized(header.row.cell(*at));
        NUMBER_COLUMNS.split(' ').any(|word| name.contains(word))
            && !TEXT_COLUMNS.iter().any(|word| name.contains(word))
    };
    let next_unknown = header.unknown().find(|at| *at > price);
    let quantity = header.position(Field::Quantity).filter(|at| *at > price);
    let spare = header
        .unknown()
        .filter(|at| !is_for_numbers(at))
        .chain(texts.into_iter().flatten())
        .filter(|at| *at > price)
        .min();
    let (mut total, mut long_rows, mut numbers, mut is_numeric) = (0_usize, 0, 0, false);
    let mut suspects = Vec::new();
    for row in rows.filter(|row| header.overflow(row).is_none()) {
        let cell = |at| row.cell(at);
        let is_long = row.width() > header.row.width();
        let is_number = |at| cell(at).parse().is_ok_and(f64::is_finite);
        // A row that is too long has no claim to a column of numbers.
        let has_number = spare.is_some_and(is_number) || (is_long && next_unknown.is_some_and(is_number));
        let digits = cell(price + 1).bytes().take_while(u8::is_ascii_digit).count();
        // A split would have pushed the quantity into the next cell.
        let may_be_pushed = is_long || quantity.is_none_or(|at| at + 1 < row.width());
        if may_be_pushed && !cell(price).contains(['.', ',']) && (2..=3).contains(&digits) {
            suspects.push((row.number, is_long, has_number));
        } else {
            is_numeric |= has_number;
        }
        total += 1;
        long_rows += usize::from(is_long);
        numbers += usize::from(has_number);
    }
    let title = spare.map_or("", |at| header.row.cell(at)).to_lowercase();
    let is_text =
        !is_numeric && (numbers <= total.div_ceil(2) || TEXT_COLUMNS.iter().any(|it| title.contains(it)));
    suspects.retain(|&(_, is_long, has_number)| (is_long && long_rows < total) || (has_number && is_text));
    suspects.into_iter().map(|(number, ..)| number).collect()
}
