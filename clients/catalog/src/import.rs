//! Reads a whole file into offers, and plans what to do with them.

use std::collections::HashSet;
use std::mem::take;

use agora_proto::Currency;
use agora_proto::common::ItemId;
use agora_proto::limits::UNITS_MAX;
use encoding_rs::Encoding;

use crate::field::{Field, Layout};
use crate::findings::Findings;
use crate::header::Header;
use crate::interface::Advice;
use crate::mapping::Map;
use crate::merge::Merger;
use crate::pricing::FileCurrency;
use crate::rows::{RowReader, is_well_formed};
use crate::sheet::Sheet;
use crate::survey::Survey;
use crate::{
    Interface, ItemDetails, Listings, NewItem, Offer, Plan, Problem, Stock, Update, currency, encoding,
    magento, sku, split_prices, suspects, update,
};

/// What to do about a name that is too long.
#[derive(Clone, Copy, PartialEq)]
pub enum LongNames {
    /// Report a problem.
    Refuse,
    /// Truncate the name.
    Truncate,
}

/// The price of a row whose sale applies today, but will end. An item has one price, which lasts.
#[derive(Clone, Copy)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum EndingSales {
    /// The regular price
    Regular,
    /// The sale price, until you change it
    Sale,
}

/// How to read a file.
#[derive(Clone)]
pub struct ImportOptions {
    /// Applies to Agora's own layout. In others, a long name becomes the title.
    pub long_names: LongNames,
    /// The units of a row without a stock count.
    pub default_quantity: Option<u64>,
    /// A WHATWG label such as `windows-1250`. The default is to detect the encoding.
    pub encoding: Option<String>,
    /// At most 32 of `FIELD=HEADER`. With an empty header, the field is not read. `ignore=HEADER` dismisses a
    /// column, which is needed if its header suggests a price, a discount, a currency or a status.
    pub map: Vec<String>,
    /// Rows with problems are left out, instead of making the file unusable.
    pub skip_invalid: bool,
    /// Read for [`Import::plan`]: item ids count, and columns may be missing.
    pub update: bool,
    /// Without a choice, the plan may have a [question](Plan::stock_question).
    pub stock: Option<Stock>,
    /// How problems and notes name these options.
    pub interface: Interface,
    /// The limit on the details of all offers, 256 by default. Each variant repeats its product's description, so
    /// they can far exceed the file.
    pub details_mebibytes: usize,
    /// The shop's currency, if it is known. A file that names another one is unusable.
    pub shop: Option<Currency>,
    /// Take the amounts of such a file as they are.
    pub ignore_currency: bool,
    /// Without a choice, a sale that will end is a problem.
    pub ending_sales: Option<EndingSales>,
}

impl Default for ImportOptions {
    fn default() -> Self {
        ImportOptions {
            long_names: LongNames::Refuse,
            default_quantity: None,
            encoding: None,
            map: Vec::new(),
            skip_invalid: false,
            update: false,
            stock: None,
            interface: Interface::default(),
            details_mebibytes: 256,
            shop: None,
            ignore_currency: false,
            ending_sales: None,
        }
    }
}

/// A checked file: Agora's own CSV, a shop's export or any other price list.
#[derive(Default)]
pub struct Import {
    /// The valid rows, in file order. Rows of identical items are merged.
    pub offers: Vec<Offer>,
    /// The number of truncated names.
    pub truncated: usize,
    /// Headers that name no field.
    pub ignored_columns: Vec<String>,
    /// In an update, the rows that are not on sale.
    drafts: Vec<Offer>,
    findings: Findings,
    /// The notes on the file as a whole.
    summary: Vec<String>,
    options: ImportOptions,
}

