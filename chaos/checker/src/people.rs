//! Whose operations a history has.

/// Who took part: their ids and usernames.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct People {
    /// Sellers.
    pub sellers: Vec<Person>,
    /// Buyers of both kinds.
    pub buyers: Vec<Person>,
}

/// One who took part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    /// Its number in the history.
    pub client: u32,
    /// Its id at the marketplace.
    pub user_id: u64,
    /// Its name there.
    pub username: String,
}
