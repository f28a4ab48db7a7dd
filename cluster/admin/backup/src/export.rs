//! Writes one table of a cut as CSV or JSON Lines. Values have the names and forms of the REST API.

use std::io::{self, Write};
use std::time::{Duration, UNIX_EPOCH};

use agora_customer::CustomerDb;
use agora_group::catch_history_failure;
use agora_product::ProductDb;
use agora_proto::Cents;
use agora_proto::common::Role;
use agora_proto::v1::customer::PurchaseState;
use agora_proto::v1::product::Condition;
use clap::ValueEnum;
use serde::Serializer;
use serde_json::Value;

use crate::archive::{Archive, Section};
use crate::books::{Payments, Rows, purchase_id};

/// The last millisecond that RFC 3339 can express.
const DATE_MAX_MS: u64 = 253_402_300_799_999;

/// A table to export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Table {
    /// Items, including those that are sold out.
    Items,
    /// Buyers and sellers, without credentials.
    Accounts,
    /// Completed purchases, one row for each item bought, without addresses.
    Purchases,
    /// Payments that were approved and not voided.
    Charges,
    /// Refunds that were paid.
    Refunds,
}

impl Table {
    /// The store that has its rows.
    pub(crate) fn section(self) -> Section {
        match self {
            Table::Items => Section::Product,
            Table::Accounts | Table::Purchases => Section::Customer,
            Table::Charges | Table::Refunds => Section::Ledger,
        }
    }
}

/// An output format.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Format {
    /// CSV for spreadsheets. Text that looks like a formula, a number or a date gets a leading apostrophe.
    Csv,
    /// CSV with all text unchanged, for databases. Not safe to open in a spreadsheet.
    RawCsv,
    /// One JSON object a line, with all text unchanged.
    Jsonl,
}

/// Writes one table of an archive to `out`. Blocks.
pub fn export(
    archive: &mut Archive,
    table: Table,
    format: Format,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    catch_history_failure(|| write_table(archive, table, format, out))?
}

fn write_table(
    archive: &mut Archive,
    table: Table,
    format: Format,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    match table {
        Table::Items => items(&archive.load(Section::Product)?, format, out)?,
        Table::Accounts => accounts(&archive.load(Section::Customer)?, format, out)?,
        Table::Purchases => purchases(&archive.load(Section::Customer)?, format, out)?,
        Table::Charges => {
            let charges = Payments::read(archive)?.charges;
            let rows = charges
                .scan()
                .map(|(id, it)| [id.into(), money(it.amount_cents), it.authorization_id.into()]);
            write(&["transaction_id", "amount", "authorization_id"], rows, format, out)?;
        }
        Table::Refunds => {
            let repayments = Payments::read(archive)?.repayments;
            let rows = repayments
                .scan()
                .map(|(id, it)| [id.into(), it.transaction_id.into(), money(it.amount_cents)]);
            write(&["refund_id", "transaction_id", "amount"], rows, format, out)?;
        }
    }
    Ok(out.flush()?)
}

fn items(product: &ProductDb, format: Format, out: &mut dyn Write) -> io::Result<()> {
    let columns = [
        "item_id",
        "seller_id",
        "name",
        "category",
        "keywords",
        "condition",
        "price",
        "quantity",
        "thumbs_up",
        "thumbs_down",
        "sku",
        "title",
        "description",
        "tags",
        "image_url",
        "category_name",
    ];
    let rows = product.scan_item_details().map(|detailed| {
        let (item, details) = (detailed.item.unwrap_or_default(), detailed.details.unwrap_or_default());
        let id = item.id.unwrap_or_default();
        let condition = if item.condition() == Condition::New { "new" } else { "used" };
        [
            id.to_string().into(),
            item.seller_id.into(),
            item.name.into(),
            id.category.into(),
            item.keywords.into(),
            condition.into(),
            money(item.price_cents),
            item.quantity.into(),
            item.thumbs_up.into(),
            item.thumbs_down.into(),
            details.sku.into(),
            details.title.into(),
            details.description.into(),
            details.tags.into(),
            details.image_url.into(),
            detailed.category_name.into(),
        ]
    });
    // An import of this file must also clear the details that were added since.
    let has_details = || {
        matches!(format, Format::Csv)
            || product.scan_item_details().any(|it| it.details.is_some() || !it.category_name.is_empty())
    };
    write(up_to_unused(&columns, "sku", format, has_details), rows, format, out)
}

fn accounts(customer: &CustomerDb, format: Format, out: &mut dyn Write) -> io::Result<()> {
    let rows = customer.scan_accounts().map(|it| {
        let role = if it.role() == Role::Buyer { "buyer" } else { "seller" };
        [
            role.into(),
            it.user_id.into(),
            it.username.into(),
            it.display_name.into(),
            it.items_purchased.into(),
        ]
    });
    write(&["role", "account_id", "username", "display_name", "items_purchased"], rows, format, out)
}

