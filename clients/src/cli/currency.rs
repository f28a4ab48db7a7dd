//! Checks what a seller gives against the shop's currency.

use std::time::Duration;

use agora_catalog::typed::SignedPrice;
use agora_proto::internal::Currency;

use super::failure::CliError;
use crate::model::Page;
use crate::{Cents, Error, SellerClient};

/// A dry run of an import works without a shop, so it does not wait long for one.
const ASK_WITHIN: Duration = Duration::from_secs(2);

/// The shop's currency, if a frontend answers. Even its refusal of a call without a login names the currency.
pub(super) async fn ask(client: &SellerClient) -> Option<Currency> {
    let visitor = client.sibling().with_deadline(ASK_WITHIN);
    let answer = visitor.categories(&Page::default()).await;
    matches!(answer, Ok(_) | Err(Error::Refused { .. })).then(|| visitor.currency())
}

/// The amount, unless its sign is of another currency. A shop in USD takes any sign, as scripts rely on.
pub(super) async fn amount(client: &SellerClient, price: SignedPrice) -> Result<Cents, CliError> {
    let Some(sign) = price.sign else { return Ok(price.amount) };
    match ask(client).await {
        Some(shop) if shop != Currency::default() && !price.suits(shop) => Err(CliError::Local(format!(
            "the price is in {sign}, but this shop sells in {shop}; nothing is converted"
        ))),
        _ => Ok(price.amount),
    }
}
