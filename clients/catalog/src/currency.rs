//! The currencies that a price, a header or a cell can name. Amounts are never converted.

use agora_proto::Currency;

use crate::digits::ascii_digits;
use crate::phrase::words;

/// The currencies that have signs: the code, then the signs, in upper case. A shared sign alone stands for the first that has it.
const CURRENCIES: &[&[&str]] = &[
    &["USD", "US$", "$"],
    &["EUR", "€"],
    &["GBP", "£"],
    &["JPY", "¥", "円"],
    &["INR", "₹", "RS"],
    &["AUD", "AU$", "A$", "$"],
    &["BGN", "ЛВ"],
    &["BRL", "R$"],
    &["CAD", "CA$", "C$", "$"],
    &["CNY", "RMB", "CN¥", "元", "¥"],
    &["CZK", "KČ"],
    &["HKD", "HK$", "$"],
    &["HUF", "FT"],
    &["ILS", "₪"],
    &["KRW", "₩", "원"],
    &["LKR", "RS"],
    &["MXN", "MX$", "$"],
    &["MYR", "RM"],
    &["NGN", "₦"],
    &["NPR", "RS"],
    &["NZD", "NZ$", "$"],
    &["PHP", "₱"],
    &["PKR", "RS"],
    &["PLN", "ZŁ"],
    &["RON", "LEI"],
    &["RUB", "₽", "РУБ", "Р"],
    &["SGD", "S$", "$"],
    &["THB", "฿"],
    &["TRY", "₺", "TL"],
    &["TWD", "NT$"],
    &["UAH", "₴", "ГРН"],
    &["VND", "₫"],
    // None of the crowns is the likely one, so their sign stands for itself.
    &["KR"],
    &["DKK", "KR"],
    &["ISK", "KR"],
    &["NOK", "KR"],
    &["SEK", "KR"],
];

/// Further currencies that are written with `$`.
const DOLLARS: &str =
    "ARS BBD BMD BND BRL BSD BZD CLP COP CUP DOP FJD GYD JMD KYD LRD MOP NAD SBD SRD TTD TWD UYU XCD";
/// Signs and codes, each with its names in the singular and without spaces.
const NAMES: [(&str, &str); 24] = [
    ("$", "dollar"),
    ("USD", "usdollar unitedstatesdollar americandollar"),
    ("EUR", "euro"),
    ("GBP", "pound britishpound poundsterling poundssterling sterling"),
    ("CHF", "swissfranc"),
    ("JPY", "yen japaneseyen"),
    ("INR", "rupee indianrupee"),
    ("AUD", "australiandollar"),
    ("BRL", "real brazilianreal"),
    ("CAD", "canadiandollar"),
    ("CNY", "yuan chineseyuan renminbi"),
    ("CZK", "czechkoruna"),
    ("HKD", "hongkongdollar"),
    ("HUF", "forint hungarianforint"),
    ("KRW", "won koreanwon southkoreanwon"),
    ("MXN", "mexicanpeso"),
    ("NZD", "newzealanddollar"),
    ("PLN", "zloty złoty polishzloty"),
    ("RUB", "ruble rouble russianruble"),
    ("SGD", "singaporedollar"),
    ("TRY", "turkishlira"),
    ("DKK", "danishkrone"),
    ("NOK", "norwegiankrone"),
    ("SEK", "swedishkrona"),
];
/// After these words, `ft` is a foot and no forint.
const BEFORE_FEET: [&str; 8] = ["PER", "SQ", "SQUARE", "CU", "CUBIC", "LIN", "LINEAR", "BOARD"];
/// Codes that are also words or units, as in `Price per cup` and `Top price`.
const WORDS: [&str; 10] = ["ALL", "BOB", "CUP", "GEL", "KGS", "MAD", "MOP", "PEN", "SOS", "TOP"];
/// Names that mean something else as often, as in `Price per pound` and `Real price`.
const UNCLEAR_NAMES: [&str; 4] = ["pound", "real", "won", "sterling"];
const HUNDREDTHS: [&str; 6] = ["cents", "pence", "pennies", "centimes", "centavos", "minor"];

