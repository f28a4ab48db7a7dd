//! The search index: which items are on sale, by category and by keyword, in the order of their creation.
//!
//! Each category, each keyword (folded) and all items together have a posting list. A search within a category
//! picks from the lists of rare keywords by their tags (`tagged`), and meets those of others with the category's, chunk by chunk
//! (`ranked`); so there is no list for each pair of a category and a keyword, which would double the index.
//!
//! An item is in the index exactly while a search shows it: offered, with a quantity above 0. Its place in the order is
//! its creation number, which nothing changes; that is why a cursor stays where it is while items come and go.
//!
//! All that is large in here is shared between clones until it changes, so that the clone that a snapshot is made of costs
//! next to nothing at once, and little later.

mod build;
mod members;
mod posting;
mod ranked;
mod scan;
mod sieve;
mod tagged;
#[cfg(test)]
mod tests;
mod text;
mod vocabulary;

use std::sync::Arc;

use agora_machine::{DenseMap, Record};
use agora_proto::limits::KEYWORDS;
use smallvec::SmallVec;

use crate::item::{Item, ItemKey};
use crate::keywords::Keywords;
pub use build::build;
use posting::{Posting, Tag};
pub use ranked::Match;
use scan::Scratch;
use text::TextIndex;
pub use text::TextQuery;
use vocabulary::Vocabulary;

/// Something for each keyword of a search.
type PerKeyword<T> = SmallVec<[T; KEYWORDS]>;

/// The index over all items that are on sale.
#[derive(Clone, Debug, Default)]
pub struct SearchIndex {
    all: Posting,
    categories: imbl::HashMap<u32, Arc<Posting>>,
    keywords: Vocabulary,
    text: TextIndex,
    /// Which item a creation number is.
    items: DenseMap<u64, ItemKey>,
}

/// A search, validated.
pub struct Wanted {
    pub category: Option<u32>,
    pub keywords: Keywords,
    pub after: Option<Match>,
    pub limit: usize,
}

/// What a search found.
pub struct Found {
    /// So many items.
    pub len: usize,
    /// The place of the last one, if there are more behind it.
    pub next: Option<Match>,
}

