//! Votes and seller ratings.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Vote {
    Up,
    Down,
}

/// A seller's totals. Removing an item does not reduce them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rating {
    pub thumbs_up: u64,
    pub thumbs_down: u64,
    /// Units sold.
    pub items_sold: u64,
}

impl Vote {
    pub fn count<'a>(self, up: &'a mut u64, down: &'a mut u64) -> &'a mut u64 {
        match self {
            Vote::Up => up,
            Vote::Down => down,
        }
    }
}