impl Import {
    /// Parses a file. Fails only if it is unreadable or exceeds a limit; errors in rows go to [`Self::take_problems`].
    pub fn read(bytes: &[u8], options: &ImportOptions) -> Result<Self, String> {
        if options.default_quantity.is_some_and(|quantity| quantity > UNITS_MAX) {
            return Err(format!("the default quantity is at most {UNITS_MAX}"));
        }
        let (sheet, guess) =
            encoding::decode(bytes, options).map(|(text, guess)| (Sheet::new(&text), guess))?;
        let map = Map::parse(&options.map)?;
        let mut header = Header::find(&sheet, &map, options)?;
        let mut survey = Survey::take(&sheet, &header)?;
        if survey.has_named_categories && header.layout == Layout::Classic {
            header = header.with_layout(Layout::Other, &map, options);
        }
        if header.layout == Layout::Other && magento::has_product_types(&sheet, &header) {
            header = header.with_layout(Layout::Magento, &map, options);
            survey = Survey::take(&sheet, &header)?;
        }
        let mut import = Import {
            ignored_columns: survey.ignored(&header),
            options: options.clone(),
            ..Import::default()
        };
        header.check(&import.ignored_columns, &map, options, &mut import.findings);
        suspects::check(&header, &survey, &map, &mut import.findings);
        if !is_well_formed(&header, &header.row, &mut import.findings) || import.problem_count() > 0 {
            import.findings.is_fatal = true;
            return Ok(import);
        }
        import.read_rows(&sheet, &header, &survey)?;
        import.summary.splice(..0, guess.and_then(|encoding| import.encoding_note(encoding)));
        Ok(import)
    }

    fn read_rows(&mut self, sheet: &Sheet, header: &Header, survey: &Survey) -> Result<(), String> {
        let split_prices = split_prices::find(header, header.rows_below(sheet));
        let mut reader = RowReader::new(sheet, header, survey, &self.options, &mut self.findings);
        let (mut merger, mut details_bytes) = (Merger::new(header), 0);
        for row in header.rows_below(sheet) {
            if split_prices.binary_search(&row.number).is_ok() {
                let detail = "a comma may have split this price; write it like 1299.00";
                reader.findings.report(row.number, Field::Price, detail);
            } else if let Some((offer, full_name)) = reader.read(&row) {
                self.truncated += usize::from(full_name.is_some());
                details_bytes += offer.details.bytes();
                match offer.is_draft {
                    true => self.drafts.push(offer),
                    false => merger.add(offer, full_name, &row, reader.findings),
                }
            }
            if details_bytes >> 20 >= self.options.details_mebibytes {
                let limit = self.options.details_mebibytes;
                return Err(format!(
                    "the limit is {limit} MiB of text, counting each variant's; split the file"
                ));
            }
        }
        if let Some(currency) = reader.pricing.currency {
            self.check_currency(&currency);
        }
        self.summary.extend(merger.notes(sheet));
        self.summary.extend((self.truncated > 0).then(|| format!("Names truncated: {}.", self.truncated)));
        self.offers = merger.offers;
        Ok(())
    }

    fn encoding_note(&self, encoding: &'static Encoding) -> Option<String> {
        let mut texts = self.offers.iter().flat_map(|Offer { item, details, .. }| {
            let ItemDetails { title, description, category_name, tags, sku, .. } = details;
            [&item.name, title, category_name, sku, description].into_iter().chain(&item.keywords).chain(tags)
        });
        let text = texts.find(|text| !text.is_ascii())?;
        let word = text.split_whitespace().find(|word| text.len() > 64 && !word.is_ascii()).unwrap_or(text);
        let name = encoding.name().replace("windows", "Windows");
        let option = self.options.interface.name(Advice::Encoding);
        Some(format!(
            "Read as {name}. If \"{word:.64}\" looks wrong, save the file as CSV in UTF-8, or use {option}."
        ))
    }

