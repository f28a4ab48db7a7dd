//! Arguments and output for the lines of orders, shared by both roles.

use clap::Args;
use serde_json::json;

use super::failure::CliError;
use super::output::Output;
use crate::ItemId;
use crate::model::{Address, ItemDetails, LineState, LineStatus};

/// Names one line of a purchase.
#[derive(Args)]
pub(super) struct LineArguments {
    /// The purchase's id
    pub purchase_id: String,
    /// The item's id, as in 3-17
    pub item_id: ItemId,
}

impl LineArguments {
    pub fn changed(&self, status: LineStatus) -> Result<Output, CliError> {
        let LineArguments { purchase_id, item_id } = self;
        let json = json!({ "purchase_id": purchase_id, "item_id": item_id.to_string(), "status": status });
        Output::new(format!("{item_id} of purchase {purchase_id} is {}.", status.as_str()), &json)
    }
}

/// What was bought, in full: the variants of a product often differ only in their SKU and the end of their title.
pub(super) fn name_cell(name: &str, details: &ItemDetails) -> String {
    let name = if details.title.is_empty() { name } else { &details.title };
    if details.sku.is_empty() { name.to_owned() } else { format!("{name} (SKU {})", details.sku) }
}

/// The cells of the status and tracking columns.
pub(super) fn state_cells(state: &LineState) -> [String; 2] {
    let pending = if state.refund_pending { " (refund pending)" } else { "" };
    [format!("{}{pending}", state.status.as_str()), state.tracking.clone().unwrap_or_default()]
}

/// The address on one line, as a name and a value.
pub(super) fn ship_to(address: &Address) -> (&'static str, String) {
    let Address { name, street, city, postal_code, region, country, contact } = address;
    let parts = [name, street, city, postal_code, region, country, contact];
    ("ship to", parts.into_iter().flat_map(|part| part.lines()).collect::<Vec<_>>().join(", "))
}
