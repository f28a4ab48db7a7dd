//! Lenient parsers for user and spreadsheet input. Ambiguous input is rejected.

use agora_proto::{Cents, Currency};

use crate::currency;
use crate::digits::ascii_digits;

const NUMBER_BYTES_MAX: usize = 255;
const GROUP_MARKS: [char; 8] = [',', '.', ' ', '\u{a0}', '\u{2009}', '\u{202f}', '\'', '’'];

/// An amount as a person typed it. What it is worth depends on the shop's currency.
#[derive(Clone, Debug)]
pub struct Amount(String);

impl Amount {
    /// Refuses only what is an amount in no currency.
    pub fn parse(text: &str) -> Result<Self, String> {
        hundredths(text, 3).or_else(|why| hundredths(text, 0).map_err(|_| why))?;
        Ok(Amount(text.to_owned()))
    }

    /// The value if it has no sign, and its marks mean the same in every currency.
    pub fn plain(&self) -> Option<Cents> {
        price(&self.0).ok().filter(|_| currency::sign(&self.0).is_none())
    }

    /// The value if every shop reads the same: a plain whole number.
    pub fn in_any_shop(&self) -> Option<Cents> {
        self.plain().filter(|it| it.0.is_multiple_of(100))
    }

    /// Refuses the sign of another currency, and a fraction that this one does not have.
    pub fn in_shop(&self, shop: Currency) -> Result<Cents, String> {
        match currency::sign(&self.0).filter(|sign| !currency::has_sign(shop.code(), sign)) {
            Some(sign) => {
                Err(format!("it is in {sign}, but this shop sells in {shop}; nothing is converted"))
            }
            None => price_in(&self.0, Some(shop)),
        }
    }
}

/// Parses a price such as `24.90`, `$24.90`, `24,90 €`, `1,299.00`, `1.299,00` or `2.490E+01`, for an unknown shop.
pub fn price(text: &str) -> Result<Cents, String> {
    price_in(text, None)
}

/// Leaves a foreign sign to the caller, since a file has other ways to name its currency too.
pub(crate) fn price_in(text: &str, shop: Option<Currency>) -> Result<Cents, String> {
    let foreign =
        currency::sign(text).filter(|sign| shop.is_none_or(|it| !currency::has_sign(it.code(), sign)));
    let written_in = foreign.and_then(|sign| Currency::from_code(currency::code(sign))).or(shop);
    let amount = hundredths(text, written_in.unwrap_or_default().decimals())?;
    match shop.filter(|shop| shop.decimals() == 0 && !amount.0.is_multiple_of(100)) {
        Some(shop) => Err(format!("{shop} has no fractions; write a whole number")),
        None => Ok(amount),
    }
}

/// `decimals` are those of the currency.
fn hundredths(text: &str, decimals: u8) -> Result<Cents, String> {
    let text = ascii_digits(text.trim()).to_uppercase();
    let sign = currency::sign(&text).unwrap_or_default();
    let (whole, fraction) =
        decimal(without_sign(&text, sign).unwrap_or(&text), decimals, "an amount like 12.34")?;
    // Binary floating point leaves noise such as 24.899999999999999.
    let carry = match fraction.get(2..).unwrap_or_default() {
        "" => 0,
        noise if noise.starts_with("00000000") => 0,
        noise if noise.starts_with("99999999") => 1,
        _ => return Err("at most two decimals are allowed, since amounts are kept in hundredths".into()),
    };
    let Cents(cents) =
        format!("{whole}.{fraction:0<2.2}").parse::<Cents>().map_err(|error| error.to_string())?;
    Ok(Cents(cents.saturating_add(carry)))
}

/// An abbreviation such as `руб.` may have its dot, but in `$.50` the dot belongs to the amount.
fn without_sign<'a>(text: &'a str, sign: &str) -> Option<&'a str> {
    let undotted = text.strip_suffix('.').unwrap_or(text);
    match text.strip_prefix(sign) {
        _ if sign.is_empty() => None,
        Some(rest) if sign.ends_with(char::is_alphabetic) && rest.starts_with('.') => rest.strip_prefix(". "),
        Some(rest) => Some(rest),
        None => undotted.strip_suffix(sign),
    }
}