fn purchases(customer: &CustomerDb, format: Format, out: &mut dyn Write) -> io::Result<()> {
    let columns = [
        "purchase_id",
        "at",
        "buyer_id",
        "item_id",
        "seller_id",
        "name",
        "price",
        "quantity",
        "amount",
        "status",
        "tracking",
        "restocked",
        "sku",
        "title",
        "image_url",
    ];
    let completed = customer.scan_purchases().filter(|purchase| purchase.state() == PurchaseState::Completed);
    let rows = completed.flat_map(|purchase| {
        let at = UNIX_EPOCH + Duration::from_millis(purchase.at_ms.min(DATE_MAX_MS));
        let additions = customer.line_states(&purchase).into_iter().zip(customer.line_details(&purchase));
        purchase.lines.into_iter().zip(additions).map(move |(line, (state, details))| {
            let details = details.unwrap_or_default();
            [
                purchase_id(&purchase.purchase_id).into(),
                humantime::format_rfc3339_millis(at).to_string().into(),
                purchase.buyer_id.into(),
                line.item.unwrap_or_default().to_string().into(),
                line.seller_id.into(),
                line.name.into(),
                money(line.price_cents),
                line.quantity.into(),
                money(line.price_cents.saturating_mul(line.quantity.into())),
                state.status().as_str_name().trim_start_matches("LINE_STATUS_").to_lowercase().into(),
                state.tracking.into(),
                (if state.restock { line.quantity } else { 0 }).into(),
                details.sku.into(),
                details.title.into(),
                details.image_url.into(),
            ]
        })
    });
    let used = up_to_unused(&columns, "sku", format, || customer.has_line_details());
    let used =
        up_to_unused(used, "status", format, || used.len() == columns.len() || customer.has_changed_lines());
    write(used, rows, format, out)
}

/// Programs load CSV by position, so it gains the columns from `first` on only once the shop uses them.
fn up_to_unused<'a>(
    columns: &'a [&str],
    first: &str,
    format: Format,
    is_used: impl Fn() -> bool,
) -> &'a [&'a str] {
    let is_wanted = matches!(format, Format::Jsonl) || is_used();
    &columns[..columns.iter().take_while(|column| is_wanted || **column != first).count()]
}

fn money(cents: u64) -> Value {
    Cents(cents).to_string().into()
}

/// Cells beyond the columns are left out.
fn write<const N: usize>(
    columns: &[&str],
    mut rows: impl Iterator<Item = [Value; N]>,
    format: Format,
    out: &mut dyn Write,
) -> io::Result<()> {
    match format {
        Format::Jsonl => rows.try_for_each(|row| {
            serde_json::Serializer::new(&mut *out).collect_map(columns.iter().zip(row))?;
            writeln!(out)
        }),
        Format::Csv | Format::RawCsv => {
            // Without a byte order mark, Excel assumes a legacy encoding.
            let mark = if matches!(format, Format::Csv) { "\u{feff}" } else { "" };
            writeln!(out, "{mark}{}", columns.join(","))?;
            rows.try_for_each(|row| {
                let cells = columns.iter().zip(row).map(|(column, value)| cell(column, value, format));
                writeln!(out, "{}", cells.collect::<Vec<_>>().join(","))
            })
        }
    }
}

/// Quotes by the column's type, where CSV writers go by the content: the name `007` is text.
fn cell(column: &str, value: Value, format: Format) -> String {
    let text = match value {
        Value::String(money) if matches!(column, "price" | "amount") => return money,
        Value::Number(number) => return number.to_string(),
        Value::String(text) => text,
        // Keywords and tags stay JSON arrays, since each may contain any separator.
        other => other.to_string(),
    };
    let text = match format {
        Format::Csv => agora_proto::spreadsheet::escape(&text),
        Format::RawCsv | Format::Jsonl => text,
    };
    format!("\"{}\"", text.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_never_a_formula_in_csv_and_is_unchanged_in_json() {
        for (text, cell) in [
            ("=1+1", "'=1+1"),
            ("+1", "'+1"),
            ("-1", "'-1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("  =1", "'  =1"),
            ("\tx", "'\tx"),
            ("＝1", "'＝1"),
            ("'=1", "''=1"),
            ("a;=1", "a;'=1"),
            ("007", "'007"),
            ("3-17", "'3-17"),
            ("1/2", "'1/2"),
            ("3-pack", "3-pack"),
            ("a\",=1", "a\"\",=1"),
            ("Ἀγορά", "Ἀγορά"),
        ] {
            let [csv, raw, json] = [Format::Csv, Format::RawCsv, Format::Jsonl].map(|format| {
                let mut out = Vec::new();
                write(&["name", "n"], [[text.into(), 7.into()]].into_iter(), format, &mut out).unwrap();
                String::from_utf8(out).unwrap()
            });
            assert_eq!(csv, format!("\u{feff}name,n\n\"{cell}\",7\n"));
            assert!(raw.starts_with("name"));
            assert_eq!(&csv::Reader::from_reader(raw.as_bytes()).records().next().unwrap().unwrap()[0], text);
            assert_eq!(json, format!("{{\"name\":{},\"n\":7}}\n", Value::from(text)));
        }
    }
}
