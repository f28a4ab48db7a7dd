//! The arguments of `buyer buy`, and the prompts for the card.

use agora_catalog::typed::{self, Amount};
use clap::Args;

use super::address::AddressArguments;
use crate::BuyerClient;
use crate::cli::currency;
use crate::cli::failure::CliError;
use crate::cli::prompt::{ask_line, secret, until_valid};
use crate::model::{Card, Expected};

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
    /// Buy only if the total is this amount
    #[arg(long, value_name = "AMOUNT", value_parser = Amount::parse)]
    expected_total: Option<Amount>,
    #[command(flatten)]
    pub(super) ship_to: AddressArguments,
    /// A retry may name a card that has expired since.
    #[arg(skip)]
    pub(super) is_retry: bool,
}

impl PaymentArguments {
    pub(super) fn is_complete(&self) -> bool {
        let PaymentArguments { card_name, card_number, expiry, security_code, .. } = self;
        [card_name, card_number, expiry, security_code].iter().all(|given| given.is_some())
            && self.ship_to.is_complete()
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
            ship_to: self.ship_to.prompt()?,
            ..self
        })
    }

    pub(super) async fn expected(&self, client: &BuyerClient) -> Result<Expected, CliError> {
        Ok(Expected {
            total: currency::to_compare(client, &self.expected_total).await?,
            ..Expected::default()
        })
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
