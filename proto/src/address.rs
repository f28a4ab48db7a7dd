//! Delivery addresses: their limits, and a `Debug` that keeps them out of logs.

use std::fmt;

use crate::common::Refusal;
use crate::limits::{ADDRESS_FIELD_CHARS, ADDRESS_STREET_CHARS};
use crate::text::is_blank;
use crate::v1::customer::Address;

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Address(redacted)")
    }
}

impl Address {
    /// Checks the limits. The street may have several lines, and some countries have no postal codes.
    ///
    /// # Errors
    /// `invalid_field`, which never quotes the value.
    pub fn validate(&self) -> Result<(), Refusal> {
        let street = self.street.replace('\n', " ");
        let fields = [
            ("name", &self.name, 1..=ADDRESS_FIELD_CHARS),
            ("street", &street, 1..=ADDRESS_STREET_CHARS),
            ("city", &self.city, 1..=ADDRESS_FIELD_CHARS),
            ("postal_code", &self.postal_code, 0..=ADDRESS_FIELD_CHARS),
            ("region", &self.region, 0..=ADDRESS_FIELD_CHARS),
            ("country", &self.country, 1..=ADDRESS_FIELD_CHARS),
            ("contact", &self.contact, 0..=ADDRESS_FIELD_CHARS),
        ];
        for (name, value, chars) in fields {
            let must = if value.chars().count() > *chars.end() {
                format!("have at most {} characters", chars.end())
            } else if *chars.start() > 0 && (value.is_empty() || is_blank(value)) {
                "not be blank".into()
            } else if value.chars().any(char::is_control) {
                "not have control characters".into()
            } else {
                continue;
            };
            return Err(Refusal::field(format!("ship_to.{name}"), format!("ship_to.{name} must {must}")));
        }
        Ok(())
    }
}
