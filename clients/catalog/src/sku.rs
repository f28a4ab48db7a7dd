//! Recognizes a SKU that a spreadsheet has rewritten, because it took it for a number or a date.

use std::collections::BTreeMap;

use agora_proto::common::ItemId;
use agora_proto::{key_hash, keyword};

use crate::field::Field;
use crate::findings::{Findings, quoting};
use crate::item::Hash;
use crate::{Offer, date};

/// A spreadsheet keeps this many digits of a number.
const DIGITS_KEPT: usize = 15;

/// The listed SKUs that a spreadsheet could rewrite, each with the hashes of its item's name and title.
#[derive(Default)]
pub struct FragileSkus(BTreeMap<ItemId, (String, Vec<Hash>)>);

impl FragileSkus {
    pub fn insert(&mut self, id: ItemId, sku: &str, labels: &[&String]) {
        // The empty label is for rows that have no name.
        let labels = labels.iter().map(|label| label.as_str()).chain([""]);
        match sort_key(sku) {
            Some(_) => self.0.insert(id, (sku.to_owned(), labels.map(label_key).collect())),
            None => self.0.remove(&id),
        };
    }

    /// Returns a search among the chosen items for one with an offer's label, and with its SKU in another form.
    pub(crate) fn finder<F: Fn(&ItemId) -> bool>(
        &self,
        is_chosen: F,
    ) -> impl Fn(&Offer) -> Option<ItemId> + use<'_, F> {
        let mut sorted = BTreeMap::new();
        for (id, (listed, labels)) in self.0.iter().filter(|(id, _)| is_chosen(id)) {
            let value = sort_key(listed);
            sorted.extend(labels.iter().map(|label| ((*label, value), (*id, listed))));
        }
        move |offer| {
            let given = &offer.details.sku;
            let value = sort_key(given).filter(|_| !sorted.is_empty())?;
            let key = (label_key(offer.label()), Some(value));
            // In this order, the other form is one of the two neighbours.
            let neighbours = sorted.range(key..).next().into_iter().chain(sorted.range(..key).next_back());
            let mut alike = neighbours.filter(|((label, _), _)| *label == key.0).map(|(_, item)| item);
            alike
                .find(|(_, listed)| change(listed, given).or(change(given, listed)).is_some())
                .map(|(id, _)| *id)
        }
    }

    pub fn report(&self, offer: &Offer, id: ItemId, findings: &mut Findings) {
        let (listed, given) = (self.0.get(&id).map_or("", |(sku, _)| sku), &offer.details.sku);
        let what = match change(listed, given) {
            Some(change) => format!("{change}; restore it, and format the column as text"),
            None => "rewritten that one; edit the item's SKU first".into(),
        };
        let why = format!("{id} is listed with the SKU \"{listed}\", and a spreadsheet seems to have {what}");
        findings.report(offer.row, Field::Sku, quoting(given, &why));
    }
}

fn label_key(label: &str) -> Hash {
    key_hash(&[keyword::folded(label).as_bytes()])
}

/// What a spreadsheet sees in a SKU.
#[derive(Clone, Copy)]
enum Shape {
    /// Any number within `slack` of `value` is written like this.
    Number { value: f64, slack: f64 },
    /// Like `3-17` or `MAR1`, which become dates.
    DateLike,
    /// Like `17-Mar` or `3/17/2040`.
    Date,
}

/// A key by which a SKU sorts next to its rewritten forms. `None` if spreadsheets leave it alone.
fn sort_key(sku: &str) -> Option<u64> {
    match shape(sku)? {
        // The bits of a positive number sort like the number.
        Shape::Number { value, .. } => Some(value.to_bits()),
        Shape::DateLike | Shape::Date => Some(u64::MAX),
    }
}

pub fn is_fragile(sku: &str) -> bool {
    shape(sku).is_some()
}

