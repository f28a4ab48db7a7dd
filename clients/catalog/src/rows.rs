//! Turns a row into an offer, or says why it is none.

use std::collections::HashMap;

use agora_proto::Cents;
use agora_proto::limits::{CATEGORY_MAX, ITEM_NAME_CHARS, PRICE_MAX_CENTS, TITLE_CHARS};
use agora_proto::text::is_blank;

use crate::export::ExportedStock;
use crate::field::{Field, Fields, Layout, normalized};
use crate::findings::{Findings, quoting};
use crate::header::Header;
use crate::interface::Advice;
use crate::magento::Magento;
use crate::pricing::Pricing;
use crate::product::{Product, Products, TAGS_LEFT_OUT, TITLES_CUT};
use crate::sheet::{Row, Sheet};
use crate::status::{self, Status};
use crate::survey::Survey;
use crate::{
    Condition, ImportOptions, ItemDetails, LongNames, NewItem, Offer, cells, currency, html, naming, typed,
    verbatim, words,
};

const TOTALS: [&str; 8] = ["total", "totals", "subtotal", "grandtotal", "sum", "summe", "gesamt", "totale"];
const UNITS: [&str; 10] = ["pcs", "pc", "pieces", "unit", "units", "each", "ea", "items", "count", "stk"];

pub struct RowReader<'a> {
    header: &'a Header,
    survey: &'a Survey,
    options: &'a ImportOptions,
    products: Products<'a>,
    magento: Magento,
    rows_read: usize,
    /// For each SKU and options, the first row, and whether that has an item id.
    skus: HashMap<(String, String), (usize, bool)>,
    /// For each SKU and item id, the first row.
    sku_ids: HashMap<(String, String), usize>,
    pub pricing: Pricing<'a>,
    pub findings: &'a mut Findings,
}

impl<'a> RowReader<'a> {
    pub fn new(
        sheet: &Sheet,
        header: &'a Header,
        survey: &'a Survey,
        options: &'a ImportOptions,
        findings: &'a mut Findings,
    ) -> Self {
        let products = Products::new(sheet, header, survey.has_named_categories, findings);
        let (magento, pricing) = (Magento::survey(sheet, header), Pricing::new(header, survey, options));
        RowReader {
            header,
            survey,
            options,
            products,
            magento,
            rows_read: 0,
            skus: HashMap::new(),
            sku_ids: HashMap::new(),
            pricing,
            findings,
        }
    }

    /// The offer, and its name if that was truncated. If there is none, the findings say why.
    pub fn read(&mut self, row: &Row) -> Option<(Offer, Option<String>)> {
        self.rows_read += 1;
        if !is_well_formed(self.header, row, self.findings) {
            return None;
        }
        if let Some(remark) = self.not_an_item(row) {
            self.findings.remark(row.number, remark);
            return None;
        }
        let mut product = self.products.of(row, self.findings);
        if self.magento.disabled_variants.contains(self.header.cell(row, Field::Sku)) {
            product.status = Status::Withdrawn;
        }
        match product.status {
            Status::Withdrawn => {
                self.findings.remark(row.number, "Drafts and unpublished products left out");
                return self.options.update.then(|| self.offer(row, product))?;
            }
            _ if self.header.layout.is_shop_export() && self.pricing.is_free(row) => {
                self.findings.remark(row.number, "Free products left out, since a price is at least 0.01");
            }
            Status::OnSale | Status::SoldOut => return self.offer(row, product),
            Status::Unknown(why) => self.findings.report(row.number, Field::Status, why),
        }
        None
    }

