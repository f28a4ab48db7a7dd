//! Cart output.

use agora_proto::Currency;
use serde_json::json;

use crate::Error;
use crate::cli::failure::CliError;
use crate::cli::output::{Output, money};
use crate::cli::table::{Column, table};
use crate::model::{SavedCart, TitledCart, TitledLine};

pub(super) fn show(cart: &TitledCart, currency: Currency) -> Result<Output, CliError> {
    use Column::{Left, Right};
    if cart.lines.is_empty() {
        return Output::new(format!("The cart is empty.{}", version(cart.saved_version)), cart);
    }
    let columns = [Left("item"), Left("name"), Right("price"), Right("quantity"), Right("on sale")];
    let rows = cart.lines.iter().map(|TitledLine { line, title }| {
        vec![
            line.item_id.to_string(),
            title.as_ref().unwrap_or(&line.name).clone(),
            money(line.price, currency),
            line.quantity.to_string(),
            line.available.to_string(),
        ]
    });
    let total = money(cart.total, currency);
    let human = format!("{}\nTotal {total}.{}", table(&columns, rows), version(cart.saved_version));
    Output::new(human, cart)
}

/// Shows the cart before a purchase. An empty cart fails here, before the card prompts.
pub(super) fn to_buy(cart: &TitledCart, currency: Currency) -> Result<Output, CliError> {
    if cart.lines.is_empty() {
        let (code, detail) = ("cart_empty".to_owned(), "the cart is empty".to_owned());
        return Err(Error::Refused { status: 409, code, detail, field: None, repeated: None }.into());
    }
    show(cart, currency)
}

pub(super) fn saved(saved: SavedCart) -> Result<Output, CliError> {
    Output::new(format!("Saved as version {}.", saved.saved_version), &saved)
}

pub(super) fn cleared((): ()) -> Result<Output, CliError> {
    Output::new("The cart and the saved cart are empty.", &json!({}))
}

/// A sentence to append about the saved cart, if there is one.
fn version(saved: u64) -> String {
    if saved == 0 { String::new() } else { format!(" The saved cart has version {saved}.") }
}
