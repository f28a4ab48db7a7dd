//! Finds the header row, and with it the delimiter, the layout and each column's field.

use std::cmp::Reverse;

use crate::field::{CLASSIC, FIELD_COUNT, Field, Layout, normalized};
use crate::findings::{Findings, ROWS_NAMED, listed};
use crate::interface::{Advice, Interface};
use crate::mapping::{Map, find_title};
use crate::sheet::{Dialect, Row, Sheet};
use crate::{ImportOptions, typed};

const ROWS_SEARCHED: usize = 50;
const OPTIONAL: [Field; 2] = [Field::Keywords, Field::Condition];

pub struct Header {
    pub dialect: Dialect,
    pub row: Row,
    /// The cells of `row`. Trimming them again for each row below would take quadratic time.
    titles: Vec<String>,
    pub layout: Layout,
    /// Whether the file is read [byte for byte](crate::verbatim).
    pub is_verbatim: bool,
    pub interface: Interface,
    /// The field of each column, if recognized. Trailing columns without a header are left out.
    columns: Vec<Option<Field>>,
    positions: [Option<usize>; FIELD_COUNT],
}

impl Header {
    /// The first row that names the most fields.
    pub fn find(sheet: &Sheet, map: &Map, options: &ImportOptions) -> Result<Self, String> {
        let candidates = b",;\t|".iter().flat_map(|&delimiter| {
            let dialect = Dialect { delimiter, is_padded: false };
            sheet.rows(dialect).take(ROWS_SEARCHED).map_while(Result::ok).map(move |row| (dialect, row))
        });
        let headers = candidates.map(|(dialect, row)| Header::new(dialect, row, None, map, options));
        let known = |header: &Header| header.positions.iter().flatten().count();
        let best = headers.filter(|header| known(header) > 0).min_by_key(|header| Reverse(known(header)));
        let header = best.ok_or_else(|| not_found(sheet, options.interface))?;
        match map.titles().find(|title| find_title(&header.row, title).is_none()) {
            Some(title) => Err(format!("no column is called \"{title:.64}\"; found {}", titles(&header.row))),
            None => {
                Ok(Header { is_verbatim: sheet.is_verbatim && header.layout == Layout::Classic, ..header })
            }
        }
    }

    /// Reads the same row as the header of another layout.
    pub(crate) fn with_layout(self, layout: Layout, map: &Map, options: &ImportOptions) -> Self {
        let header = Header::new(self.dialect, self.row, Some(layout), map, options);
        Header { dialect: self.dialect, ..header }
    }

