//! Deserializes a request's fields into a `#[derive(Deserialize)]` struct, and validates them.
//!
//! Every field must use a `deserialize_with` function, such as those below. serde's own type errors quote the
//! value, which may be a password or a card number.

use std::fmt::Display;

use agora_proto::Cents;
use agora_proto::text::is_blank;
use serde::de::value::MapDeserializer;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use crate::problem::Problem;

/// How much of an unknown field's name an error repeats.
const NAME_CHARS_MAX: usize = 64;

/// The unvalidated fields of a JSON object or a query string.
#[derive(Debug, Default)]
pub struct Fields(pub Map<String, Value>);

impl Fields {
    /// Fails with `invalid_field`. The detail starts with the field's name, which the shop relies on.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        self.parse_nested("")
    }

    /// Like [`Self::parse`], with a prefix such as `card.` before the field's name.
    pub(crate) fn parse_nested<T: DeserializeOwned>(&self, prefix: &str) -> Result<T, Problem> {
        let mut current = "";
        let entries = self.entries(&mut current);
        T::deserialize(MapDeserializer::new(entries)).map_err(|error| problem(prefix, current, &error))
    }

    /// Tracks the field being read. Not generic, so that all structs share one deserializer type.
    fn entries<'a>(&'a self, current: &mut &'a str) -> impl Iterator<Item = (&'a str, &'a Value)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value)).inspect(|(name, _)| *current = name)
    }
}

fn problem(prefix: &str, current: &str, error: &serde_json::Error) -> Problem {
    // serde_json exposes these cases only as text.
    let message = error.to_string();
    let (name, cause) = match message.strip_prefix("missing field ") {
        Some(name) => (name.trim_matches('`'), "is missing"),
        None if message.starts_with("unknown field") => (current, "is not a field of this request"),
        None => (current, message.as_str()),
    };
    let field = format!("{prefix}{name:.NAME_CHARS_MAX$}");
    Problem::field(&field, format!("{field} {cause}"))
}

/// Accepts only an empty set of fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Empty {}

/// Converts a value, or fails with "must be `expected`".
pub fn convert<'de, D: Deserializer<'de>, T>(
    field: D,
    expected: impl Display,
    parse: impl FnOnce(Value) -> Option<T>,
) -> Result<T, D::Error> {
    parse(Value::deserialize(field)?).ok_or_else(|| Error::custom(format_args!("must be {expected}")))
}

/// Like [`convert`], but null means absent.
pub fn nullable<'de, D: Deserializer<'de>, T>(
    field: D,
    expected: &str,
    parse: fn(Value) -> Option<T>,
) -> Result<Option<T>, D::Error> {
    convert(field, expected, |value| if value.is_null() { Some(None) } else { parse(value).map(Some) })
}

/// 1 to `MAX` characters, none of them a control character.
pub fn text<'de, D: Deserializer<'de>, const MAX: usize>(field: D) -> Result<String, D::Error> {
    let text = convert(field, "a string", |value| value.as_str().map(str::to_owned))?;
    let count = text.chars().count();
    if !(1..=MAX).contains(&count) {
        return Err(Error::custom(format_args!("must have 1 to {MAX} characters, not {count}")));
    }
    if text.chars().any(char::is_control) {
        return Err(Error::custom("must not contain control characters"));
    }
    Ok(text)
}

/// A [`text`] that is not blank. `T` may be an `Option`, for a field that can be omitted but not null.
pub fn name<'de, D: Deserializer<'de>, T: From<String>, const MAX: usize>(field: D) -> Result<T, D::Error> {
    let text = text::<D, MAX>(field)?;
    if is_blank(&text) { Err(Error::custom("must not be blank")) } else { Ok(text.into()) }
}

/// A list of at most `COUNT` [`name`]s.
pub fn names<'de, D: Deserializer<'de>, T: From<Vec<String>>, const COUNT: usize, const MAX: usize>(
    field: D,
) -> Result<T, D::Error> {
    let expected =
        format_args!("a list of at most {COUNT} strings of 1 to {MAX} characters each, none of them blank");
    convert(field, expected, |value| {
        let values = value.as_array().filter(|values| values.len() <= COUNT)?;
        values.iter().map(name::<_, String, MAX>).collect::<Result<_, _>>().ok().map(T::from)
    })
}

