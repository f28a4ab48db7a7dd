//! The delivery address of `buyer buy`.

use clap::Args;

use crate::cli::failure::CliError;
use crate::cli::prompt::{ask_line, until_valid};
use crate::model::Address;

/// With any part of an address, the other required parts are prompted for.
#[derive(Args)]
pub(super) struct AddressArguments {
    /// Prompt for a delivery address, which keeps it out of your shell's history
    #[arg(long)]
    ship: bool,
    /// The recipient
    #[arg(long, value_name = "NAME", env = "AGORA_SHIP_NAME", hide_env_values = true)]
    ship_name: Option<String>,
    /// The street and number
    #[arg(long, value_name = "STREET", env = "AGORA_SHIP_STREET", hide_env_values = true)]
    ship_street: Option<String>,
    /// The city
    #[arg(long, value_name = "CITY", env = "AGORA_SHIP_CITY", hide_env_values = true)]
    ship_city: Option<String>,
    /// The postal code, if there is one
    #[arg(long, value_name = "CODE", env = "AGORA_SHIP_POSTAL_CODE", hide_env_values = true)]
    ship_postal_code: Option<String>,
    /// The state or province, if there is one
    #[arg(long, value_name = "REGION", env = "AGORA_SHIP_REGION", hide_env_values = true)]
    ship_region: Option<String>,
    /// The country
    #[arg(long, value_name = "COUNTRY", env = "AGORA_SHIP_COUNTRY", hide_env_values = true)]
    ship_country: Option<String>,
    /// A phone number or email address for the carrier, if any
    #[arg(long, value_name = "CONTACT", env = "AGORA_SHIP_CONTACT", hide_env_values = true)]
    ship_contact: Option<String>,
}

impl AddressArguments {
    fn required(&self) -> [&Option<String>; 4] {
        [&self.ship_name, &self.ship_street, &self.ship_city, &self.ship_country]
    }

    fn is_wanted(&self) -> bool {
        let optional = [&self.ship_postal_code, &self.ship_region, &self.ship_contact];
        self.ship || self.required().into_iter().chain(optional).any(Option::is_some)
    }

    pub fn is_complete(&self) -> bool {
        !self.is_wanted() || (!self.ship && self.required().into_iter().all(Option::is_some))
    }

    pub fn prompt(self) -> Result<Self, CliError> {
        if !self.is_wanted() {
            return Ok(self);
        }
        let is_filled =
            |text: &str| if text.trim().is_empty() { Err("This part is required.".into()) } else { Ok(()) };
        let required = |given, prompt| until_valid(given, prompt, ask_line, is_filled).map(Some);
        let optional = |given, prompt| if self.ship { ask_line(given, prompt).map(Some) } else { Ok(given) };
        Ok(AddressArguments {
            ship: self.ship,
            ship_name: required(self.ship_name, "recipient")?,
            ship_street: required(self.ship_street, "street")?,
            ship_city: required(self.ship_city, "city")?,
            ship_postal_code: optional(self.ship_postal_code, "postal code (optional)")?,
            ship_region: optional(self.ship_region, "region (optional)")?,
            ship_country: required(self.ship_country, "country")?,
            ship_contact: optional(self.ship_contact, "phone or email (optional)")?,
        })
    }

    pub fn address(&self) -> Option<Address> {
        // Surrounding spaces are invisible, and a retry must send an identical address.
        let text = |part: &Option<String>| part.as_deref().unwrap_or_default().trim().to_owned();
        self.is_wanted().then(|| Address {
            name: text(&self.ship_name),
            street: text(&self.ship_street),
            city: text(&self.ship_city),
            postal_code: text(&self.ship_postal_code),
            region: text(&self.ship_region),
            country: text(&self.ship_country),
            contact: text(&self.ship_contact),
        })
    }
}
