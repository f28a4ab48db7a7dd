//! The texts that a product shares with its variants, cut to the servers' limits.

use std::collections::HashMap;
use std::rc::Rc;

use agora_proto::limits::{CATEGORY_NAME_CHARS, DESCRIPTION_CHARS, TAG_CHARS, TAGS, TITLE_CHARS};
use agora_proto::spreadsheet::unescape;

use crate::field::{Field, Layout};
use crate::findings::Findings;
use crate::header::Header;
use crate::sheet::{Row, Sheet};
use crate::status::{self, Status};
use crate::{ItemDetails, cells, html, magento};

/// A longer category or condition cell is invalid anyway.
const CELL_CHARS: usize = 255;

#[derive(Clone, Default)]
pub struct Product {
    row: usize,
    /// Without the SKU, which is a variant's own.
    pub details: ItemDetails,
    /// The cells, if the category is a number.
    pub category: String,
    pub condition: String,
    /// Further tags. A variant inherits them even if it has tags of its own.
    pub brands: Vec<String>,
    /// Whether the category's name comes from [`Field::SpareCategory`].
    pub has_spare_category: bool,
    pub status: Status,
}

/// Reads each row's product, and lets variants inherit from theirs.
pub struct Products<'a> {
    header: &'a Header,
    has_named_categories: bool,
    /// A shop's products by what their variants call them. A sorted sheet may have the variants first.
    parents: HashMap<String, Rc<Product>>,
    /// Elsewhere, variants follow their product.
    previous: Option<Product>,
    previous_statuses: Vec<(usize, Status)>,
}

impl<'a> Products<'a> {
    pub fn new(
        sheet: &Sheet,
        header: &'a Header,
        has_named_categories: bool,
        findings: &mut Findings,
    ) -> Self {
        let mut products = Products {
            header,
            has_named_categories,
            parents: HashMap::new(),
            previous: None,
            previous_statuses: Vec::new(),
        };
        let has_parents = matches!(header.layout, Layout::Shopify | Layout::WooCommerce);
        for row in header.rows_below(sheet).take_while(|_| has_parents) {
            let cell = |field| header.cell(&row, field);
            let keys = match header.layout {
                Layout::Shopify if !cell(Field::Title).is_empty() => vec![cell(Field::Handle).to_owned()],
                Layout::WooCommerce if cell(Field::Kind).to_lowercase().contains("variable") => {
                    vec![format!("id:{}", cells::integer(cell(Field::Handle))), cell(Field::Sku).to_owned()]
                }
                _ => continue,
            };
            let product = Rc::new(products.own(&row, findings));
            for key in keys.into_iter().filter(|key| !key.is_empty()) {
                products.parents.entry(key).or_insert_with(|| Rc::clone(&product));
            }
        }
        products
    }

    /// The row's own texts, with blank ones taken from its parent.
    pub fn of(&mut self, row: &Row, findings: &mut Findings) -> Product {
        let header = self.header;
        let is_untitled = header.cell(row, Field::Title).is_empty();
        let parent = match header.layout {
            Layout::Classic | Layout::Magento => None,
            Layout::Shopify => self.parents.get(header.cell(row, Field::Handle)).map(Rc::as_ref),
            Layout::WooCommerce => {
                // A numeric SKU may have gained a zero fraction in only one of the two columns.
                let key = header.cell(row, Field::Parent);
                let fractional = format!("{key}.0");
                [key, cells::integer(key), fractional.as_str()]
                    .into_iter()
                    .find_map(|key| self.parents.get(key))
                    .map(Rc::as_ref)
            }
            Layout::Other => {
                self.previous.as_ref().filter(|_| is_untitled && header.options(row).next().is_some())
            }
        };
        let mut product = match parent {
            Some(parent) if parent.row == row.number => parent.clone(),
            Some(parent) => {
                let mut own = self.own(row, findings);
                // On Shopify's further rows, that column continues the product's gallery.
                if header.layout == Layout::Shopify {
                    own.details.image_url.clear();
                }
                let mut variant = own.or(parent);
                if header.layout == Layout::Other {
                    variant.status = status::of_variant(header, row, &self.previous_statuses);
                }
                variant
            }
            None => self.own(row, findings),
        };
        if header.layout == Layout::Other && !is_untitled {
            self.previous = Some(product.clone());
            self.previous_statuses = status::by_column(header, row);
        }
        if let Some(url) = self.image(row, Field::VariantImage, findings) {
            product.details.image_url = url;
        }
        product
    }

    fn own(&self, row: &Row, findings: &mut Findings) -> Product {
        let cell = |field| self.header.cell(row, field);
        let (category_name, tags) = self.category_and_tags(row);
        let spare = cells::line(&unescape(cell(Field::SpareCategory)));
        let has_spare_category = self.has_named_categories && category_name.is_empty() && !spare.is_empty();
        let category_name = if has_spare_category { spare } else { category_name };
        let title = match self.header.layout {
            Layout::Classic => unescape(cell(Field::Title)),
            _ if html::is_html(cell(Field::Title)) => html::to_text(&unescape(cell(Field::Title))),
            _ => html::decoded(&unescape(cell(Field::Title))),
        };
        let mut details = ItemDetails {
            title,
            description: self.description(row),
            tags,
            image_url: self.image(row, Field::ImageUrl, findings).unwrap_or_default(),
            category_name,
            ..ItemDetails::default()
        }
        .tidied();
        let mut is_cut = false;
        let mut fit = |text: &mut String, most, remark| {
            if text.chars().nth(most).is_some() {
                *text = cells::cut(text, most).to_owned();
                is_cut = true;
                findings.remark(row.number, remark);
            }
        };
        fit(&mut details.title, TITLE_CHARS, TITLES_CUT);
        fit(&mut details.description, DESCRIPTION_CHARS, "Descriptions cut to 8,000 characters");
        fit(&mut details.category_name, CATEGORY_NAME_CHARS, "Category names cut to 255 characters");
        details.tags.iter_mut().for_each(|tag| fit(tag, TAG_CHARS, "Tags cut to 64 characters"));
        if details.tags.len() > TAGS {
            details.tags = details.tags[..TAGS].to_vec();
            findings.remark(row.number, TAGS_LEFT_OUT);
        }
        // A cut can leave a tag blank, or equal to another.
        if is_cut {
            details = details.tidied();
        }
        let number = if self.has_named_categories { "" } else { cell(Field::Category) };
        Product {
            row: row.number,
            details,
            category: format!("{number:.CELL_CHARS$}"),
            condition: format!("{:.CELL_CHARS$}", cell(Field::Condition)),
            brands: self.brands(row),
            has_spare_category,
            status: status::of(self.header, row),
        }
    }