    fn not_an_item(&mut self, row: &Row) -> Option<&'static str> {
        let header = self.header;
        let cell = |field| header.cell(row, field);
        let are_empty = |fields: &[Field]| fields.iter().all(|field| cell(*field).is_empty());
        let kind = if header.layout == Layout::WooCommerce {
            cell(Field::Kind).to_lowercase()
        } else {
            String::new()
        };
        if self.is_totals(row) {
            Some("Totals left out")
        } else if self.is_units(row) {
            self.pricing.read_units(row);
            Some("Units under the header left out")
        } else if let Some(remark) = self.magento.left_out(header, row) {
            Some(remark)
        } else if kind.contains("variable") {
            Some("Variable products, of which only the variations become items")
        } else if kind.contains("grouped") || kind.contains("external") {
            Some("Grouped and external products left out")
        } else if header.layout == Layout::Shopify
            && are_empty(&[Field::Title, Field::Price, Field::Sku, Field::Quantity])
            && header.options(row).next().is_none()
        {
            Some("Further images left out")
        } else {
            None
        }
    }

    /// A label such as `Total:`, and otherwise only numbers. A product of that name has a category or a SKU.
    fn is_totals(&self, row: &Row) -> bool {
        let amounts = [Field::Price, Field::Quantity].map(|field| self.header.position(field));
        let mut texts =
            row.cells().enumerate().filter(|(at, cell)| !cell.is_empty() && !amounts.contains(&Some(*at)));
        let Some((_, label)) = texts.next() else { return false };
        let is_identified = |field| ![label, ""].contains(&self.header.cell(row, field));
        // Spreadsheets sum a column of category numbers too.
        let lacks_condition =
            self.header.has(Field::Condition) && self.header.cell(row, Field::Condition).is_empty();
        TOTALS.contains(&normalized(label).as_str())
            && texts.all(|(_, cell)| typed::price(cell).is_ok())
            && (lacks_condition
                || ![Field::Category, Field::Sku, Field::ItemId].into_iter().any(is_identified))
    }

    fn is_units(&self, row: &Row) -> bool {
        let [price, quantity] = [Field::Price, Field::Quantity].map(|field| self.header.cell(row, field));
        let is_unit = |cell: &str| {
            cell.starts_with(['(', '['])
                || currency::sign_in_text(cell).is_some()
                || UNITS.contains(&normalized(cell).as_str())
        };
        self.rows_read == 1
            && !(price.contains(char::is_numeric) || quantity.contains(char::is_numeric))
            && (is_unit(price) || is_unit(quantity))
    }

    fn offer(&mut self, row: &Row, product: Product) -> Option<(Offer, Option<String>)> {
        let (header, problems) = (self.header, self.findings.problem_count);
        let Product { mut details, category, condition, brands, has_spare_category, status, .. } = product;
        let mut given = Fields::default();
        let names = self.name(row, &mut details, &mut given);
        let category = self.category(row, &category, &mut details, &mut given);
        let keywords = self.keywords(row, &mut details, &mut given);
        // Brands come after the keywords, so that an item has the same ones with and without that column.
        let own_tags = details.tags.len();
        if !details.add_tags(&brands) {
            self.findings.remark(row.number, TAGS_LEFT_OUT);
        }
        let condition = self.condition(row, &condition, &mut given);
        let is_draft = status == Status::Withdrawn;
        let price = if is_draft { Some(Cents(0)) } else { self.price(row, &mut given) };
        let quantity = if is_draft { Some(0) } else { self.quantity(row, &status, &mut given) };
        details.sku = self.sku(row).unwrap_or_default();
        if !is_draft && !details.sku.is_empty() {
            self.claim_sku(row, &details.sku);
        }
        let id = self.for_update(row, Field::ItemId, |cell| {
            cells::item_id(cell).map_err(|why| {
                format!("{why}, or ignore it with {}", header.interface.name(Advice::Drop(Field::ItemId)))
            })
        });
        // A row without an id may be a new item that was copied from another's row, along with this cell.
        let exported = id.and_then(|_| self.for_update(row, Field::ExportedStock, ExportedStock::parse));
        for field in [Field::Sku, Field::Title, Field::Description, Field::Tags] {
            if header.has(field) {
                given.insert(field);
            }
        }
        // An invalid address must not clear the picture.
        if !details.image_url.is_empty()
            || (header.has(Field::ImageUrl) && header.cell(row, Field::ImageUrl).is_empty())
        {
            given.insert(Field::ImageUrl);
        }
        let ((name, full_name), category) = (names?, category?);
        let item = NewItem {
            name,
            category: category.unwrap_or_default(),
            keywords: keywords?,
            condition: condition?,
            price: price?,
            quantity: quantity?,
        };
        let is_branded = !brands.is_empty();
        let mut offer = Offer {
            row: row.number,
            item,
            details,
            has_named_category: category.is_none(),
            id,
            exported,
            is_draft,
            is_verbatim: header.is_verbatim && id.is_some(),
            seller: None,
            given,
            own_tags,
            is_branded,
            has_spare_category,
        };
        if offer.is_verbatim {
            verbatim::restore(&mut offer, header, row);
        }
        (self.findings.problem_count == problems).then_some((offer, full_name))
    }

    /// Parses a cell that only an update reads, if it is filled.
    fn for_update<T>(
        &mut self,
        row: &Row,
        field: Field,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        let cell =
            Some(self.header.cell(row, field)).filter(|cell| self.options.update && !cell.is_empty())?;
        self.findings.parse(row.number, field, cell, parse)
    }

    /// A SKU names one item. Only variants may share it, and items that their ids tell apart.
    fn claim_sku(&mut self, row: &Row, sku: &str) {
        let id = self.header.cell(row, Field::ItemId);
        let key = (sku.to_owned(), self.variant_options(row, ""));
        let first = match *self.skus.entry(key).or_insert((row.number, !id.is_empty())) {
            (_, true) if !id.is_empty() => *self.sku_ids.entry((sku.into(), id.into())).or_insert(row.number),
            (first, _) => first,
        };
        if first != row.number {
            let why = format!("row {first} has this SKU too; keep one of the two, or give each its own SKU");
            self.findings.report(row.number, Field::Sku, quoting(sku, &why));
        }
    }

    /// The name, and its full form if it was truncated. Adds the options to the title.
    fn name(
        &mut self,
        row: &Row,
        details: &mut ItemDetails,
        given: &mut Fields,
    ) -> Option<(String, Option<String>)> {
        let (header, cell) = (self.header, self.header.cell(row, Field::Name));
        let options = self.variant_options(row, &details.title);
        if details.title.is_empty() && (header.layout != Layout::Classic || !options.is_empty()) {
            details.title = cells::line(&cells::name(cell).unwrap_or_default());
        }
        let product = naming::without_options(&details.title, &options).to_owned();
        if !product.is_empty() {
            details.title = naming::with_options(&product, &options, TITLE_CHARS);
            if !(details.title.starts_with(&product) && details.title.ends_with(&options)) {
                self.findings.remark(row.number, TITLES_CUT);
            }
        }
        if header.layout == Layout::Classic && !cell.is_empty() {
            given.insert(Field::Name);
            return self.findings.parse(row.number, Field::Name, cell, |cell| match cells::name(cell)? {
                name if name.chars().count() <= ITEM_NAME_CHARS => Ok((name, None)),
                name if self.options.long_names == LongNames::Truncate => {
                    Ok((cells::truncated(&name)?, Some(name)))
                }
                _ => Err(format!(
                    "longer than {ITEM_NAME_CHARS} characters; shorten it, or use {}",
                    header.interface.name(Advice::Truncate)
                )),
            });
        }
        let own = cells::name(cell).ok().filter(|name| name.chars().count() <= ITEM_NAME_CHARS);
        let name = naming::with_options(own.as_ref().unwrap_or(&product), &options, ITEM_NAME_CHARS);
        if (product.is_empty() || is_blank(&name)) && (header.has(Field::Name) || header.has(Field::Title)) {
            self.findings.report(row.number, Field::Name, "\"\": must not be blank");
            return None;
        }
        Some((if product.is_empty() { String::new() } else { name }, None))
    }

    fn variant_options(&self, row: &Row, title: &str) -> String {
        let kind = self.header.cell(row, Field::Kind).to_lowercase();
        // A simple product's attributes describe it, and are no choice.
        let is_variant = self.header.layout != Layout::WooCommerce || kind.contains("variation");
        let is_literal = self.header.layout == Layout::Classic;
        let options = self.header.options(row).filter(|_| is_variant);
        let options =
            options.map(|option| if is_literal { option.to_owned() } else { html::decoded(option) });
        let options = options.filter(|option| option != "Default Title" && option != title);
        let options = Vec::from_iter(options.take(cells::LIST_MAX));
        let options = options.iter().map(|option| option.strip_prefix('\'').unwrap_or(option));
        cells::line(&Vec::from_iter(options).join(", ").replace("\\,", ","))
    }

    /// The category's number, or `Some(None)` if it goes by name.
    fn category(
        &mut self,
        row: &Row,
        cell: &str,
        details: &mut ItemDetails,
        given: &mut Fields,
    ) -> Option<Option<u32>> {
        let is_numbered = self.header.has(Field::Category) && !self.survey.has_named_categories;
        if !details.category_name.is_empty() {
            given.insert(Field::CategoryName);
        }
        if !cell.is_empty() || (is_numbered && details.category_name.is_empty()) {
            given.insert(Field::Category);
            let number =
                |cell: &str| typed::count(cell, CATEGORY_MAX.into()).map(|number| Some(number as u32));
            return self.findings.parse(row.number, Field::Category, cell, number);
        }
        if details.category_name.is_empty() {
            details.category_name = agora_proto::UNCATEGORIZED.into();
            if !self.options.update {
                self.findings.remark(row.number, "No category, so listed under \"Uncategorized\"");
            }
        }
        Some(None)
    }

    fn keywords(&mut self, row: &Row, details: &mut ItemDetails, given: &mut Fields) -> Option<Vec<String>> {
        let cell = self.header.cell(row, Field::Keywords);
        let is_classic = self.header.layout == Layout::Classic;
        if self.header.has(Field::Keywords) && (is_classic || !cell.is_empty()) {
            if is_classic || cells::keywords(cell).is_ok() {
                given.insert(Field::Keywords);
                return self.findings.parse(row.number, Field::Keywords, cell, cells::keywords);
            }
            self.findings.remark(row.number, "Keywords cut to five of at most eight characters");
        }
        let texts = [cell, &details.title].into_iter().chain(details.tags.iter().map(String::as_str));
        Some(naming::keywords(texts))
    }

    fn condition(&mut self, row: &Row, cell: &str, given: &mut Fields) -> Option<Condition> {
        let is_classic = self.header.layout == Layout::Classic;
        if cell.is_empty() && !(is_classic && self.header.has(Field::Condition)) {
            return Some(Condition::New);
        }
        given.insert(Field::Condition);
        if !is_classic && cell.eq_ignore_ascii_case("refurbished") {
            self.findings.remark(row.number, "Refurbished, so listed as used");
            return Some(Condition::Used);
        }
        self.findings.parse(row.number, Field::Condition, cell, cells::condition)
    }

    fn price(&mut self, row: &Row, given: &mut Fields) -> Option<Cents> {
        if !self.header.has(Field::Price) {
            return Some(Cents(0));
        }
        given.insert(Field::Price);
        match self.header.cell(row, Field::Price).parse() {
            // The API takes hundredths in any currency, even where a price list may have none.
            Ok(price @ Cents(1..=PRICE_MAX_CENTS)) if self.header.is_verbatim && self.options.update => {
                Some(price)
            }
            _ => self.pricing.read(row, self.findings),
        }
    }

    fn quantity(&mut self, row: &Row, status: &Status, given: &mut Fields) -> Option<u64> {
        let header = self.header;
        let cell = header.cell(row, Field::Quantity);
        let is_negative = header.layout.is_shop_export()
            && cell
                .trim_start_matches('\'')
                .strip_prefix('-')
                .is_some_and(|rest| cells::quantity(rest).is_ok());
        let says_sold_out = status::is_sold_out(&normalized(cell));
        // A variation that shares its parent's stock has no count of its own.
        let is_untracked = cell.is_empty()
            || says_sold_out
            || words::is_not_counted(cell)
            || (header.layout == Layout::WooCommerce && cell == "parent")
            || (header.has(Field::Tracker)
                && header.cell(row, Field::Tracker).is_empty()
                && (cells::integer(cell) == "0" || is_negative));
        let is_sold_out = is_untracked
            && (says_sold_out
                || *status == Status::SoldOut
                || cells::integer(header.cell(row, Field::InStock)) == "0");
        if is_untracked && !is_sold_out {
            return self.default_quantity(row);
        }
        given.insert(Field::Quantity);
        if is_negative {
            self.findings.remark(row.number, "Negative stock read as 0");
        }
        if is_negative || is_sold_out {
            return Some(0);
        }
        self.findings.parse(row.number, Field::Quantity, cell, |cell| match cells::thousands(cell) {
            Some(_) if self.survey.has_decimal_quantities => {
                Err("ambiguous, since other quantities have three decimals; remove the decimals".into())
            }
            _ => cells::quantity(cell),
        })
    }

    fn default_quantity(&mut self, row: &Row) -> Option<u64> {
        match self.options.default_quantity {
            // Only the comparison with the listed items shows whether the row needs a quantity.
            default if self.options.update => return Some(default.unwrap_or_default()),
            Some(_) => self.findings.remark(row.number, "Default quantity used"),
            None => self.findings.report_untracked(row.number, self.options.interface),
        }
        self.options.default_quantity
    }

    fn sku(&mut self, row: &Row) -> Option<String> {
        let cell = self.header.cell(row, Field::Sku);
        // Shops protect a SKU from spreadsheets with an apostrophe.
        let cell = cell.strip_prefix('\'').filter(|_| self.header.layout.is_shop_export()).unwrap_or(cell);
        if cell.contains("E+") && cell.parse::<f64>().is_ok() {
            self.findings.remark(row.number, "SKUs that a spreadsheet seems to have rounded, like 4.01E+12");
        }
        let advised = |why| {
            format!(
                "{why}, or ignore the column with {}",
                self.options.interface.name(Advice::Drop(Field::Sku))
            )
        };
        self.findings.parse(row.number, Field::Sku, cell, |cell| cells::sku(cell).map_err(advised))
    }
}

pub fn is_well_formed(header: &Header, row: &Row, findings: &mut Findings) -> bool {
    let (column, detail) = if row.has_open_quote() {
        // It has swallowed the rest of the file.
        findings.is_fatal = true;
        (row.width(), "a quotation mark is never closed")
    } else if let Some(at) = header.swallowed_row(row) {
        (at + 1, "a stray quotation mark joins this row with the next")
    } else if let Some(at) = header.overflow(row) {
        (at + 1, "more cells than headers; quote cells that contain the delimiter")
    } else {
        return true;
    };
    findings.report(row.number, column, detail);
    false
}
