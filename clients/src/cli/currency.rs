//! Checks what a user gives against the shop's currency.

use std::time::Duration;

use agora_catalog::typed::Amount;
use agora_proto::Currency;

use super::failure::CliError;
use crate::model::Page;
use crate::{Cents, Client, Error, Role, SellerClient};

/// A dry run of an import works without a shop, so it does not wait long for one.
const ASK_WITHIN: Duration = Duration::from_secs(2);

/// The shop's currency, if a frontend answers soon.
pub(super) async fn ask(client: &SellerClient) -> Option<Currency> {
    of_shop(&client.sibling().with_deadline(ASK_WITHIN)).await.ok()
}

/// Even the refusal of a call without a login names the currency.
async fn of_shop<R: Role>(visitor: &Client<R>) -> Result<Currency, Error> {
    match visitor.categories(&Page::default()).await {
        Ok(_) | Err(Error::Refused { .. }) => Ok(visitor.currency()),
        Err(error) => Err(error),
    }
}

/// Reads a typed amount in the shop's currency, and asks for that only if it matters.
pub(super) async fn amount<R: Role>(client: &Client<R>, typed: &Amount) -> Result<Cents, CliError> {
    if let Some(amount) = typed.in_any_shop() {
        return Ok(amount);
    }
    let amount = typed.in_shop(of_shop(&client.sibling()).await?);
    amount.map_err(|why| CliError::Local(format!("invalid amount: {why}")))
}

/// Reads an amount that is only compared with prices. It may have a fraction in any shop, as earlier prices do.
pub(super) async fn to_compare<R: Role>(
    client: &Client<R>,
    typed: &Option<Amount>,
) -> Result<Option<Cents>, CliError> {
    match typed {
        Some(typed) if typed.plain().is_none() => amount(client, typed).await.map(Some),
        _ => Ok(typed.as_ref().and_then(Amount::plain)),
    }
}
