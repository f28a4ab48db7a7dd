//! Words for people to choose from: `up`, `down`.

use clap::ValueEnum;
use clap::builder::PossibleValue;

use super::Vote;

impl ValueEnum for Vote {
    fn value_variants<'a>() -> &'a [Self] {
        &[Vote::Up, Vote::Down]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(match self {
            Vote::Up => "up",
            Vote::Down => "down",
        }))
    }
}
