//! The row of a named category.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CategoryName {
    pub name: String,
    /// The only seller who may rename it.
    pub named_by: u64,
}