pub fn integer<'de, D: Deserializer<'de>, T: TryFrom<i64>, const MIN: i64, const MAX: i64>(
    field: D,
) -> Result<T, D::Error> {
    convert(field, format_args!("a whole number from {MIN} to {MAX}"), |value| {
        value.as_i64().filter(|number| (MIN..=MAX).contains(number))?.try_into().ok()
    })
}

pub fn either<'de, D: Deserializer<'de>, T>(field: D, words: [(&str, T); 2]) -> Result<T, D::Error> {
    let [(first, _), (second, _)] = words;
    convert(field, format_args!("{first:?} or {second:?}"), |value| {
        words.into_iter().find(|(word, _)| value == *word).map(|(_, meaning)| meaning)
    })
}

/// An amount as a string, or null.
pub fn amount<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Cents>, D::Error> {
    nullable(field, "a string like \"12.34\"", |value| value.as_str()?.parse().ok())
}

/// A nested object, for [`Fields::parse_nested`].
pub fn object<'de, D: Deserializer<'de>>(field: D) -> Result<Fields, D::Error> {
    convert(field, "an object", |value| value.as_object().cloned().map(Fields))
}

/// Any string. Null counts as empty.
pub fn optional_text<'de, D: Deserializer<'de>>(field: D) -> Result<String, D::Error> {
    nullable(field, "a string", |value| value.as_str().map(str::to_owned)).map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lengths_count_characters() {
        assert_eq!(text::<_, 9>(json!("žluťoučký")).unwrap(), "žluťoučký");
        for value in [json!("0123456789"), json!(""), json!(7), json!(null), json!("a\0")] {
            assert!(text::<_, 9>(&value).is_err(), "{value}");
        }
    }

    #[test]
    fn a_name_is_not_blank() {
        assert_eq!(name::<_, String, 9>(json!(" Ada ")).unwrap(), " Ada ");
        for value in [json!(" "), json!("\u{200b}\u{a0}"), json!("0123456789"), json!(null)] {
            assert!(name::<_, Option<String>, 9>(&value).is_err(), "{value}");
        }
    }

    #[test]
    fn numbers_are_whole_and_in_range() {
        assert_eq!(integer::<_, i64, -3, 3>(json!(-3)).unwrap(), -3);
        for value in json!([4, -4, 4.0, 1.5, 1e300, 1e23, "1", true, null, [1], -0.5]).as_array().unwrap() {
            assert!(integer::<_, i64, -3, 3>(value).is_err(), "{value}");
        }
    }

    #[test]
    fn an_amount_is_null_or_a_string() {
        assert_eq!((amount(json!(null)).unwrap(), amount(json!("0.00")).unwrap()), (None, Some(Cents(0))));
        for value in [json!(12.5), json!("12.345"), json!("")] {
            assert!(amount(&value).is_err(), "{value}");
        }
    }

    #[test]
    fn errors_name_the_path_and_the_cause_but_not_the_value() {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Card {
            #[serde(deserialize_with = "text::<_, 3>")]
            number: String,
        }
        let (long, unknown) = ("ž".repeat(NAME_CHARS_MAX), "is not a field of this request");
        for (card, name, cause) in [
            (json!({}), "number", "is missing"),
            (json!({"number": 4111}), "number", "must be a string"),
            (json!({"number": "4111"}), "number", "must have 1 to 3 characters, not 4"),
            (json!({"number": "1", "odd": 1}), "odd", unknown),
            (json!({long.repeat(2): 1}), &long, unknown),
        ] {
            let parsed = object(card).unwrap().parse_nested("card.").map(|Card { number }| number);
            assert_eq!(parsed, Err(Problem::field(format!("card.{name}"), format!("card.{name} {cause}"))));
        }
    }
}
