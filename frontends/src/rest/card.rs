//! Validation of payment cards. They are passed to the financial service and never stored.

use agora_proto::card::{Month, digits};
use agora_proto::text::is_blank;
use serde::Deserialize;
use utoipa::ToSchema;

use crate::payment::Card;
use crate::problem::Problem;
use crate::rest::fields::{self, Fields};

pub const FIELD_CHARS: usize = 64;

/// A payment card.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PaymentCard {
    /// The name on the card.
    #[schema(min_length = 1, max_length = 64)]
    #[serde(deserialize_with = "fields::text::<_, FIELD_CHARS>")]
    name: String,
    #[schema(pattern = "^[0-9]{13,19}$")]
    #[serde(deserialize_with = "fields::text::<_, FIELD_CHARS>")]
    number: String,
    /// `MM/YYYY`; this month or later.
    #[schema(pattern = "^(0[1-9]|1[0-2])/[0-9]{4}$", example = "07/2031")]
    #[serde(deserialize_with = "fields::text::<_, FIELD_CHARS>")]
    expiry: String,
    #[schema(pattern = "^[0-9]{3,4}$")]
    #[serde(deserialize_with = "fields::text::<_, FIELD_CHARS>")]
    security_code: String,
}

/// A well-formed card.
#[derive(Debug)]
pub struct CheckedCard {
    pub card: Card,
    /// Set once the expiry month has ended, in UTC. The error is deferred, because a retry must get its first
    /// response even if the card has expired since.
    pub expired: Option<Problem>,
}

/// Validates a purchase's `card`. Errors never echo its values.
pub fn read(card: &Fields, now: Month) -> Result<CheckedCard, Problem> {
    let PaymentCard { name, number, expiry, security_code } = card.parse_nested("card.")?;
    let wrong = |field: &str, must: &str| {
        Problem::field(format!("card.{field}"), format!("card.{field} must be {must}"))
    };
    // These two code points are invalid in XML, which carries the card.
    if is_blank(&name) || name.contains(['\u{fffe}', '\u{ffff}']) {
        return Err(wrong("name", "the name on the card"));
    }
    if !digits(&number, 13, 19) {
        return Err(wrong("number", "13 to 19 digits"));
    }
    let month = Month::read(&expiry).ok_or_else(|| wrong("expiry", "like \"12/2040\""))?;
    if !digits(&security_code, 3, 4) {
        return Err(wrong("security_code", "3 or 4 digits"));
    }
    let expired = (month < now).then(|| wrong("expiry", "this month or a later one"));
    Ok(CheckedCard { card: Card { name, number, expiry, security_code }, expired })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const NOW: Month = Month { year: 2031, month: 7 };

    fn read_card(card: &Value) -> Result<CheckedCard, Problem> {
        read(&fields::object(card).unwrap(), NOW)
    }

    fn good() -> Value {
        json!({"name": "Ada", "number": "4111111111111111", "expiry": "07/2031", "security_code": "737"})
    }

    #[test]
    fn a_card_is_valid_through_its_expiry_month() {
        let shown = read_card(&good()).unwrap();
        assert_eq!((shown.card.expiry.as_str(), shown.expired), ("07/2031", None));
        let mut past = good();
        past["expiry"] = json!("06/2031");
        assert_eq!(read_card(&past).unwrap().expired.unwrap().at_fault(), Some("card.expiry"));
    }

    #[test]
    fn invalid_fields_are_named_but_not_echoed() {
        let wrong = [
            ("name", json!("")),
            ("name", json!("  ")),
            ("name", json!("n".repeat(65))),
            ("number", json!("411111111111")),
            ("number", json!("41111111111111111111")),
            ("number", json!("4111 1111 1111 1111")),
            ("number", json!(4_111_111_111_111_111_u64)),
            ("expiry", json!("13/2031")),
            ("expiry", json!("00/2031")),
            ("expiry", json!("7/2031")),
            ("expiry", json!("07/31")),
            ("expiry", json!("07-2031")),
            ("security_code", json!("12")),
            ("security_code", json!("12345")),
            ("security_code", json!("12x")),
            ("security_code", Value::Null),
        ];
        for (field, value) in wrong {
            let mut card = good();
            card[field] = value.clone();
            let problem = read_card(&card).unwrap_err();
            assert_eq!(problem.at_fault(), Some(format!("card.{field}").as_str()), "{value}");
            let shown = format!("{problem:?}");
            assert!(value.as_str().is_none_or(|text| text.len() < 5 || !shown.contains(text)), "{shown}");
        }
        assert_eq!(fields::object(json!("4111")).unwrap_err().to_string(), "must be an object");
    }
}