/// The first code or sign in a price. It must be a word of its own, or `Country` would name the lira.
pub fn sign(text: &str) -> Option<&'static str> {
    find_sign(text, |_| true)
}

/// Like [`sign`], for a header or other prose. There, a currency may be given by its name, and a code that is also a
/// word must be the last word, in capitals, and no unit.
pub fn sign_in_text(text: &str) -> Option<&'static str> {
    let ends_with = |code: &str| text.trim_end_matches(|c: char| !c.is_alphabetic()).ends_with(code);
    find_sign(text, |code| !WORDS.contains(&code) || ends_with(code)).or_else(|| name_in_text(text))
}

/// The longest name counts, since `Canadian dollars` says more than `dollars`.
fn name_in_text(text: &str) -> Option<&'static str> {
    let words = words(text);
    let phrases = (1..=3).rev().flat_map(|length| words.windows(length)).map(<[String]>::concat);
    phrases.filter(|it| !UNCLEAR_NAMES.contains(&it.trim_end_matches('s'))).find_map(|it| by_name(&it))
}

/// Takes lower-case letters without spaces.
fn by_name(letters: &str) -> Option<&'static str> {
    let name = letters.strip_suffix('s').unwrap_or(letters);
    NAMES.iter().find(|(_, names)| names.split(' ').any(|known| known == name)).map(|(sign, _)| *sign)
}

/// Whether the text is no more than a sign or the code of a currency that has one. Most other codes are also abbreviations.
pub fn is_bare(text: &str) -> bool {
    CURRENCIES.iter().any(|signs| signs.contains(&text.to_uppercase().as_str()))
}

/// Whether a header or a unit says that its amounts are in cents or the like.
pub fn says_hundredths(text: &str) -> bool {
    words(text).iter().any(|word| HUNDREDTHS.contains(&word.as_str()))
}

fn find_sign(text: &str, is_meant: impl Fn(&str) -> bool) -> Option<&'static str> {
    let text = ascii_digits(text).to_uppercase().replace('/', " PER ");
    let mut previous = "";
    let words = text.split(|c: char| c.is_whitespace() || (c.is_ascii() && !c.is_alphabetic() && c != '$'));
    words.filter(|word| !word.is_empty()).find_map(|word| {
        let before = std::mem::replace(&mut previous, word);
        if (word == "FT" && BEFORE_FEET.contains(&before)) || (before == "PER" && WORDS.contains(&word)) {
            return None;
        }
        let word = word.rsplit_once("PRICE").map_or(word, |(_, rest)| rest);
        let sign = CURRENCIES.iter().copied().flatten().copied().find(|sign| *sign == word);
        sign.or_else(|| Currency::from_code(word).map(Currency::code)).filter(|sign| is_meant(sign))
    })
}

/// The code of a sign. An unknown code stands for itself.
pub fn code(sign: &str) -> &str {
    CURRENCIES.iter().find(|signs| signs.contains(&sign)).map_or(sign, |signs| signs[0])
}

/// Whether an amount in the currency `code` may be written with this sign.
pub fn has_sign(code: &str, sign: &str) -> bool {
    code == sign
        || (sign == "$" && DOLLARS.split(' ').any(|dollar| dollar == code))
        || CURRENCIES.iter().any(|signs| signs[0] == code && signs.contains(&sign))
}

/// Parses the cell of a currency column into a sign or a code, which need not be one that we know.
pub fn parse(cell: &str) -> Result<String, String> {
    let letters = cell.replace(|c: char| !c.is_alphabetic(), "").to_lowercase();
    if let Some(sign) = by_name(&letters) {
        return Ok(sign.to_owned());
    }
    if cell.len() == 3 && cell.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return Ok(cell.to_ascii_uppercase());
    }
    sign_in_text(cell).map(String::from).ok_or_else(|| "not a currency code like USD".into())
}