/// What a spreadsheet has done, if it has turned `original` into `rewritten`.
pub fn change(original: &str, rewritten: &str) -> Option<&'static str> {
    match (shape(original)?, shape(rewritten)?) {
        _ if original == rewritten => None,
        (Shape::Number { value: exact, slack: own }, Shape::Number { value, slack }) => match () {
            () if (exact - value).abs() > slack || own > slack => None,
            () if slack > 0.0 => Some("rounded it"),
            // Beyond the digits kept, different SKUs are the same floating-point number.
            () if significant(original) != significant(rewritten) => None,
            () if rewritten.starts_with('0') && !rewritten.contains(['.', ',']) => None,
            () if original.starts_with('0') => Some("dropped its leading zeros"),
            () => Some("reformatted it as a number"),
        },
        (Shape::DateLike, Shape::Date) => Some("turned it into a date"),
        _ => None,
    }
}

fn shape(sku: &str) -> Option<Shape> {
    number(sku).or_else(|| date_shape(sku))
}

fn number(sku: &str) -> Option<Shape> {
    let is_grouped = sku.contains('.') || sku.split(',').skip(1).all(|group| group.len() == 3);
    let text = sku.replace(',', if is_grouped { "" } else { "." });
    let value = text.parse().ok().filter(|value: &f64| value.is_finite() && value.is_sign_positive())?;
    let last_digit = match text.split_once("E+").or(text.split_once("e+")) {
        Some((mantissa, exponent)) => {
            let decimals = mantissa.split_once('.').map_or(0, |(_, decimals)| decimals.len());
            Some(f64::from(exponent.parse::<u8>().ok()?) - decimals as f64)
        }
        None if text.len() > DIGITS_KEPT && significant(&text).len() <= DIGITS_KEPT => {
            Some((text.len() - DIGITS_KEPT) as f64).filter(|_| text.ends_with('0') && !text.starts_with('0'))
        }
        None => None,
    };
    // A whole unit of the last digit covers both rounding and cutting off.
    Some(Shape::Number { value, slack: last_digit.map_or(0.0, |power| 10_f64.powf(power)) })
}

/// The digits without the zeros around them.
fn significant(number: &str) -> String {
    let mantissa = number.split(['E', 'e']).next().unwrap_or_default();
    mantissa.replace(|c: char| !c.is_ascii_digit(), "").trim_matches('0').to_owned()
}

fn date_shape(sku: &str) -> Option<Shape> {
    let is_month = |part: &str| date::month_named(part).is_some();
    let is_count = |part: &str| part.len() <= 4 && part.parse::<u16>().is_ok();
    match Vec::from_iter(sku.split(['-', '/', '.']))[..] {
        [one, two] if (is_count(one) && is_month(two)) || (is_month(one) && is_count(two)) => {
            Some(Shape::Date)
        }
        [one, two] if is_count(one) && is_count(two) => Some(Shape::DateLike),
        [one, _, three] if one.len().max(three.len()) == 4 => {
            date::readings(sku).first().map(|_| Shape::Date)
        }
        [_, _, _] => date::readings(sku).first().map(|_| Shape::DateLike),
        [word] => is_month(word.trim_end_matches(|c: char| c.is_ascii_digit())).then_some(Shape::DateLike),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn any_number_is_recognized_in_any_spreadsheet_format_but_its_neighbour_is_not() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..1_000 {
            let digits = random.random_range(1..=18);
            let (number, decimals) = (random.random_range(1..10_u64.pow(digits)), random.random_range(0..6));
            let (sku, scientific) = (format!("00{number}"), format!("{:.decimals$E}", number as f64));
            let scientific = scientific.replace('E', "E+");
            for rewritten in
                [number.to_string(), format!("{number}.0"), scientific.replace('.', ","), scientific]
            {
                assert!(change(&sku, &rewritten).is_some(), "{sku} {rewritten}");
            }
            assert_eq!(change(&format!("{number}1"), &format!("{number}2")), None, "{number}");
        }
    }
}
