//! Reads the durations in all programs' flags: `500ms`, `5s`, `1m30s`, or a bare number in the flag's own unit.

use std::ops::RangeInclusive;
use std::time::Duration;

use humantime::format_duration;

/// A thousand years, which can be added to any time without overflow.
const SECONDS_MAX: f64 = 1000.0 * 365.25 * 86_400.0;

/// Reads a duration that has no limits of its own. A bare number is seconds.
pub fn parse_time(text: &str) -> Result<Duration, TimeError> {
    TimeUnit::Seconds.parse(text, 0.0..=SECONDS_MAX)
}

/// What a bare number means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum TimeUnit {
    Milliseconds,
    Seconds,
    Minutes,
    Days,
}

impl TimeUnit {
    /// Reads a duration within `limits`, which are in this unit.
    pub fn parse(self, text: &str, limits: RangeInclusive<f64>) -> Result<Duration, TimeError> {
        let refuse = |cause| TimeError { cause, unit: self };
        let [min, max] = [*limits.start(), *limits.end()].map(|count| self.length().mul_f64(count));
        let duration = match text.trim().parse::<f64>() {
            Ok(count) => Duration::try_from_secs_f64(count * self.length().as_secs_f64()).ok(),
            Err(_) => match humantime::parse_duration(text) {
                Ok(duration) => Some(duration),
                Err(humantime::DurationError::NumberOverflow) => None,
                Err(humantime::DurationError::UnknownUnit { unit, .. }) if !unit.is_empty() => {
                    return Err(refuse(Cause::UnknownUnit(unit)));
                }
                Err(_) => return Err(refuse(Cause::Malformed)),
            },
        };
        duration.filter(|it| (min..=max).contains(it)).ok_or(refuse(Cause::OutOfRange { min, max }))
    }

    /// Reads a duration as a whole number of this unit.
    pub fn count(self, text: &str, limits: RangeInclusive<u32>) -> Result<u32, TimeError> {
        let nanos = self.parse(text, f64::from(*limits.start())..=f64::from(*limits.end()))?.as_nanos();
        let each = self.length().as_nanos();
        let count = u32::try_from(nanos / each).ok().filter(|_| nanos.is_multiple_of(each));
        count.ok_or(TimeError { cause: Cause::NotWhole(self.length()), unit: self })
    }

    fn length(self) -> Duration {
        match self {
            TimeUnit::Milliseconds => Duration::from_millis(1),
            TimeUnit::Seconds => Duration::from_secs(1),
            TimeUnit::Minutes => Duration::from_secs(60),
            TimeUnit::Days => Duration::from_secs(86_400),
        }
    }

    fn examples(self) -> &'static str {
        match self {
            TimeUnit::Milliseconds => "10ms or 1s; a bare number is milliseconds",
            TimeUnit::Seconds => "5s or 2m; a bare number is seconds",
            TimeUnit::Minutes => "90s or 2m; a bare number is minutes",
            TimeUnit::Days => "30d or 2w; a bare number is days",
        }
    }
}

/// Why a text is not a duration that its flag takes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}: write it like {}", unit.examples())]
pub struct TimeError {
    cause: Cause,
    unit: TimeUnit,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Cause {
    #[error("not a duration")]
    Malformed,
    #[error("the unit {0:?} is none of ms, s, m, h and d")]
    UnknownUnit(String),
    #[error("must be from {} to {}", format_duration(*min), format_duration(*max))]
    OutOfRange { min: Duration, max: Duration },
    #[error("must be a multiple of {}", format_duration(*.0))]
    NotWhole(Duration),
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};

    use super::TimeUnit::{Days, Milliseconds, Minutes, Seconds};
    use super::*;

    const UNITS: [(TimeUnit, &str, u64); 4] =
        [(Milliseconds, "ms", 1), (Seconds, "s", 1000), (Minutes, "m", 60_000), (Days, "d", 86_400_000)];

    fn seeded() -> StdRng {
        let seed = std::env::var("AGORA_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
        println!("AGORA_SEED={seed}");
        StdRng::seed_from_u64(seed)
    }

    #[test]
    fn a_unit_means_the_same_in_every_flag_and_a_bare_number_has_the_flags_unit() {
        let mut random = seeded();
        for _ in 0..2000 {
            let (unit, suffix, millis) = *UNITS.choose(&mut random).unwrap();
            let count = random.random_range(0..=100_000_u32);
            let expected = Duration::from_millis(u64::from(count) * millis);
            for text in [count.to_string(), format!("{count}{suffix}"), format_duration(expected).to_string()]
            {
                assert_eq!(unit.parse(&text, 0.0..=1e5), Ok(expected), "{text}");
                assert_eq!(unit.count(&text, count..=count), Ok(count), "{text}");
                assert!(unit.count(&text, count + 1..=count + 9).is_err(), "{text}");
            }
            assert_eq!(parse_time(&format!("{count}{suffix}")), Ok(expected));
        }
    }

    #[test]
    fn any_text_is_refused_or_within_the_limits() {
        let pieces = Vec::from_iter("0,1,59,99999999999999999999,.,-,+,e, ,ms,s,m,y,µ,nan,inf".split(','));
        let (mut random, mut accepted) = (seeded(), 0);
        for _ in 0..5000 {
            let length = random.random_range(0..6);
            let text: String = (0..length).map(|_| *pieces.choose(&mut random).unwrap()).collect();
            if let Ok(duration) = Seconds.parse(&text, 1.0..=60.0) {
                assert!((1.0..=60.0).contains(&duration.as_secs_f64()) && !text.starts_with('-'), "{text}");
                accepted += 1;
            }
        }
        assert!(accepted > 0);
    }

    #[test]
    fn fractions_and_sums_are_exact() {
        assert_eq!(Milliseconds.parse("0.1", 0.0..=1.0), Ok(Duration::from_micros(100)));
        assert_eq!(["1.5m", "1m30s", "90"].map(|text| parse_time(text).unwrap().as_millis()), [90_000; 3]);
    }

    #[test]
    fn an_error_names_the_cause_and_an_example() {
        for (text, cause) in [
            ("soon", "not a duration"),
            ("", "not a duration"),
            ("1m30", "not a duration"),
            ("5x", "the unit \"x\" is none of ms, s, m, h and d"),
            ("0", "must be from 1s to 1h"),
            ("-1", "must be from 1s to 1h"),
            ("99999999999999999999s", "must be from 1s to 1h"),
            ("1500ms", "must be a multiple of 1s"),
        ] {
            let expected = format!("{cause}: write it like 5s or 2m; a bare number is seconds");
            assert_eq!(Seconds.count(text, 1..=3600).unwrap_err().to_string(), expected);
        }
    }
}
