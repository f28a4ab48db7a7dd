//! A query in conjunctive normal form, evaluated one segment at a time.

use std::borrow::Cow;

use super::index::Lists;
use super::words::{Field, Word, each_term, each_word, forms};
use crate::rows::item::Item;
use crate::search::offsets::Offsets;
use crate::search::posting::{Posting, union};

/// Lists that the prefixes of one query expand to. Further prefixes are checked against the rows.
const EXPANSIONS_MAX: usize = 16_384;

/// How well an item matches. Each rank's condition implies those of the lower ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// It has every word, at least as a prefix.
    Prefix,
    /// It has every word whole.
    Whole,
    /// All are in its name.
    InName,
    /// Its name has no others.
    Exact,
}

/// A word of a query.
pub struct Term<'a> {
    word: Word,
    forms: Vec<Word>,
    in_name: Vec<&'a Posting>,
    in_keywords: Vec<&'a Posting>,
}

impl<'a> Term<'a> {
    pub fn all_of(text: &str, lists: &'a Lists) -> Vec<Self> {
        let mut terms = Vec::new();
        each_word(text, |word| {
            let forms = forms(word);
            let (in_name, in_keywords) = (lists.of(Field::Name, &forms), lists.of(Field::Keywords, &forms));
            terms.push(Term { word: word.into(), forms, in_name, in_keywords });
        });
        terms
    }

    pub fn matches(&self, item: &Item) -> bool {
        let mut found = false;
        each_term(item, |_, word| {
            found |= word.starts_with(&*self.word) || self.forms.iter().any(|form| form == word)
        });
        found
    }
}

#[derive(Default)]
pub struct Plan<'a> {
    /// A match is in some list of every clause.
    clauses: Vec<Vec<&'a Posting>>,
    /// Terms that have no clause.
    pub unindexed: Vec<&'a Term<'a>>,
}

impl<'a> Plan<'a> {
    /// For the items of at least this rank.
    pub fn new(lists: &'a Lists, terms: &'a [Term<'a>], rank: Rank) -> Self {
        let (mut plan, mut expansions_left) = (Plan::default(), EXPANSIONS_MAX);
        for term in terms {
            let mut any = term.in_name.clone();
            if rank <= Rank::Whole {
                any.extend(&term.in_keywords);
            }
            if rank == Rank::Prefix {
                let whole = any.len();
                any.extend(lists.completing(&term.word).take(expansions_left + 1));
                let Some(left) = expansions_left.checked_sub(any.len() - whole) else {
                    plan.unindexed.push(term);
                    continue;
                };
                expansions_left = left;
            }
            plan.require(any);
        }
        if rank == Rank::Exact {
            plan.require(lists.lengths.get(&terms.len()));
        }
        plan
    }

    pub fn require(&mut self, any: impl IntoIterator<Item = &'a Posting>) {
        self.clauses.push(any.into_iter().collect());
    }

    /// Short lists go first, since they often rule a segment out.
    pub fn optimize(&mut self) {
        self.clauses.sort_by_cached_key(|any| any.iter().map(|list| list.len()).sum::<u64>());
    }

    /// The matches in a segment. A plan without clauses has none.
    pub fn evaluate(&self, segment: u64) -> Cow<'a, Offsets> {
        let mut matches = None;
        for any in &self.clauses {
            let narrowed = union(any, segment, matches.as_deref());
            if narrowed.is_empty() {
                return narrowed;
            }
            matches = Some(narrowed);
        }
        matches.unwrap_or_default()
    }
}
