//! `seller import`: its arguments and its report.

mod apply;

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::mem::take;
use std::path::{Path, PathBuf};

use agora_catalog::{
    Change, EndingSales, Import, ImportOptions, Interface, Listings, LongNames, Offer, Plan, Stock, typed,
};
use agora_proto::Currency;
use agora_proto::limits::UNITS_MAX;
use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use super::currency;
use super::failure::CliError;
use super::items::listed;
use super::output::{Output, money, note};
use super::paging::Paging;
use super::prompt::{ask_line, until_valid};
use super::table::printable;
use crate::{ItemId, SellerClient};

const FILE_MEBIBYTES: u64 = 64;

#[derive(Args)]
pub(super) struct ImportArguments {
    /// The file, or - for standard input: at most 64 MiB and 250,000 rows
    file: PathBuf,
    /// Only check the file, which needs no login; with --update, log in to see each old and new value
    #[arg(long)]
    dry_run: bool,
    /// Cut names to 32 characters instead of refusing them
    #[arg(long)]
    truncate: bool,
    /// Import the valid rows, and list the others
    #[arg(long)]
    skip_invalid: bool,
    /// Take the amounts as they are, even if the file names another currency than the shop's
    #[arg(long)]
    ignore_currency: bool,
    /// The stock of rows that give none, as in many shops' exports; asked for on a terminal
    #[arg(long, value_name = "N")]
    default_quantity: Option<u64>,
    /// The price of rows whose sale will end
    #[arg(long, value_name = "PRICE")]
    ending_sales: Option<EndingSales>,
    /// Give your items the file's prices and texts, matched by item_id or SKU, and take its drafts off sale
    #[arg(long)]
    update: bool,
    /// What --update does with a quantity that differs from the stock; asked for on a terminal. The output of
    /// `items --csv` needs no choice: only your edits of its quantities apply
    #[arg(long, value_name = "CHOICE", requires = "update")]
    stock: Option<Stock>,
    /// Read a field from this column, as in price=Cost, or dismiss one with ignore=HEADER; repeatable
    #[arg(long, value_name = "FIELD=HEADER")]
    map: Vec<String>,
    /// The file's encoding, as in windows-1250 [default: detected]
    #[arg(long, value_name = "LABEL")]
    encoding: Option<String>,
    #[arg(skip)]
    bytes: Vec<u8>,
}

impl ImportArguments {
    pub fn loaded(mut self) -> Result<Self, CliError> {
        self.bytes = read(&self.file).map_err(|error| self.unreadable(&error.to_string()))?;
        Ok(self)
    }

    fn unreadable(&self, why: &str) -> CliError {
        CliError::Local(format!("can't import {}: {why}", self.file.display()))
    }

    fn checked(&mut self, shop: Option<Currency>) -> Result<Import, CliError> {
        let bytes = take(&mut self.bytes);
        let mut options = ImportOptions {
            shop,
            ending_sales: self.ending_sales,
            long_names: if self.truncate { LongNames::Truncate } else { LongNames::Refuse },
            skip_invalid: self.skip_invalid,
            default_quantity: self.default_quantity,
            ignore_currency: self.ignore_currency,
            update: self.update,
            stock: self.stock,
            map: self.map.clone(),
            encoding: self.encoding.clone(),
            ..ImportOptions::default()
        };
        let unreadable = |why: String| self.unreadable(&why);
        let mut import = Import::read(&bytes, &options).map_err(unreadable)?;
        if !import.is_usable()
            && import.needs_default_quantity()
            && self.can_ask()
            && let Some(quantity) = ask_default_quantity()?
        {
            options.default_quantity = Some(quantity);
            import = Import::read(&bytes, &options).map_err(unreadable)?;
        }
        require_usable(&mut import)?;
        Ok(import)
    }

    fn choose_stock(&self, plan: &mut Plan) -> Result<(), CliError> {
        let Some((why, advice)) = plan.stock_question(Interface::CommandLine) else { return Ok(()) };
        if !self.can_ask() {
            return Err(self.unreadable(&format!("{why}. {advice}")));
        }
        note(&format!("Found {why}. Keep the stock, or set it to the file's?"));
        let parse =
            |answer: &str| Stock::from_str(answer.trim(), true).map_err(|_| "Enter keep or set.".to_owned());
        let answer = until_valid(None, "stock (keep or set)", ask_line, |answer| parse(answer).map(drop))?;
        plan.answer(parse(&answer).map_err(CliError::Local)?);
        Ok(())
    }

    /// A script may inherit the keyboard, so one that captures the output is refused instead of left waiting.
    fn can_ask(&self) -> bool {
        self.file != Path::new("-")
            && io::stdin().is_terminal()
            && io::stdout().is_terminal()
            && io::stderr().is_terminal()
    }