/// Parses a whole number up to `most`, such as `12`, `12.00` or `1 200`.
pub fn count(text: &str, most: u64) -> Result<u64, String> {
    let expected = format!("a whole number from 0 to {most}");
    let (whole, fraction) = decimal(&ascii_digits(text), 2, &expected)?;
    whole.parse().ok().filter(|count| *count <= most && fraction.is_empty()).ok_or(format!("not {expected}"))
}

/// Splits a spreadsheet's `2.490E+01`, whose exponent has a sign, like [`decimal`].
fn scientific(text: &str) -> Option<(String, String)> {
    let (mantissa, exponent) = text.split_once(['E', 'e']).filter(|(_, it)| it.starts_with(['+', '-']))?;
    let (first, rest) = mantissa.split_once(['.', ',']).unwrap_or((mantissa, ""));
    let exponent: i8 = exponent.parse().ok()?;
    let zeros = "0".repeat(exponent.unsigned_abs().into());
    let digits = [&zeros, first, rest, &zeros].concat();
    (first.len() == 1 && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(())?;
    let (whole, fraction) = digits.split_at((zeros.len() + 1).checked_add_signed(exponent.into())?);
    Some((format!("0{}", whole.trim_start_matches('0')), fraction.trim_end_matches('0').to_owned()))
}

/// The digits before the decimal mark, and those after it without trailing zeros. `decimals` is how many are usual.
fn decimal(text: &str, decimals: u8, expected: &str) -> Result<(String, String), String> {
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    if text.len() > NUMBER_BYTES_MAX {
        return Err(format!("not {expected}"));
    }
    if let Some(parts) = scientific(text) {
        return Ok(parts);
    }
    let mark = text.chars().rfind(|c| matches!(c, '.' | ',')).filter(|mark| text.matches(*mark).count() == 1);
    let (whole, fraction) = mark.and_then(|mark| text.split_once(mark)).unwrap_or((text, ""));
    let groups: Vec<_> =
        whole.split(whole.chars().find(|c| GROUP_MARKS.contains(c)).unwrap_or(',')).collect();
    let may_lead = |group: &str| (1..=3).contains(&group.len()) && !group.starts_with('0');
    let is_grouped =
        groups.len() == 1 || (may_lead(groups[0]) && groups[1..].iter().all(|group| group.len() == 3));
    let digits = groups.concat() + fraction;
    if digits.is_empty() || !is_grouped || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!("not {expected}"));
    }
    // A lone mark before three digits may group thousands. Yen are written as `2,980`, and dinars as `18.600`.
    match (fraction.len() == 3 && may_lead(whole), decimals, mark) {
        (true, 0, Some(',')) => Ok((digits, String::new())),
        (false, ..) | (true, 3, Some('.')) => {
            Ok((format!("0{}", groups.concat()), fraction.trim_end_matches('0').to_owned()))
        }
        _ => Err(format!("ambiguous: write {digits} for thousands, or else at most two decimals")),
    }
}

