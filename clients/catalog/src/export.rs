//! Writes a seller's items as CSV that can be imported again.

use std::time::{SystemTime, UNIX_EPOCH};

use agora_proto::common::ItemId;
use agora_proto::key_hash;
use agora_proto::limits::UNITS_MAX;
use agora_proto::spreadsheet::escape;
use serde_json::{Value, json};

use crate::item::identity;
use crate::{ItemDetails, NewItem, cells};

const CLASSIC_HEADER: &str = "name,category,keywords,condition,price,quantity";
const DETAILS: [&str; 6] = ["sku", "title", "description", "tags", "image_url", "category_name"];

/// What an export saw of an item. The time tells exports apart. All share one cell, so that none is deleted alone.
#[derive(Clone, Copy, Debug)]
pub struct ExportedStock {
    pub units: u64,
    /// The [`digest`] of the item.
    pub digest: u32,
    pub at: SystemTime,
}

/// Stands for all that an update can change, but for the stock and the category's name.
pub fn digest(item: &NewItem, details: &ItemDetails) -> u32 {
    let hash = key_hash(&[&identity(item, &Value::Null), &details.clone().tidied().fingerprint()]);
    u32::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

impl ExportedStock {
    pub fn parse(cell: &str) -> Result<Self, String> {
        let parts = cell.split_once(" at ").and_then(|(seen, at)| {
            let (units, digest) = seen.split_once(" of ")?;
            let units = units.parse().ok().filter(|units| *units <= UNITS_MAX)?;
            let (digest, at) = (u32::from_str_radix(digest, 16).ok()?, humantime::parse_rfc3339(at).ok()?);
            Some(ExportedStock { units, digest, at })
        });
        parts.ok_or_else(|| "not as it was exported; restore or clear this cell".into())
    }
}

/// Formats items as CSV that can be imported again, escaping spreadsheet formulas. Agora's own columns are followed by
/// `item_id`, each detail that some item has, and `exported_stock`.
pub fn write<'a>(items: impl IntoIterator<Item = (ItemId, &'a NewItem, &'a ItemDetails)>) -> String {
    let items = Vec::from_iter(
        items.into_iter().map(|(id, item, details)| (id, item, detail_cells(details), digest(item, details))),
    );
    let used = Vec::from_iter((0..DETAILS.len()).filter(|at| items.iter().any(|it| !it.2[*at].is_empty())));
    let header = used.iter().fold(format!("{CLASSIC_HEADER},item_id"), |row, at| row + "," + DETAILS[*at]);
    let now = humantime::format_rfc3339_millis(SystemTime::now().max(UNIX_EPOCH));
    let rows = items.iter().map(|(id, item, details, digest)| {
        // Without the apostrophe, a spreadsheet turns 3-17 into a date.
        let start = format!("{},'{id}", classic_cells(item));
        let row = used.iter().fold(start, |row, at| row + "," + &quoted(&details[*at]));
        format!("{row},{} of {digest:08x} at {now}", item.quantity)
    });
    let csv = rows.fold(header + ",exported_stock\n", |csv, row| csv + &row + "\n");
    // Without a byte order mark, Excel assumes a legacy encoding.
    if csv.is_ascii() { csv } else { format!("\u{feff}{csv}") }
}

fn classic_cells(NewItem { name, category, keywords, condition, price, quantity }: &NewItem) -> String {
    let keywords = list(keywords, |cell| cells::keywords(cell).unwrap_or_default());
    format!("{},{category},{},{},{price},{quantity}", quoted(name), quoted(&keywords), condition.as_str())
}

fn detail_cells(details: &ItemDetails) -> [String; DETAILS.len()] {
    let ItemDetails { sku, title, description, tags, image_url, category_name } = details.clone();
    [sku, title, description, list(&tags, cells::list), image_url, category_name]
}

/// Comma-separated if `parse` reads that back, or else JSON.
fn list(words: &[String], parse: impl Fn(&str) -> Vec<String>) -> String {
    let joined = words.join(", ");
    if parse(&escape(&joined)) == words { joined } else { json!(words).to_string() }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", escape(text).replace('"', "\"\""))
}
