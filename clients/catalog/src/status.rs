//! Reads from a row's status columns whether it is on sale.

use crate::cells;
use crate::field::Field;
use crate::findings::quoting;
use crate::header::Header;
use crate::interface::Advice;
use crate::sheet::Row;

// The cells' letters and digits, in lower case.
const ON_SALE: &str = "1 true yes y on active enabled published publish public live online visible listed \
                       unlisted available forsale onsale instock lowstock backorder onbackorder preorder \
                       both catalog search wahr vrai verdadero";
const SOLD_OUT: [&str; 2] = ["outofstock", "soldout"];
const WITHDRAWN: &str = "0 false no n off inactive disabled draft archived unpublished none private pending hidden \
                         offline invisible notvisible unavailable notavailable notforsale discontinued deleted \
                         trash sold falsch faux falso";

/// Of several columns, the greatest status counts.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    #[default]
    OnSale,
    /// Says what the stock is, if the row has no count.
    SoldOut,
    /// With the problem to report.
    Unknown(String),
    Withdrawn,
}

pub fn of(header: &Header, row: &Row) -> Status {
    by_column(header, row).into_iter().map(|(_, status)| status).max().unwrap_or_default()
}

/// In a plain list, a variant inherits only the columns that it leaves empty. Its stock is always its own.
pub fn of_variant(header: &Header, row: &Row, product: &[(usize, Status)]) -> Status {
    let inherited =
        product.iter().filter(|(at, status)| row.cell(*at).is_empty() && *status != Status::SoldOut);
    inherited.map(|(_, status)| status.clone()).fold(of(header, row), Status::max)
}

/// Takes a cell's letters, in lower case.
pub fn is_sold_out(word: &str) -> bool {
    SOLD_OUT.contains(&word)
}

/// What each filled status cell says, with its position.
pub fn by_column(header: &Header, row: &Row) -> Vec<(usize, Status)> {
    let status = |(at, cell): (usize, &str)| {
        let flag = cells::integer(cell.trim_start_matches('\''));
        let word = flag.replace(|c: char| !c.is_alphanumeric(), "").to_lowercase();
        let is_in = |list: &str| list.split(' ').any(|known| known == word);
        // WooCommerce's draft is -1, and Magento's disabled product 2. Elsewhere, 2 could mean anything.
        if is_in(WITHDRAWN) || flag == "-1" || (flag == "2" && header.layout.is_shop_export()) {
            Status::Withdrawn
        } else if is_sold_out(&word) {
            Status::SoldOut
        } else if is_in(ON_SALE) {
            Status::OnSale
        } else {
            let ignore = header.interface.name(Advice::Dismiss(&header.title(at)));
            let why = format!("unclear whether this is on sale; write active or draft, or use {ignore}");
            Status::Unknown(quoting(cell, &why))
        }
    };
    header.filled_cells(row, Field::Status).map(|cell| (cell.0, status(cell))).collect()
}