    fn description(&self, row: &Row) -> String {
        let plain = |field| {
            let text = unescape(self.header.cell(row, field));
            match self.header.layout {
                _ if text.is_empty() => text,
                // WooCommerce shows line breaks, and exports them as `\n`.
                Layout::WooCommerce => {
                    html::to_text(&text.replace("\\n", "\n").replace(">\n", "> ").replace('\n', "<br>"))
                }
                Layout::Shopify if text.contains(['<', '&']) => html::to_text(&text),
                Layout::Magento | Layout::Other if html::is_html(&text) => html::to_text(&text),
                Layout::Magento | Layout::Other => html::decoded(&text),
                _ => text,
            }
        };
        [plain(Field::Summary), plain(Field::Description)].join("\n\n")
    }

    /// An item has one category, so further ones become tags.
    fn category_and_tags(&self, row: &Row) -> (String, Vec<String>) {
        let cell = |field| self.header.cell(row, field);
        let category = if self.has_named_categories { cell(Field::Category) } else { "" };
        let (mut categories, mut tags) = match self.header.layout {
            Layout::WooCommerce => (woocommerce_list(category), woocommerce_list(cell(Field::Tags))),
            layout if layout == Layout::Magento || category.starts_with(magento::DEFAULT_ROOT) => {
                (magento::categories(&unescape(category)), cells::list(cell(Field::Tags)))
            }
            _ => (vec![unescape(category)], cells::list(cell(Field::Tags))),
        };
        for facet in cell(Field::Facets).split('|').take(cells::LIST_MAX) {
            match facet.split_once(':').unwrap_or(("", facet)) {
                ("category", name) => categories.push(name.into()),
                (_, value) => tags.push(value.into()),
            }
        }
        let named = [unescape(cell(Field::CategoryName))];
        let mut categories = named.into_iter().chain(categories).filter(|name| !name.is_empty());
        let first = categories.next().unwrap_or_default();
        tags.extend(categories.filter(|name| *name != first));
        (first, tags)
    }

    fn brands(&self, row: &Row) -> Vec<String> {
        let brands =
            self.header.filled_cells(row, Field::Brand).flat_map(|(_, cell)| match self.header.layout {
                Layout::WooCommerce => woocommerce_list(cell),
                _ => vec![html::decoded(&unescape(cell))],
            });
        let tags = brands.map(|brand| cells::line(cells::cut(&cells::line(&brand), TAG_CHARS)));
        tags.filter(|tag| !tag.is_empty()).take(TAGS).collect()
    }

    fn image(&self, row: &Row, field: Field, findings: &mut Findings) -> Option<String> {
        let cell = Some(self.header.cell(row, field)).filter(|cell| !cell.is_empty())?;
        let separators: &[&str] =
            if self.header.layout == Layout::Classic { &[] } else { &[", ", ",http", "|"] };
        let end = separators.iter().filter_map(|separator| cell.find(separator)).min().unwrap_or(cell.len());
        let url = cells::image_url(&unescape(&cell[..end]));
        if url.is_none() {
            findings.remark(
                row.number,
                "Images left out that are not an http(s) URL of at most 2,048 characters",
            );
        }
        url
    }
}

pub const TAGS_LEFT_OUT: &str = "Tags after the 50th left out";
pub const TITLES_CUT: &str = "Titles cut to 255 characters";

impl Product {
    fn or(mut self, parent: &Product) -> Product {
        let (own, inherited) = (&mut self.details, &parent.details);
        self.has_spare_category |= own.category_name.is_empty() && parent.has_spare_category;
        for (text, other) in [
            (&mut own.title, &inherited.title),
            (&mut own.description, &inherited.description),
            (&mut own.image_url, &inherited.image_url),
            (&mut own.category_name, &inherited.category_name),
            (&mut self.category, &parent.category),
            (&mut self.condition, &parent.condition),
        ] {
            if text.is_empty() {
                text.clone_from(other);
            }
        }
        if own.tags.is_empty() {
            own.tags.clone_from(&inherited.tags);
        }
        if self.brands.is_empty() {
            self.brands.clone_from(&parent.brands);
        }
        // Each variant has its own stock.
        if parent.status != Status::SoldOut {
            self.status = self.status.max(parent.status.clone());
        }
        self
    }
}

/// Comma-separated, with `\,` for a comma.
fn woocommerce_list(cell: &str) -> Vec<String> {
    let cell = unescape(cell).replace("&amp;", "&").replace("\\,", "\0");
    cell.split(',').take(cells::LIST_MAX).map(|text| text.trim().replace('\0', ",")).collect()
}