    pub async fn run(mut self, client: &SellerClient) -> Result<Output, CliError> {
        let (listed, shop) = match self.dry_run && !self.update {
            true => (Vec::new(), currency::ask(client).await),
            false => (listed(client, Paging::default()).await?, Some(client.currency())),
        };
        let mut import = self.checked(shop)?;
        let mut before = Listings::default();
        listed.iter().for_each(|(id, item, details)| before.insert(*id, item, details));
        let mut plan =
            if self.update { import.plan(&listed) } else { Plan::skipping(import.skip_listed(&before)) };
        drop(listed);
        require_usable(&mut import)?;
        self.choose_stock(&mut plan)?;

        let mut report = Report { lines: Vec::new(), json: json!({}) };
        if self.dry_run {
            if self.update {
                report.planned(&plan, &import.offers, client.currency());
            }
            report.checked(&import);
        } else {
            apply::update(client, &mut plan).await?;
            report.imported(&apply::register(client, &import.offers).await?, &before, plan.unchanged);
        }
        let skipped = plan.unchanged;
        if self.update {
            let (verb, off) = if self.dry_run { ("to update", "To take") } else { ("updated", "Taken") };
            let removed = plan.changes.iter().filter(|change| change.update.is_removal);
            let removed = Vec::from_iter(removed.map(|change| change.update.id.to_string()));
            let updated = plan.changes.len() - removed.len();
            report.lines.push(format!("Items {verb}: {updated}. Unchanged: {skipped}."));
            report
                .lines
                .extend((!removed.is_empty()).then(|| format!("{off} off sale: {}.", removed.join(", "))));
            (report.json["updated"], report.json["removed"]) = (updated.into(), removed.into());
        } else if skipped > 0 {
            report.lines.push(format!(
                "Already listed, and left unchanged: {skipped}. --update can change their stock."
            ));
        }
        Ok(report.finish(import))
    }
}

struct Report {
    lines: Vec<String>,
    json: Value,
}

impl Report {
    fn planned(&mut self, plan: &Plan, offers: &[Offer], currency: Currency) {
        let mut lines = Vec::new();
        for Change { update, label, edits } in &plan.changes {
            let verb = if update.is_removal { "remove" } else { "change" };
            lines.push(format!("Row {}: {verb} {} {label}", update.row, update.id));
            // Texts keep the quotes and escapes of JSON, which show spaces and line breaks.
            lines.extend(edits.iter().map(|(field, old, new)| match (*field, old, new) {
                ("price", Value::String(old), Value::String(new)) => format!("  price: {old} -> {new}"),
                _ => format!("  {field}: {old} -> {new}"),
            }));
            lines.extend(update.restock.iter().map(|it| {
                let once = if it.key.is_some() { ", unless this export has changed it already" } else { "" };
                format!("  stock: {} -> {}{once}", it.listed, it.wanted())
            }));
        }
        lines.extend(offers.iter().map(|offer| {
            let (price, units) = (money(offer.item.price, currency), offer.item.quantity);
            format!("Row {}: add {}, price {price}, stock {units}", offer.row, offer.label())
        }));
        self.lines.extend(lines.iter().map(|line| printable(line)));
        (self.json["updates"], self.json["skipped"]) = (json!(plan.changes), plan.unchanged.into());
    }

    fn checked(&mut self, import: &Import) {
        let offers: &[Offer] = &import.offers;
        let units: u64 = offers.iter().map(|offer| offer.item.quantity).sum();
        let verdict =
            if import.problem_count() == 0 { "The file is valid" } else { "The file is partly valid" };
        self.lines.push(format!("{verdict}. Items: {}, units: {units}. Nothing was imported.", offers.len()));
        self.json["items"] = json!(offers);
    }

    fn imported(&mut self, ids: &[ItemId], before: &Listings, skipped: usize) {
        let edited = Vec::from_iter(ids.iter().filter(|id| before.contains(id)).map(ItemId::to_string));
        let imported = ids.len() - edited.len();
        self.lines.push(format!("Items imported: {imported}."));
        if !edited.is_empty() {
            self.lines.push(format!(
                "Imported earlier and edited since, so left unchanged: {}.",
                edited.join(", ")
            ));
        }
        self.json = json!({ "imported": imported, "skipped": skipped + edited.len(), "edited": edited });
    }

    fn finish(self, mut import: Import) -> Output {
        let Report { mut lines, mut json } = self;
        let (notes, problems, count) = (import.notes(), import.take_problems(), import.problem_count());
        lines.extend(notes.iter().map(|note| printable(note)));
        if count > 0 {
            lines.push(format!("Rows left out for these problems ({count}):"));
            lines.extend(problems.iter().map(|problem| format!("  {}", printable(&problem.to_string()))));
            lines.extend((count > problems.len()).then(|| format!("  and {} more", count - problems.len())));
        }
        json["truncated"] = import.truncated.into();
        json["ignored_columns"] = import.ignored_columns.into();
        json["notes"] = notes.into();
        json["problems"] = json!(problems);
        json["problem_count"] = count.into();
        Output { human: lines.join("\n"), json }
    }
}

/// `None` if the answer is empty.
fn ask_default_quantity() -> Result<Option<u64>, CliError> {
    let parse = |answer: &str| match answer.trim() {
        "" => Ok(None),
        count => typed::count(count, UNITS_MAX).map(Some).map_err(|why| format!("That is {why}.")),
    };
    note("Some rows give no stock. Enter the units that each of them gets, or nothing to stop.");
    let answer = until_valid(None, "default quantity", ask_line, |answer| parse(answer).map(drop))?;
    parse(&answer).map_err(CliError::Local)
}

fn require_usable(import: &mut Import) -> Result<(), CliError> {
    match import.is_usable() {
        true => Ok(()),
        false => Err(CliError::BadFile { problems: import.take_problems(), count: import.problem_count() }),
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let (mut bytes, most) = (Vec::new(), FILE_MEBIBYTES << 20);
    if source.take(most + 1).read_to_end(&mut bytes)? as u64 > most {
        return Err(io::Error::other(format!("the limit is {FILE_MEBIBYTES} MiB; split the file")));
    }
    Ok(bytes)
}
