//! A query in conjunctive normal form, evaluated as bitmaps one chunk at a time.

use super::index::{Field, Lists, each_term};
use super::list::{List, Reader};
use super::words::{Word, each_word, forms};
use crate::item::Item;
use crate::search::members::{WORDS, Words};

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
    in_name: Vec<&'a List>,
    in_keywords: Vec<&'a List>,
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
    clauses: Vec<Vec<Reader<'a>>>,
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
            plan.require(any.into_iter().map(List::reader));
        }
        if rank == Rank::Exact {
            plan.require(lists.lengths.get(&terms.len()).map(List::reader));
        }
        plan
    }

    pub fn require(&mut self, any: impl IntoIterator<Item = Reader<'a>>) {
        self.clauses.push(any.into_iter().collect());
    }

    /// Short lists go first, since they often rule a chunk out.
    pub fn optimize(&mut self) {
        let cost = |reader: &Reader<'_>| if let Reader::Few(few) = reader { few.len() } else { WORDS };
        self.clauses.sort_by_cached_key(|any| any.iter().map(cost).sum::<usize>());
    }

    /// Fills the bitmap with the matches in a chunk, or returns false if there are none. Chunks must descend.
    pub fn evaluate(&mut self, base: u64, matches: &mut Words) -> bool {
        let Some((first, others)) = self.clauses.split_first_mut() else { return false };
        matches.fill(0);
        union(first, base, matches)
            && others.iter_mut().all(|any| {
                let (mut bitmap, mut left) = ([0; WORDS], 0);
                union(any, base, &mut bitmap);
                for (word, other) in matches.iter_mut().zip(&bitmap) {
                    *word &= other;
                    left |= *word;
                }
                left != 0
            })
    }
}

fn union(readers: &mut [Reader<'_>], base: u64, bitmap: &mut Words) -> bool {
    readers.iter_mut().fold(false, |any, reader| any | reader.add_to(base, bitmap))
}
