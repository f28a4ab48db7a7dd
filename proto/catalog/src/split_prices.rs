//! Finds prices like `1,299` or `24,90` that lack their quotes, and so push the rest of their row to the right.

use crate::field::Field;
use crate::header::Header;
use crate::sheet::Row;

const TEXT_COLUMNS: [&str; 4] = ["note", "comment", "description", "remark"];

/// The numbers of such rows. `5,10` may also be a price and a quantity, so a row counts only if it stands out:
/// by its length, or by a number in a text column that otherwise has none.
pub fn find(header: &Header, rows: impl Iterator<Item = Row>) -> Vec<usize> {
    let Some(price) = header
        .position(Field::Price)
        .filter(|_| header.dialect.delimiter == b',' && !header.layout.is_shop_export())
    else {
        return Vec::new();
    };
    let texts = [Field::Sku, Field::Title, Field::Description, Field::Tags, Field::ImageUrl]
        .map(|it| header.position(it));
    let spare = header.unknown().chain(texts.into_iter().flatten()).filter(|at| *at > price).min();
    let (mut total, mut long_rows, mut numbers, mut is_numeric) = (0_usize, 0, 0, false);
    let mut suspects = Vec::new();
    for row in rows.filter(|row| header.overflow(row).is_none()) {
        let cell = |at| row.cell(at);
        let is_long = row.width() > header.row.width();
        let has_number = spare.is_some_and(|at| cell(at).parse().is_ok_and(f64::is_finite));
        let digits = cell(price + 1).bytes().take_while(u8::is_ascii_digit).count();
        if !cell(price).contains(['.', ',']) && (2..=3).contains(&digits) {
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
