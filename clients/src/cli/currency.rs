//! Checks what a seller gives against the shop's currency.

use std::time::Duration;

use agora_catalog::typed::SignedPrice;
use agora_proto::Currency;

use super::failure::CliError;
use crate::model::Page;
use crate::{Cents, Error, SellerClient};

/// A dry run of an import works without a shop, so it does not wait long for one.
const ASK_WITHIN: Duration = Duration::from_secs(2);

/// The shop's currency, if a frontend answers soon.
pub(super) async fn ask(client: &SellerClient) -> Option<Currency> {
    of_shop(&client.sibling().with_deadline(ASK_WITHIN)).await.ok()
}

/// Even the refusal of a call without a login names the currency.
async fn of_shop(visitor: &SellerClient) -> Result<Currency, Error> {
    match visitor.categories(&Page::default()).await {
        Ok(_) | Err(Error::Refused { .. }) => Ok(visitor.currency()),
        Err(error) => Err(error),
    }
}

/// The amount, unless its sign is of another currency. A shop in USD takes any sign, as scripts rely on.
pub(super) async fn amount(client: &SellerClient, price: SignedPrice) -> Result<Cents, CliError> {
    let Some(sign) = price.sign else { return Ok(price.amount) };
    let shop = of_shop(&client.sibling()).await?;
    if shop == Currency::default() || price.suits(shop) {
        return Ok(price.amount);
    }
    Err(CliError::Local(format!(
        "the price is in {sign}, but this shop sells in {shop}; nothing is converted"
    )))
}