    fn new(dialect: Dialect, row: Row, layout: Option<Layout>, map: &Map, options: &ImportOptions) -> Self {
        let width = row.cells().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1);
        let mut names = Vec::from_iter(row.cells().take(width).map(normalized));
        let (dismissed, is_shopify) = (map.dismissed(&row), is_shopify(&names));
        let classic = |at: usize| {
            // `Price / US` is the price in one of Shopify's markets.
            let is_read = !(dismissed[at] || (is_shopify && row.cell(at).contains(" / ")));
            Field::classic(&names[at]).filter(|field| is_read && !map.chooses(*field))
        };
        let mut columns = Vec::from_iter((0..width).map(classic));
        for (field, title) in &map.fields {
            if let Some(column) = find_title(&row, title).and_then(|at| columns.get_mut(at)) {
                *column = Some(*field);
            }
        }
        let layout = layout.unwrap_or_else(|| layout_of(&names, &columns, options));
        // A dismissed column still tells the layout, but no field. Nor does any field hold percentages.
        (0..width)
            .filter(|at| dismissed[*at] || row.cell(*at).contains('%'))
            .for_each(|at| names[at].clear());
        for (field, synonym) in layout.synonyms() {
            if let Some(at) = names.iter().position(|name| name == synonym)
                && columns[at].is_none()
                && !map.drops(field)
                // Without a sale price, `On sale` may as well be a status.
                && (field != Field::OnSale || columns.contains(&Some(Field::SalePrice)))
                && (field.has_many_columns() || !(map.chooses(field) || columns.contains(&Some(field))))
            {
                columns[at] = Some(field);
            }
        }
        let has_title = columns.contains(&Some(Field::Title));
        for (column, name) in columns.iter_mut().zip(&names) {
            match column {
                None if layout.is_option(name) && !map.chooses(Field::Option) => {
                    *column = Some(Field::Option)
                }
                Some(Field::Name) if layout != Layout::Classic && !has_title => *column = Some(Field::Title),
                _ => {}
            }
        }
        let mut positions = [None; FIELD_COUNT];
        for (at, field) in columns.iter().enumerate().filter_map(|(at, field)| Some((at, (*field)?))) {
            positions[field as usize].get_or_insert(at);
        }
        let is_padded = layout != Layout::Classic && row.is_padded();
        let titles = row.cells().map(String::from).collect();
        let (dialect, interface) = (Dialect { is_padded, ..dialect }, options.interface);
        Header { dialect, row, titles, layout, is_verbatim: false, interface, columns, positions }
    }

    /// Reports missing and duplicate columns.
    pub fn check(&self, ignored: &[String], map: &Map, options: &ImportOptions, findings: &mut Findings) {
        for (field, _) in CLASSIC {
            let alias = if field == Field::Name && !self.has(field) { Field::Title } else { field };
            let detail = match self.columns.iter().filter(|it| **it == Some(alias)).count() {
                0 => self.lacks(field, ignored, map, options),
                1 => None,
                _ => Some("the header has this column more than once".into()),
            };
            if let Some(detail) = detail {
                findings.needs_default_quantity |= field == Field::Quantity && !self.has(field);
                findings.needs_update |= field == Field::Name && !self.has(alias) && self.has_ids();
                findings.report(self.row.number, field, detail);
            }
        }
    }

    /// Why the file needs a column for this field, if it does.
    fn lacks(&self, field: Field, ignored: &[String], map: &Map, options: &ImportOptions) -> Option<String> {
        if OPTIONAL.contains(&field) {
            // An unknown column may be this one, misspelled.
            let name = field.to_string();
            let is_suspect = |title: &&String| strsim::osa_distance(&normalized(title), &name) <= 2;
            let unknown = Vec::from_iter(ignored.iter().filter(is_suspect).map(String::as_str)).join(", ");
            return (!unknown.is_empty())
                .then(|| format!("add this column, or rename or delete the unknown ones: {unknown:.200}"));
        }
        let is_needed = match field {
            Field::Category => false,
            Field::Name => !(options.update && self.has_ids()),
            Field::Quantity => {
                !options.update && options.default_quantity.is_none() && !self.has(Field::InStock)
            }
            // An update would otherwise pass over the sale price.
            _ => !options.update || (self.has(Field::SalePrice) && !map.drops(Field::Price)),
        };
        let alternative = match field {
            Field::Quantity => Some(Advice::DefaultQuantity),
            Field::Name if self.has_ids() => Some(Advice::Update),
            _ => None,
        };
        is_needed.then(|| {
            let advice = [Advice::Choose(field)].into_iter().chain(alternative);
            let (found, options) =
                (titles(&self.row), Vec::from_iter(advice.map(|it| self.interface.name(it))));
            format!("the header lacks this column; found {found}. Add it, or use {}", options.join(" or "))
        })
    }

    /// Whether an update can find the items without their names.
    fn has_ids(&self) -> bool {
        self.has(Field::Sku) || self.has(Field::ItemId)
    }

    pub fn has(&self, field: Field) -> bool {
        self.position(field).is_some()
    }

    pub fn position(&self, field: Field) -> Option<usize> {
        self.positions[field as usize]
    }

    /// The field's cell, which is empty if there is no such column.
    pub fn cell<'a>(&self, row: &'a Row, field: Field) -> &'a str {
        self.position(field).map_or("", |at| row.cell(at))
    }

    pub fn options<'a>(&self, row: &'a Row) -> impl Iterator<Item = &'a str> {
        let options = self.filled_cells(row, Field::Option).flat_map(|(_, cell)| cell.split('|'));
        options.map(str::trim).filter(|option| !option.is_empty())
    }

    /// The filled cells of a field that may have several columns, with their positions.
    pub(crate) fn filled_cells<'a>(
        &self,
        row: &'a Row,
        field: Field,
    ) -> impl Iterator<Item = (usize, &'a str)> {
        let columns = (0..row.width().min(self.width())).filter(move |at| self.columns[*at] == Some(field));
        columns.map(|at| (at, row.cell(at))).filter(|(_, cell)| !cell.is_empty())
    }

    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// The positions of the columns that hold no field.
    pub fn unknown(&self) -> impl Iterator<Item = usize> {
        (0..self.width()).filter(|at| self.columns[*at].is_none())
    }

    pub fn title(&self, at: usize) -> String {
        match self.titles.get(at).map_or("", String::as_str) {
            "" => format!("column {}", at + 1),
            title => format!("{title:.255}"),
        }
    }

    /// The rows below the header, without its repetitions. The survey has checked the sheet's limits.
    pub(crate) fn rows_below(&self, sheet: &Sheet) -> impl Iterator<Item = Row> {
        sheet.rows(self.dialect).map_while(Result::ok).filter(|row| self.precedes(row))
    }

    pub fn precedes(&self, row: &Row) -> bool {
        row.number > self.row.number && !row.cells().eq(&self.titles)
    }

    /// The first filled cell beyond the last header.
    pub fn overflow(&self, row: &Row) -> Option<usize> {
        (self.width()..row.width()).find(|at| !row.cell(*at).is_empty())
    }

    /// Finds a cell that absorbed the next row through a stray quote. In an ignored column, a delimiter
    /// followed by a space counts as prose.
    pub(crate) fn swallowed_row(&self, row: &Row) -> Option<usize> {
        row.cells().zip(&self.columns).enumerate().position(|(at, (cell, column))| {
            let parts = || cell.split(char::from(self.dialect.delimiter));
            cell.contains('\n')
                && match column {
                    Some(Field::Description) if self.is_verbatim => false,
                    Some(Field::Description | Field::Summary) => self.holds_rows(at, cell),
                    None if self.layout.is_shop_export() => self.holds_rows(at, cell),
                    None => parts().filter(|part| !part.starts_with(' ')).count() >= self.width(),
                    Some(_) => parts().count() >= self.width(),
                }
        })
    }

    /// Whether free text is exactly the end of one row and the start of another, with a price in its place.
    fn holds_rows(&self, at: usize, cell: &str) -> bool {
        let [first, last] = [cell.lines().next(), cell.lines().next_back()]
            .map(|line| line.unwrap_or_default().split(char::from(self.dialect.delimiter)));
        let price = self.position(Field::Price).and_then(|price| match price.checked_sub(at) {
            Some(offset) => first.clone().nth(offset),
            None => last.clone().nth(price),
        });
        price.is_some_and(|price| typed::price(price).is_ok())
            && first.count() + at >= self.width()
            && last.count() == at + 1
    }
}

