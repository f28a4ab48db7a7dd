//! Writes a seller's items as CSV that can be imported again.

use agora_proto::common::ItemId;
use agora_proto::spreadsheet::escape;
use serde_json::json;

use crate::{ItemDetails, NewItem, cells};

const CLASSIC_HEADER: &str = "name,category,keywords,condition,price,quantity";
const DETAILS: [&str; 6] = ["sku", "title", "description", "tags", "image_url", "category_name"];

/// Formats items as CSV that can be imported again, escaping spreadsheet formulas. Agora's own columns are followed by
/// the column `item_id` and by each detail that some item has.
pub fn write<'a>(items: impl IntoIterator<Item = (ItemId, &'a NewItem, &'a ItemDetails)>) -> String {
    let items =
        Vec::from_iter(items.into_iter().map(|(id, item, details)| (id, item, detail_cells(details))));
    let used = Vec::from_iter((0..DETAILS.len()).filter(|at| items.iter().any(|it| !it.2[*at].is_empty())));
    let header = used.iter().fold(format!("{CLASSIC_HEADER},item_id"), |row, at| row + "," + DETAILS[*at]);
    let rows = items.iter().map(|(id, item, details)| {
        // Without the apostrophe, a spreadsheet turns 3-17 into a date.
        let start = format!("{},'{id}", classic_cells(item));
        used.iter().fold(start, |row, at| row + "," + &quoted(&details[*at]))
    });
    let csv = rows.fold(header + "\n", |csv, row| csv + &row + "\n");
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
