//! Pagination and search queries.

use agora_proto::Cents;

use super::Condition;

/// Selects a page of a list. The default is the first page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The maximum number of entries, or `None` for the server's default.
    pub limit: Option<u32>,
    /// The previous page's `next_cursor`, or `None` for the first page.
    pub cursor: Option<String>,
}

impl Page {
    pub(crate) fn query(&self) -> Vec<(&'static str, String)> {
        let limit = self.limit.map(|limit| ("limit", limit.to_string()));
        let cursor = self.cursor.clone().map(|cursor| ("cursor", cursor));
        limit.into_iter().chain(cursor).collect()
    }
}

/// A search by category and keywords.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Search {
    /// Only in this category.
    pub category: Option<u32>,
    /// Matches items with any of these keywords. If empty, matches every item of the category.
    pub keywords: Vec<String>,
    /// The page to return.
    pub page: Page,
}

impl Search {
    /// Matches every item in a category.
    #[must_use]
    pub fn category(category: u32) -> Self {
        Search { category: Some(category), ..Search::default() }
    }

    /// Matches items with any of the keywords, in all categories.
    pub fn keywords<K: Into<String>>(keywords: impl IntoIterator<Item = K>) -> Self {
        Search { keywords: keywords.into_iter().map(Into::into).collect(), ..Search::default() }
    }

    pub(crate) fn query(&self) -> Vec<(&'static str, String)> {
        let category = self.category.map(|category| ("category", category.to_string()));
        let keywords = self.keywords.iter().map(|keyword| ("keyword", keyword.clone()));
        category.into_iter().chain(keywords).chain(self.page.query()).collect()
    }
}

/// A search in names and keywords, best match first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextSearch {
    /// Words or word prefixes, all of which an item must have. If empty, matches every item.
    pub text: String,
    /// The lowest price.
    pub min_price: Option<Cents>,
    /// The highest price.
    pub max_price: Option<Cents>,
    /// Only in this condition.
    pub condition: Option<Condition>,
    /// The page, and a category and keywords to filter by.
    pub within: Search,
}

impl TextSearch {
    /// Searches for `text`, without filters.
    pub fn new(text: impl Into<String>) -> Self {
        TextSearch { text: text.into(), ..TextSearch::default() }
    }

    pub(crate) fn query(&self) -> Vec<(&'static str, String)> {
        let own = [
            (!self.text.is_empty()).then(|| ("q", self.text.clone())),
            self.min_price.map(|price| ("min_price", price.to_string())),
            self.max_price.map(|price| ("max_price", price.to_string())),
            self.condition.map(|condition| ("condition", condition.as_str().to_owned())),
        ];
        own.into_iter().flatten().chain(self.within.query()).collect()
    }
}

/// The order of search results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sort {
    /// Best match first.
    #[default]
    Relevance,
    /// Cheapest first.
    PriceAscending,
    /// Most expensive first.
    PriceDescending,
}

impl Sort {
    pub(crate) fn query(self) -> Option<(&'static str, String)> {
        match self {
            Sort::Relevance => None,
            Sort::PriceAscending => Some(("sort", "price".into())),
            Sort::PriceDescending => Some(("sort", "-price".into())),
        }
    }
}
