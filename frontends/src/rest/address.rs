//! The delivery address of a purchase. It has no `Debug`, and errors never quote it.

use agora_proto::v1::customer::Address;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::problem::Problem;
use crate::rest::fields::{self, Fields, optional_text};

/// Where to deliver. Only the buyer and the purchase's sellers see it.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ShipTo {
    /// The recipient.
    #[schema(min_length = 1, max_length = 128)]
    #[serde(deserialize_with = "text")]
    name: String,
    /// It may have several lines.
    #[schema(min_length = 1, max_length = 255)]
    #[serde(deserialize_with = "text")]
    street: String,
    #[schema(min_length = 1, max_length = 128)]
    #[serde(deserialize_with = "text")]
    city: String,
    /// Empty where there are none.
    #[schema(max_length = 128)]
    #[serde(deserialize_with = "text")]
    postal_code: String,
    /// The state or province.
    #[schema(max_length = 128, value_type = Option<String>)]
    #[serde(default, deserialize_with = "optional_text", skip_serializing_if = "String::is_empty")]
    region: String,
    #[schema(min_length = 1, max_length = 128)]
    #[serde(deserialize_with = "text")]
    country: String,
    /// A phone number or an email address for the carrier.
    #[schema(max_length = 128, value_type = Option<String>)]
    #[serde(default, deserialize_with = "optional_text", skip_serializing_if = "String::is_empty")]
    contact: String,
}

fn text<'de, D: Deserializer<'de>>(field: D) -> Result<String, D::Error> {
    fields::convert(field, "a string", |value| Some(value.as_str()?.replace("\r\n", "\n")))
}

/// An object for [`read`], or null.
pub fn optional_object<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Fields>, D::Error> {
    fields::nullable(field, "an object", |value| value.as_object().cloned().map(Fields))
}

pub fn read(fields: &Fields) -> Result<Address, Problem> {
    let ShipTo { name, street, city, postal_code, region, country, contact } =
        fields.parse_nested("ship_to.")?;
    let address = Address { name, street, city, postal_code, region, country, contact };
    address.validate()?;
    Ok(address)
}

impl From<Address> for ShipTo {
    fn from(Address { name, street, city, postal_code, region, country, contact, .. }: Address) -> Self {
        ShipTo { name, street, city, postal_code, region, country, contact }
    }
}
