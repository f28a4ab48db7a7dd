//! Finds prices like `1,299` or `24,90` that lack their quotes, and so push the rest of their row to the right.

use crate::field::{Field, normalized};
use crate::header::Header;
use crate::sheet::Row;

const TEXT_COLUMNS: [&str; 4] = ["note", "comment", "description", "remark"];
/// Such headers promise numbers.
const NUMBER_COLUMNS: &str = "cost price msrp rrp margin tax vat discount weight grams length width height depth \
                              volume qty quantity reorder year rating";
const TEXT_FIELDS: [Field; 9] = [
    Field::Sku,
    Field::Title,
    Field::Description,
    Field::Tags,
    Field::ImageUrl,
    Field::Brand,
    Field::SpareCategory,
    Field::Status,
    Field::OnSale,
];

/// A column into which a split price may have pushed a number.
struct Witness {
    at: usize,
    is_for_text: bool,
    is_for_numbers: bool,
    /// How many rows have a number here.
    numbers: usize,
    /// Whether one of those rows cannot have been split.
    is_numeric: bool,
}

impl Witness {
    fn new(header: &Header, at: usize) -> Self {
        let name = normalized(header.row.cell(at));
        let is_for_text = TEXT_COLUMNS.iter().any(|word| name.contains(word));
        let is_for_numbers = !is_for_text && NUMBER_COLUMNS.split(' ').any(|word| name.contains(word));
        Witness { at, is_for_text, is_for_numbers, numbers: 0, is_numeric: false }
    }
}

/// The numbers of such rows. `5,10` may also be a price and a quantity, so a row counts only if it stands out:
/// by its length, or by a number in a column that otherwise has none.
pub fn find(header: &Header, rows: impl Iterator<Item = Row>) -> Vec<usize> {
    let Some(price) = header
        .position(Field::Price)
        .filter(|_| header.dialect.delimiter == b',' && !header.layout.is_shop_export())
    else {
        return Vec::new();
    };
    let quantity = header.position(Field::Quantity).filter(|at| *at > price);
    let mut witnesses = witnesses(header, price, quantity);
    let (mut total, mut long_rows, mut suspects) = (0_usize, 0, Vec::new());
    for row in rows.filter(|row| header.overflow(row).is_none()) {
        let is_long = row.width() > header.row.width();
        let digits = row.cell(price + 1).bytes().take_while(u8::is_ascii_digit).count();
        // A split would have pushed the quantity into the next cell.
        let may_be_pushed = is_long || quantity.is_none_or(|at| at + 1 < row.width());
        let is_suspect = may_be_pushed && !row.cell(price).contains(['.', ',']) && (2..=3).contains(&digits);
        let has_numbers = witnesses.each_mut().map(|witness| {
            let Some(witness) = witness else { return false };
            let has_number = row.cell(witness.at).parse().is_ok_and(f64::is_finite);
            witness.numbers += usize::from(has_number);
            witness.is_numeric |= has_number && !is_suspect;
            has_number
        });
        suspects.extend(is_suspect.then_some((row.number, is_long, digits, has_numbers)));
        total += 1;
        long_rows += usize::from(is_long);
    }
    suspects.retain(|&(_, is_long, digits, has_numbers)| {
        // A lone row has no others to stand out from, so a header may vouch for it, unless it looks like thousands.
        let trusts_header = total == 1 && !is_long && digits == 2;
        let is_out_of_place = |witness: &Witness| {
            !(witness.is_numeric || (witness.is_for_numbers && trusts_header))
                && (witness.is_for_text || witness.numbers <= total.div_ceil(2))
        };
        (is_long && long_rows < total)
            || witnesses
                .iter()
                .zip(has_numbers)
                .any(|(it, has)| has && it.as_ref().is_some_and(is_out_of_place))
    });
    suspects.into_iter().map(|(number, ..)| number).collect()
}

/// The first column after the price that would take a stray number, and the notes if they follow columns of numbers.
fn witnesses(header: &Header, price: usize, quantity: Option<usize>) -> [Option<Witness>; 2] {
    let texts = TEXT_FIELDS.into_iter().filter_map(|field| header.position(field));
    // Only a sale price that follows the quantity can be a pushed quantity.
    let sale = header.position(Field::SalePrice).filter(|at| quantity.is_some_and(|quantity| *at > quantity));
    let mut spares = Vec::from_iter(header.unknown().chain(texts).chain(sale).filter(|at| *at > price));
    spares.sort_unstable();
    let spares = || spares.iter().map(|at| Witness::new(header, *at));
    [spares().next(), spares().find(|it| !it.is_for_numbers).filter(|it| it.is_for_text)]
}