/// Splits comma-separated lists such as `red, mug`.
pub fn keywords(given: &[String]) -> Vec<String> {
    let words = given.iter().flat_map(|list| list.split(',')).map(str::trim);
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Parses `12/2040`, `12/40` or `1-2040` into year and month.
pub fn expiry(text: &str) -> Option<(u16, u8)> {
    let (month, year) = text.split_once(['/', '-', '.'])?;
    let month = month.trim().parse().ok().filter(|month| (1..=12).contains(month))?;
    match (year.trim().len(), year.trim().parse().ok()?) {
        (2, year) => Some((2000 + year, month)),
        (4, year) => Some((year, month)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn any_amount_is_read_in_any_locale() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..1_000 {
            let [thousands, units, cents] =
                [1..1000, 0..1000, 0..100].map(|range| random.random_range(range));
            let (group, mark) = [(",", "."), (".", ","), ("\u{202f}", ","), ("'", "."), ("", ",")]
                .choose(&mut random)
                .unwrap();
            let number = format!("{thousands}{group}{units:03}{mark}{cents:02}");
            for text in [format!("${number}"), format!(" {number}\u{a0}€"), number] {
                assert_eq!(price(&text), Ok(Cents(thousands * 100_000 + units * 100 + cents)), "{text}");
            }
        }
    }

    #[test]
    fn a_currency_may_be_written_as_at_home() {
        for (cents, texts) in [
            (
                298_000,
                &["2980円", "2,980円", "￥２，９８０", "2,980원", "2 980 руб.", "2980р.", "2980 Ft"][..],
            ),
            (2490, &["24,90 zł", "24,90 Kč", "kr. 24,90", "24,90 kr.", "R$ 24,90", "CAD24.90", "us$24.90"]),
            (50, &["$.50"]),
        ] {
            for text in texts {
                assert_eq!(price(text), Ok(Cents(cents)), "{text}");
            }
        }
        for text in ["24 kg", "2万円", "1,299 zł", "$5 €", "kr.50", "5 тыс. руб."] {
            assert!(price(text).is_err(), "{text}");
        }
    }

    fn in_shop(code: &str, text: &str) -> Result<Cents, String> {
        Amount::parse(text)?.in_shop(Currency::from_code(code).unwrap())
    }

    #[test]
    fn an_amount_has_the_sign_and_the_decimals_of_its_shop() {
        for (shop, text, cents) in [
            ("JPY", "2,980", 298_000),
            ("JPY", "￥2980", 298_000),
            ("JPY", "2980.00", 298_000),
            ("KWD", "18.600", 1860),
            ("KWD", "1,018.600 KWD", 101_860),
            ("CNY", "¥12.50", 1250),
            ("USD", "$5", 500),
        ] {
            assert_eq!(in_shop(shop, text), Ok(Cents(cents)), "{text}");
        }
        for (shop, text, why) in [
            ("USD", "¥2,980", "in ¥, but this shop sells in USD"),
            ("USD", "€5", "in €, but this shop sells in USD"),
            ("USD", "2,980", "ambiguous"),
            ("USD", "18.600", "ambiguous"),
            ("JPY", "2980.5", "JPY has no fractions"),
            ("JPY", "500.000", "ambiguous"),
            ("KWD", "18.605", "kept in hundredths"),
            ("KWD", "18,600", "ambiguous"),
        ] {
            assert!(in_shop(shop, text).unwrap_err().contains(why), "{text}");
        }
    }

    #[test]
    fn no_two_shops_read_one_text_as_different_amounts() {
        let (mut random, alphabet) = (StdRng::seed_from_u64(1), Vec::from_iter("000125.,., $¥".chars()));
        for _ in 0..5_000 {
            let length = random.random_range(1..8);
            let text = String::from_iter((0..length).map(|_| alphabet.choose(&mut random).unwrap()));
            let readings = ["JPY", "USD", "KWD"].map(|shop| in_shop(shop, &text).ok());
            let mut amounts = readings.iter().flatten();
            assert!(amounts.next().is_none_or(|first| amounts.all(|it| it == first)), "{text}");
            assert!(readings[0].is_none_or(|yen| yen.0.is_multiple_of(100)), "{text}");
            let shared = Amount::parse(&text).ok().and_then(|it| it.in_any_shop());
            assert!(shared.is_none() || readings == [shared; 3], "{text}");
        }
    }

    #[test]
    fn nothing_is_guessed() {
        for text in ["1,299", "$1.299", "24.900"] {
            assert!(price(text).unwrap_err().contains("ambiguous"), "{text}");
        }
        for text in ["", "$", ".", "-1", "1,2,3", "12 50", "1,29.00", "0.125", "1e3", "1.000,000.00"] {
            assert!(price(text).is_err(), "{text}");
        }
        assert_eq!(
            ["12,00", "1,000", "1.5", "1 000"].map(|text| count(text, 1000).ok()),
            [Some(12), None, None, Some(1000)]
        );
    }

    #[test]
    fn an_expiry_may_be_short() {
        assert_eq!(
            ["12/40", "1 / 2040", "13/40", "1/204"].map(expiry),
            [Some((2040, 12)), Some((2040, 1)), None, None]
        );
    }
}
