//! Cart output.

use std::time::Duration;

use agora_proto::Currency;
use agora_proto::quote::Quote;
use serde_json::json;

use crate::cli::failure::CliError;
use crate::cli::output::{Output, money};
use crate::cli::table::{Column, table};
use crate::model::{Condition, SavedCart, TitledCart, TitledLine};
use crate::{BuyerClient, Error};

/// A login works without the product database, so it does not wait long for the cart.
const SHOWN_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn show(cart: &TitledCart, currency: Currency) -> Result<Output, CliError> {
    use Column::{Left, Right};
    if cart.lines.is_empty() {
        return Output::new(format!("The cart is empty.{}", version(cart.saved_version)), cart);
    }
    let columns = [Left("item"), Left("name"), Right("price"), Right("quantity"), Right("on sale")];
    let rows = cart.lines.iter().map(|TitledLine { line, title, condition }| {
        let used = if *condition == Some(Condition::Used) { " (used)" } else { "" };
        vec![
            line.item_id.to_string(),
            format!("{}{used}", title.as_ref().unwrap_or(&line.name)),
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

/// Shows the cart that a session starts with, so that no purchase is of a cart unseen.
pub(super) async fn at_login(client: &BuyerClient) -> String {
    let cart = client.with_deadline(SHOWN_WITHIN).cart_as::<TitledCart>().await;
    match cart.ok().and_then(|cart| Some((cart.lines.is_empty(), show(&cart, client.currency()).ok()?))) {
        Some((true, _)) => String::new(),
        Some((false, shown)) => format!(" The session starts with your saved cart:\n{}", shown.human),
        None => {
            *client.quote.lock() = Some(Quote::default());
            " See your cart before you buy: agora buyer cart".into()
        }
    }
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
