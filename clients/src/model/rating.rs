//! Item feedback and seller ratings.

use serde::{Deserialize, Serialize};

/// A buyer's vote on an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Vote {
    /// Thumbs up.
    Up,
    /// Thumbs down.
    Down,
}

// Not derived, which would add the variants' doc comments to the help.
#[cfg(feature = "cli")]
impl clap::ValueEnum for Vote {
    fn value_variants<'a>() -> &'a [Self] {
        &[Vote::Up, Vote::Down]
    }

    fn to_possible_value(&self) -> Option<clap::builder::PossibleValue> {
        Some(match self {
            Vote::Up => "up".into(),
            Vote::Down => "down".into(),
        })
    }
}

/// An item's vote counts. Only each buyer's latest vote counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feedback {
    /// The number of up votes.
    pub thumbs_up: u64,
    /// The number of down votes.
    pub thumbs_down: u64,
}

/// A seller's feedback and sales totals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rating {
    /// The seller.
    pub seller_id: u64,
    /// The seller's display name. Empty if the frontend is too old to send it.
    #[serde(default)]
    pub display_name: String,
    /// Up votes on all of the seller's items.
    pub thumbs_up: u64,
    /// Down votes on all of the seller's items.
    pub thumbs_down: u64,
    /// Units that the seller has sold.
    pub items_sold: u64,
}