    /// Makes the whole file unusable if it names another currency than the shop's.
    fn check_currency(&mut self, FileCurrency { code, signs }: &FileCurrency) {
        let Some(shop) = self.options.shop else {
            return self
                .summary
                .push(format!("Prices are in {code}. The shop's currency could not be checked."));
        };
        let foreign = signs.iter().filter(|(sign, _)| !currency::has_sign(shop.code(), sign));
        let Some(row) = foreign.map(|(_, row)| *row).min() else { return };
        if self.options.ignore_currency {
            return self.summary.push(format!("Prices in {code} are read as {shop}, not converted."));
        }
        let detail = format!(
            "the prices are in {code}, but this shop sells in {shop} (shop.currency in its cluster file); convert \
             them, or only if the same numbers are right in {shop}, use {}",
            self.options.interface.name(Advice::IgnoreCurrency)
        );
        self.findings.report(row, Field::Currency, detail);
        self.findings.is_fatal = true;
    }

    /// Whether the offers may be imported: there are no problems, or only in rows that may be left out.
    pub fn is_usable(&self) -> bool {
        self.problem_count() == 0 || (self.options.skip_invalid && !self.findings.is_fatal)
    }

    /// Removes and returns the first 1,000 problems, in row order.
    pub fn take_problems(&mut self) -> Vec<Problem> {
        self.findings.problems.sort_by_key(|problem| problem.row);
        take(&mut self.findings.problems)
    }

    /// The total number of problems.
    pub fn problem_count(&self) -> usize {
        self.findings.problem_count
    }

    /// Whether [`ImportOptions::default_quantity`] would solve a problem.
    pub fn needs_default_quantity(&self) -> bool {
        self.findings.needs_default_quantity
    }

    /// Whether [`ImportOptions::update`] would solve a problem.
    pub fn needs_update(&self) -> bool {
        self.findings.needs_update
    }

    /// Messages about what was guessed, changed or left out.
    pub fn notes(&self) -> Vec<String> {
        let ignored = self.ignored_columns.join(", ");
        let ignored = (!ignored.is_empty()).then(|| format!("Columns ignored: {ignored}."));
        self.summary.iter().cloned().chain(self.findings.notes()).chain(ignored).collect()
    }

    /// For each row, the id and the texts of which a listed item has one if it matters to the row: as its name, title
    /// or SKU, apart from case, spaces and HTML references.
    pub fn clues(&self) -> impl Iterator<Item = (Option<ItemId>, [&str; 3])> {
        let rows = self.offers.iter().chain(&self.drafts);
        rows.map(|it| (it.id, [&it.item.name, &it.details.title, &it.details.sku].map(String::as_str)))
    }

    /// The exception to that: a row has only a SKU, which none of these items has, and a spreadsheet may have rewritten it.
    pub fn needs_all_items(&self, listed: &[(ItemId, NewItem, ItemDetails)]) -> bool {
        let rows = || self.offers.iter().chain(&self.drafts);
        let claimed: HashSet<_> = rows().filter_map(|it| it.id).collect();
        let free = listed.iter().filter(|(id, ..)| !claimed.contains(id));
        let skus: HashSet<_> = free.map(|(.., details)| details.sku.as_str()).collect();
        let mut nameless = rows().filter(|it| it.id.is_none() && it.label().is_empty());
        nameless.any(|it| !skus.contains(&*it.details.sku) && sku::is_fragile(&it.details.sku))
    }

    /// Drops the offers that are listed already, and returns their number. One that is listed in another form
    /// becomes a problem.
    pub fn skip_listed(&mut self, listings: &Listings) -> usize {
        listings.skip(&mut self.offers, self.options.interface, &mut self.findings)
    }

    /// Turns the offers for listed items into changes. The new offers remain.
    pub fn plan(&mut self, listed: &[(ItemId, NewItem, ItemDetails)]) -> Plan {
        Plan::new(self.take_updates(listed), listed, self.options.stock)
    }

    /// One update for each row that has an item, even if it is empty.
    pub(crate) fn take_updates(&mut self, listed: &[(ItemId, NewItem, ItemDetails)]) -> Vec<Update> {
        update::plan(&mut self.offers, &self.drafts, listed, &self.options, &mut self.findings)
    }
}