/// The posting lists that a search walks.
enum Walk<'a> {
    /// None has anything for it.
    Nothing,
    /// One, all of whose members match so many keywords.
    One(&'a Posting, u32),
    /// Those of several keywords.
    Everywhere(PerKeyword<&'a Posting>),
    /// Those of the keywords, within this category.
    Within(u32, PerKeyword<&'a Posting>),
}

impl SearchIndex {
    /// Takes an item in that is shown from now on.
    pub fn show(&mut self, key: ItemKey, item: &Item) {
        let tag = Tag::of(key.category);
        self.all.insert(item.created, tag);
        Arc::make_mut(self.categories.entry(key.category).or_default()).insert(item.created, tag);
        for keyword in item.keywords.folded() {
            match self.keywords.get_mut(&keyword) {
                Some(list) => list.insert(item.created, tag),
                None => self.keywords.insert(keyword[..].into(), Posting::of(vec![(item.created, tag)])),
            }
        }
        self.text.insert(item);
        self.items.insert(item.created, key);
    }

    /// Drops an item that is no longer shown.
    pub fn hide(&mut self, key: ItemKey, item: &Item) {
        let tag_of = |created| Tag::of(self.items.get(&created).map_or(0, |key| key.category));
        self.all.remove(item.created, tag_of);
        if let Some(posting) = self.categories.get_mut(&key.category).map(Arc::make_mut) {
            posting.remove(item.created, tag_of);
            if posting.is_empty() {
                self.categories.remove(&key.category);
            }
        }
        for keyword in item.keywords.folded() {
            if let Some(posting) = self.keywords.get_mut(&keyword) {
                posting.remove(item.created, tag_of);
                if posting.is_empty() {
                    self.keywords.remove(&keyword);
                }
            }
        }
        self.text.remove(item);
        self.items.remove(&item.created);
    }

    /// The members of all lists, and which items they are, in a fixed order. How a list keeps them depends on its history.
    /// Tags that would mislead a search are among them, too; a sound index has none.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let mut categories: Vec<_> = self.categories.iter().collect();
        categories.sort_unstable_by_key(|(category, _)| *category);
        let categories = categories.into_iter().map(|(category, list)| list.record(&category.to_be_bytes()));
        let tag_of = |created| self.items.get(&created).map(|key| Tag::of(key.category));
        let keywords = self.keywords.sorted().into_iter().flat_map(move |(keyword, list)| {
            let mistagged = list.mistagged(tag_of).map(|created| Record {
                key: keyword.as_bytes().to_vec().into(),
                value: created.to_be_bytes().to_vec().into(),
            });
            std::iter::once(list.record(keyword.as_bytes())).chain(mistagged)
        });
        let items = self.items.iter().map(|(created, item)| Record {
            key: created.to_be_bytes().to_vec().into(),
            value: [u64::from(item.category), item.number].map(u64::to_be_bytes).concat().into(),
        });
        std::iter::once(self.all.record(b"")).chain(categories).chain(keywords).chain(items)
    }

    /// A page for each of these searches, and the creation numbers of all pages, one behind the other.
    pub fn find(&self, searches: &[Wanted]) -> (Vec<Found>, Vec<u64>) {
        let walks = self.walks(searches);
        let mut created = Vec::with_capacity(searches.iter().map(|wanted| wanted.limit).sum());
        let (mut pages, mut scratch) = (Vec::with_capacity(searches.len()), None);
        walks.iter().take(1).for_each(Walk::prefetch);
        for (at, (walk, wanted)) in walks.iter().zip(searches).enumerate() {
            // The next one's lists come from memory while this one's are walked.
            walks.iter().skip(at + 1).take(1).for_each(Walk::prefetch);
            // One more than the page has: whether there are more.
            let mut matches = self.matches(walk, wanted.after, wanted.limit + 1, &mut scratch);
            let more = matches.len() > wanted.limit;
            matches.truncate(wanted.limit);
            created.extend(matches.iter().map(|found| found.created));
            pages.push(Found { len: matches.len(), next: matches.last().copied().filter(|_| more) });
        }
        (pages, created)
    }

    /// Which items these creation numbers are.
    pub fn keys(&self, created: &[u64]) -> Vec<ItemKey> {
        // Each member of a list is there; were one not, no item would have its key.
        self.items.get_many(created).into_iter().map(|key| key.copied().unwrap_or(ItemKey::MAX)).collect()
    }

    fn walks(&self, searches: &[Wanted]) -> Vec<Walk<'_>> {
        let mut words = Vec::with_capacity(searches.len() * KEYWORDS);
        let mut ends = Vec::with_capacity(searches.len());
        for wanted in searches {
            words.extend(wanted.keywords.folded());
            ends.push(words.len());
        }
        let (lists, mut start) = (self.keywords.get_many(&words), 0);
        let walk = |(wanted, end): (&Wanted, usize)| {
            self.walk(wanted.category, &lists[std::mem::replace(&mut start, end)..end])
        };
        searches.iter().zip(ends).map(walk).collect()
    }

    /// `keywords` has the list of each, if there is one.
    fn walk<'a>(&'a self, category: Option<u32>, keywords: &[Option<&'a Posting>]) -> Walk<'a> {
        if keywords.is_empty() {
            let list = category.map_or(Some(&self.all), |category| self.of_category(category));
            return list.map_or(Walk::Nothing, |list| Walk::One(list, 0));
        }
        // A keyword that no item has matches nothing, and counts for nothing.
        let lists: PerKeyword<_> = keywords.iter().flatten().copied().collect();
        match (category, lists.as_slice()) {
            (_, []) => Walk::Nothing,
            (None, [one]) => Walk::One(one, 1),
            (None, _) => Walk::Everywhere(lists),
            (Some(category), _) => Walk::Within(category, lists),
        }
    }

    fn of_category(&self, category: u32) -> Option<&Posting> {
        self.categories.get(&category).map(Arc::as_ref)
    }

    fn matches(
        &self,
        walk: &Walk<'_>,
        after: Option<Match>,
        most: usize,
        scratch: &mut Option<Box<Scratch>>,
    ) -> Vec<Match> {
        let mut ranked =
            |category, lists| ranked::best(category, lists, after, most, scratch.get_or_insert_default());
        match walk {
            Walk::Nothing => Vec::new(),
            Walk::One(list, matched) => newest(list, *matched, after, most),
            Walk::Everywhere(lists) => ranked(None, lists),
            Walk::Within(category, lists) => {
                let has = |created| self.of_category(*category).is_some_and(|list| list.contains(created));
                tagged::best(Tag::of(*category), has, lists, after, most).unwrap_or_else(|| {
                    let Some(category) = self.of_category(*category) else { return Vec::new() };
                    lists.iter().chain([&category]).for_each(|list| list.prefetch());
                    ranked(Some(category), lists)
                })
            }
        }
    }
}

impl Walk<'_> {
    fn prefetch(&self) {
        match self {
            // Of a single list only the end is read.
            Walk::Nothing | Walk::One(..) => {}
            Walk::Everywhere(lists) => lists.iter().for_each(|list| list.prefetch()),
            Walk::Within(_, lists) => lists.iter().for_each(|list| list.prefetch_tags()),
        }
    }
}

/// The newest of one list, all of whose members match so many keywords.
fn newest(list: &Posting, matched: u32, after: Option<Match>, most: usize) -> Vec<Match> {
    let before = match after {
        // Behind the whole list.
        Some(after) if after.matched < matched => return Vec::new(),
        Some(after) if after.matched == matched => Some(after.created),
        _ => None,
    };
    let mut matches = Vec::with_capacity(most);
    list.descend(before, |created| {
        matches.push(Match { matched, created });
        matches.len() < most
    });
    matches
}
