//! Parses dates as shops and spreadsheets write them, without guessing the order of day and month.

use std::time::SystemTime;

use crate::digits::ascii_digits;

const BYTES_MAX: usize = 64;
const MONTHS: &str = "january february march april may june july august september october november december";
/// A two-digit year from this one on may be in either century: POSIX reads 1999 where a shop means 2099.
const PIVOT_YEAR: u16 = 69;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Date {
    year: u16,
    month: u16,
    day: u16,
}

impl Date {
    /// In UTC.
    pub(crate) fn today() -> Date {
        let now = humantime::format_rfc3339_seconds(SystemTime::now().max(SystemTime::UNIX_EPOCH));
        readings(&now.to_string()).pop().unwrap_or_default()
    }

    fn new(year: u16, month: &str, day: &str) -> Option<Date> {
        let (month, day) = (month.parse().ok().or_else(|| month_named(month))?, day.parse().ok()?);
        let days = match month {
            2 => 28 + u16::from(year.is_multiple_of(if year.is_multiple_of(100) { 400 } else { 4 })),
            4 | 6 | 9 | 11 => 30,
            1..=12 => 31,
            _ => return None,
        };
        (1..=days).contains(&day).then_some(Date { year, month, day })
    }
}

/// Each day that a cell may mean: none if it is no date, and several if it is ambiguous. A time of day is ignored.
pub fn readings(cell: &str) -> Vec<Date> {
    if cell.len() > BYTES_MAX {
        return Vec::new();
    }
    let cell = ascii_digits(cell);
    let text = without_time(&cell).unwrap_or_default();
    let parts = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|part| !part.is_empty());
    let orders = match Vec::from_iter(parts)[..] {
        [digits] if digits.len() == 8 => vec![[&digits[..4], &digits[4..6], &digits[6..]]],
        [month, day, year] if month_named(month).is_some() => vec![[year, month, day]],
        [year, month, day] if year.len() == 4 => vec![[year, month, day]],
        // No country puts the month first and writes dots.
        [day, month, year] if month_named(month).is_some() || text.contains('.') => vec![[year, month, day]],
        [one, two, three] if text.contains('-') && three.len() == 2 => {
            vec![[three, two, one], [three, one, two], [one, two, three]]
        }
        [one, two, year] => vec![[year, two, one], [year, one, two]],
        _ => Vec::new(),
    };
    let dates =
        |[y, m, d]: [&str; 3]| Vec::from_iter(years(y).into_iter().filter_map(|y| Date::new(y, m, d)));
    let mut dates = Vec::from_iter(orders.into_iter().flat_map(dates));
    dates.sort();
    dates.dedup();
    dates
}

fn years(digits: &str) -> Vec<u16> {
    match (digits.len(), digits.parse()) {
        (2, Ok(year)) if year < PIVOT_YEAR => vec![2000 + year],
        (2, Ok(year)) => vec![1900 + year, 2000 + year],
        (4, Ok(year)) => vec![year],
        _ => Vec::new(),
    }
}

/// The number of an English month, whose name may be cut to three letters.
pub fn month_named(name: &str) -> Option<u16> {
    let name = Some(name).filter(|name| name.len() >= 3)?.to_ascii_lowercase();
    MONTHS.split(' ').zip(1..).find(|(month, _)| month.starts_with(&name)).map(|(_, number)| number)
}

/// `None` if more than a time and its zone follows the date, as in a range of dates.
fn without_time(cell: &str) -> Option<&str> {
    let Some((start, time)) = cell.split_once(':') else { return Some(cell) };
    let is_time = !time.contains('/') && ['-', '.'].iter().all(|mark| time.matches(*mark).count() <= 1);
    is_time.then(|| start.trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches('T'))
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn any_date_in_any_format_is_among_its_readings() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..1_000 {
            let [year, month, day] = [1969..2069, 1..13, 1..29].map(|range| random.random_range(range));
            let (date, short) = (Date { year, month, day }, year % 100);
            let name = MONTHS.split(' ').nth(usize::from(month) - 1).unwrap();
            let time = ["", " 0:00", "T23:59:59.5-08:00", ", 4:30 PM"].choose(&mut random).unwrap();
            for text in [
                format!("{year}-{month:02}-{day:02}"),
                format!("{year}/{month}/{day}"),
                format!("{year}{month:02}{day:02}"),
                format!("{year}年{month}月{day}日"),
                format!("{name} {day}, {year}"),
            ] {
                assert_eq!(readings(&format!("{text}{time}")), [date], "{text}{time}");
            }
            let mut centuries = vec![date];
            centuries.extend((year < 2000).then_some(Date { year: year + 100, ..date }));
            for text in [format!("{day:02}.{month:02}.{short:02}"), format!("{day}-{name:.3}-{short:02}")] {
                assert_eq!(readings(&format!("{text}{time}")), centuries, "{text}{time}");
            }
            for (text, years) in [
                (format!("{day:02}/{month:02}/{year}"), 1),
                (format!("{month}/{day}/{short:02}"), centuries.len()),
            ] {
                let found = readings(&format!("{text}{time}"));
                let is_ambiguous = day <= 12 && day != month;
                assert!(
                    found.contains(&date) && found.len() == years * (1 + usize::from(is_ambiguous)),
                    "{text}{time}"
                );
            }
        }
    }

    #[test]
    fn what_is_no_day_has_no_reading() {
        let range = "2020-01-01T00:00/2060-01-01T00:00";
        for text in
            ["", "soon", "43861", "2023-02-29", "31/04/2060", "13/13/2060", "1/2", "0000-00-00", range]
        {
            assert_eq!(readings(text), [], "{text}");
        }
        assert_eq!(["2024-02-29", "20-01-31"].map(|text| readings(text).len()), [1, 2]);
        assert!(Date::today().year >= 2025);
    }

    #[test]
    fn no_text_panics() {
        let mut random = StdRng::seed_from_u64(1);
        let pieces = ["0", "1", "31", "2060", "99999", "-", "/", ".", ":", "T", " ", "may", "é", "３"];
        for _ in 0..10_000 {
            let text = String::from_iter((0..7).map(|_| *pieces.choose(&mut random).unwrap()));
            assert!(readings(&text).iter().all(|date| (1..=12).contains(&date.month)), "{text}");
        }
    }
}
