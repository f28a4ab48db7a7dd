//! The user accounts of a run.

/// The accounts whose final state is checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct People {
    /// Sellers.
    pub sellers: Vec<Person>,
    /// Buyers.
    pub buyers: Vec<Person>,
}

/// A user account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    /// The client's number in the history.
    pub client: u32,
    /// The buyer or seller id.
    pub user_id: u64,
    /// The username.
    pub username: String,
}
