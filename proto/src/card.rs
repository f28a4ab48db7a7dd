//! The formats of a card's fields, which the frontends and the financial service both check.

/// A year and a month.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month {
    /// All four digits.
    pub year: u16,
    /// From 1.
    pub month: u8,
}

impl Month {
    /// This month, in UTC.
    pub fn now() -> Self {
        let now = time::OffsetDateTime::now_utc();
        Month { year: u16::try_from(now.year()).unwrap_or(0), month: now.month().into() }
    }

    /// Parses `MM/YYYY`.
    pub fn read(text: &str) -> Option<Self> {
        let (month, year) = text.split_once('/')?;
        if !digits(month, 2, 2) || !digits(year, 4, 4) {
            return None;
        }
        let month: u8 = month.parse().ok()?;
        (1..=12).contains(&month).then_some(Month { year: year.parse().ok()?, month })
    }
}

/// Whether the text is `min` to `max` ASCII digits.
pub fn digits(text: &str, min: usize, max: usize) -> bool {
    (min..=max).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The only part of a card number that may influence stored data. A hash of the whole number can be brute-forced, and
/// shortening the hash does not help once the card is used twice.
pub fn last_four(card_number: &str) -> &[u8] {
    &card_number.as_bytes()[card_number.len().saturating_sub(4)..]
}
