//! The currencies that a price, a header or a cell can name. Amounts are never converted.

use agora_proto::internal::Currency;

use crate::digits::ascii_digits;

/// The currencies that have signs: the code, then the signs, in upper case. A shared sign alone stands for the first that has it.
const CURRENCIES: &[&[&str]] = &[
    &["USD", "US$", "$"],
    &["EUR", "€"],
    &["GBP", "£"],
    &["JPY", "¥", "円"],
    &["INR", "₹"],
    &["AUD", "AU$", "A$", "$"],
    &["BRL", "R$"],
    &["CAD", "CA$", "C$", "$"],
    &["CNY", "RMB", "元", "¥"],
    &["CZK", "KČ"],
    &["HKD", "HK$", "$"],
    &["HUF", "FT"],
    &["ILS", "₪"],
    &["KRW", "₩", "원"],
    &["MXN", "MX$", "$"],
    &["NZD", "NZ$", "$"],
    &["PLN", "ZŁ"],
    &["RON", "LEI"],
    &["RUB", "₽", "РУБ", "Р"],
    &["SGD", "S$", "$"],
    &["THB", "฿"],
    &["TRY", "₺", "TL"],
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
const WORDS: [&str; 14] =
    ["ALL", "AMD", "BAM", "BOB", "COP", "CUP", "GEL", "KGS", "MAD", "MOP", "PEN", "PHP", "SOS", "TOP"];

/// The first code or sign in a price. It must be a word of its own, or `Country` would name the lira.
pub fn sign(text: &str) -> Option<&'static str> {
    find_sign(text, |_| true)
}

/// Like [`sign`], for a header or other prose. There, a code that is also a word must be in capitals, and no unit.
pub fn sign_in_text(text: &str) -> Option<&'static str> {
    find_sign(text, |code| !WORDS.contains(&code) || text.contains(code))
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
    let name = letters.strip_suffix('s').unwrap_or(&letters);
    if let Some((sign, _)) = NAMES.iter().find(|(_, names)| names.split(' ').any(|known| known == name)) {
        return Ok((*sign).to_owned());
    }
    if cell.len() == 3 && cell.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return Ok(cell.to_ascii_uppercase());
    }
    sign_in_text(cell).map(String::from).ok_or_else(|| "not a currency code like USD".into())
}