fn layout_of(names: &[String], columns: &[Option<Field>], options: &ImportOptions) -> Layout {
    let has = |fields: &[Field]| fields.iter().all(|field| columns.contains(&Some(*field)));
    let has_any = |headers: &[&str]| has_any(names, headers);
    let are_all_known = || columns.iter().zip(names).all(|(field, name)| field.is_some() || name.is_empty());
    let is_classic = has(&[Field::Name, Field::Category, Field::Price])
        && (has(&OPTIONAL) || (has(&[Field::Quantity]) && are_all_known()));
    if is_classic {
        Layout::Classic
    } else if is_shopify(names) {
        Layout::Shopify
    } else if has_any(&["type"]) && has_any(&["regularprice"]) && has_any(&["parent", "published", "instock"])
    {
        Layout::WooCommerce
    } else if has_any(&["productonline", "attributesetcode", "storeviewcode", "configurablevariations"]) {
        Layout::Magento
    } else if options.update && has_any(&["itemid"]) {
        // Our export, with some columns deleted.
        Layout::Classic
    } else {
        Layout::Other
    }
}

fn is_shopify(names: &[String]) -> bool {
    has_any(names, &["handle", "urlhandle"])
        && has_any(names, &["variantprice", "variantsku", "option1value"])
}

fn has_any(names: &[String], headers: &[&str]) -> bool {
    names.iter().any(|name| headers.contains(&name.as_str()))
}

fn titles(row: &Row) -> String {
    let titles = || row.cells().filter(|cell| !cell.is_empty());
    listed(titles().take(ROWS_NAMED).map(|title| format!("\"{title:.32}\"")).collect(), titles().count())
}

fn not_found(sheet: &Sheet, interface: Interface) -> String {
    let first_row = |&delimiter| sheet.rows(Dialect { delimiter, is_padded: false }).next();
    match b"|\t;,".iter().filter_map(first_row).collect::<Result<Vec<_>, _>>() {
        Err(limit) => limit,
        Ok(rows) => {
            let found = rows.iter().max_by_key(|row| row.width()).map_or("nothing".into(), titles);
            format!(
                "no header in the first {ROWS_SEARCHED} rows: found {found}, but not name, price or quantity; \
                 name your columns with {}",
                interface.name(Advice::Columns)
            )
        }
    }
}
