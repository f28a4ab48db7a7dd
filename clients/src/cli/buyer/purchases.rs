//! `buyer buy`, `purchases` and `feedback`.

use agora_catalog::typed;
use agora_proto::system::Sequence;
use clap::Args;
use serde_json::json;

use crate::cli::failure::CliError;
use crate::cli::items::thumbs;
use crate::cli::output::Output;
use crate::cli::paging::{Paging, more};
use crate::cli::prompt::{ask_line, secret, until_valid};
use crate::cli::table::{Column, table};
use crate::model::{Card, Feedback, Purchase, PurchaseLine};
use crate::{BuyerClient, Cents, ItemId};

/// Separates the unique part of a purchase's idempotency key from the expected total.
const TOTAL_SEPARATOR: &str = "-for-";

/// Missing card details are prompted for, which keeps them out of the shell's history.
#[derive(Args)]
pub(in crate::cli) struct PaymentArguments {
    /// The name on the card [default: prompt]
    #[arg(long, value_name = "NAME", env = "AGORA_CARD_NAME", hide_env_values = true)]
    card_name: Option<String>,
    /// 13 to 19 digits [default: prompt]
    #[arg(long, value_name = "DIGITS", env = "AGORA_CARD_NUMBER", hide_env_values = true)]
    card_number: Option<String>,
    /// The expiry month [default: prompt]
    #[arg(long, value_name = "MM/YYYY", env = "AGORA_CARD_EXPIRY", hide_env_values = true)]
    expiry: Option<String>,
    /// 3 or 4 digits [default: prompt]
    #[arg(long, value_name = "DIGITS", env = "AGORA_CARD_SECURITY_CODE", hide_env_values = true)]
    security_code: Option<String>,
    /// Buy only if the total is this amount [default: the total shown before the card prompt]
    #[arg(long, value_name = "DOLLARS", value_parser = typed::price)]
    pub(super) expected_total: Option<Cents>,
    /// A retry may name a card that has expired since.
    #[arg(skip)]
    is_retry: bool,
}

impl PaymentArguments {
    pub(super) fn is_complete(&self) -> bool {
        let PaymentArguments { card_name, card_number, expiry, security_code, .. } = self;
        [card_name, card_number, expiry, security_code].iter().all(|given| given.is_some())
    }

    pub(super) fn prompt(self) -> Result<Self, CliError> {
        let name = |name: &str| {
            require((1..=64).contains(&name.trim().chars().count()), "Enter 1 to 64 characters.")
        };
        let number = |number: &str| digits(&number.replace([' ', '-'], ""), 13, 19);
        let code = |code: &str| digits(code.trim(), 3, 4);
        let expiry = |text: &str| {
            let (year, month) = typed::expiry(text).ok_or("Enter a month and a year, as in 12/40.")?;
            let now = time::OffsetDateTime::now_utc();
            require(
                self.is_retry || (i32::from(year), month) >= (now.year(), now.month().into()),
                "That month is past.",
            )
        };
        Ok(PaymentArguments {
            card_name: Some(until_valid(self.card_name, "name on the card", ask_line, name)?),
            card_number: Some(until_valid(self.card_number, "card number", secret, number)?),
            expiry: Some(until_valid(self.expiry, "expiry (MM/YYYY)", ask_line, expiry)?),
            security_code: Some(until_valid(self.security_code, "security code", secret, code)?),
            ..self
        })
    }

    /// A retry shows no cart but must expect the same total, so the total travels in the key.
    pub(super) fn key_suffix(&self) -> String {
        self.expected_total.map(|total| format!("{TOTAL_SEPARATOR}{total}")).unwrap_or_default()
    }

    /// Restores the expected total from a key that this CLI generated.
    pub(super) fn restore_from_key(&mut self, key: &str) {
        self.is_retry = true;
        let is_ours =
            |key: &str| Sequence::of_key(key.as_bytes()).is_some() || uuid::Uuid::try_parse(key).is_ok();
        let parts = key.split_once(TOTAL_SEPARATOR).filter(|(unique, _)| is_ours(unique));
        self.expected_total = self.expected_total.or_else(|| parts?.1.parse().ok());
    }

    pub(super) fn card(self) -> Result<Card, CliError> {
        let missing =
            || CliError::Local("the card details are incomplete; see `agora buyer buy --help`".into());
        let expiry = self.expiry.ok_or_else(missing)?;
        Ok(Card {
            // Surrounding spaces are invisible, and a retry must send an identical card.
            name: self.card_name.ok_or_else(missing)?.trim().to_owned(),
            number: self.card_number.ok_or_else(missing)?.replace([' ', '-'], ""),
            expiry: typed::expiry(&expiry).map_or(expiry, |(year, month)| format!("{month:02}/{year:04}")),
            security_code: self.security_code.ok_or_else(missing)?.trim().to_owned(),
        })
    }
}

fn digits(text: &str, least: usize, most: usize) -> Result<(), String> {
    let fits = (least..=most).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    require(fits, &format!("Enter {least} to {most} digits."))
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

pub(super) fn bought(purchase: &Purchase) -> Result<Output, CliError> {
    let human =
        format!("{}\nBought for {}: purchase {}", lines(purchase), purchase.total, purchase.purchase_id);
    Output::new(human, purchase)
}

pub(super) async fn list(client: &BuyerClient, paging: &Paging) -> Result<Output, CliError> {
    let mut items_purchased = 0;
    let fetch = async |page| {
        let page = client.purchases(&page).await?;
        items_purchased = page.items_purchased;
        Ok((page.purchases, page.next_cursor))
    };
    let (purchases, next) = paging.fetch(fetch).await?;
    let human = match purchases.is_empty() {
        true => "No purchases yet.".to_owned(),
        false => format!("{}\nTotal units bought: {items_purchased}", history(&purchases)),
    };
    let json = json!({ "purchases": purchases, "next_cursor": next, "items_purchased": items_purchased });
    Output::new(human + &more(next.as_deref()), &json)
}

pub(super) fn feedback(item_id: ItemId, feedback: Feedback) -> Result<Output, CliError> {
    let human = format!("{item_id} has {} now.", thumbs(feedback.thumbs_up, feedback.thumbs_down));
    Output::new(human, &feedback)
}

fn lines(purchase: &Purchase) -> String {
    use Column::{Left, Right};
    let columns = [Left("item"), Left("name"), Right("seller"), Right("price"), Right("quantity")];
    table(&columns, purchase.lines.iter().map(line))
}

/// A purchase's id, time and total appear on its first row only.
fn history(purchases: &[Purchase]) -> String {
    use Column::{Left, Right};
    let columns = [
        Left("purchase"),
        Left("at"),
        Left("item"),
        Left("name"),
        Right("seller"),
        Right("price"),
        Right("quantity"),
        Right("total"),
    ];
    let rows = purchases.iter().flat_map(|purchase| {
        purchase.lines.iter().enumerate().map(|(index, bought)| {
            let once = |text: &str| if index == 0 { text.to_owned() } else { String::new() };
            let mut row = vec![once(&purchase.purchase_id), once(purchase.at.as_deref().unwrap_or_default())];
            row.extend(line(bought));
            row.push(once(&purchase.total.to_string()));
            row
        })
    });
    table(&columns, rows)
}

fn line(line: &PurchaseLine) -> Vec<String> {
    vec![
        line.item_id.to_string(),
        line.name.clone(),
        line.seller_id.to_string(),
        line.price.to_string(),
        line.quantity.to_string(),
    ]
}
