//! A query in conjunctive normal form, evaluated one segment at a time.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::cmp::Reverse;

use super::lists::Lists;
use super::marks::Mark;
use super::terms::{AND, Field, are_digits_adjacent, each_bigram, each_elided, each_joined};
use super::words::{Word, each_word, forms};
use crate::search::offsets::Offsets;
use crate::search::posting::{Posting, union};

/// Lists that the prefixes of one query share. One that exceeds its share is common, and is checked against the rows.
const EXPANSIONS_MAX: usize = 65_536;
/// A list counts as one more for this many items, up to the length at which it is mostly bitmaps.
const ITEMS_PER_LIST: usize = 4;
const ITEMS_COUNTED_MAX: usize = 1_024;
/// Consecutive words of a query that may be one word of an item.
const CONCATENATED_MAX: usize = 4;

/// How well an item matches. Each rank's condition implies those of the lower ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// It has every word, at least as a prefix.
    Prefix,
    /// It has every word whole.
    Whole,
    /// All are in its name or title.
    InName,
    /// Its title, or else its name, has as many words.
    Exact,
}

/// A word of a query.
pub struct Term<'a> {
    word: Word,
    /// An item has the word whole if it has any of these.
    forms: Vec<Word>,
    in_name: Vec<&'a Posting>,
    in_keywords: Vec<&'a Posting>,
    /// The short lists of the words that it begins, as one. Each segment would otherwise visit them all.
    merged: OnceCell<Posting>,
}

impl<'a> Term<'a> {
    fn new(word: Word, mut forms: Vec<Word>, lists: &'a Lists) -> Self {
        forms.sort_unstable();
        forms.dedup();
        let (in_name, in_keywords) = (lists.of(Field::Name, &forms), lists.of(Field::Keywords, &forms));
        Term { word, forms, in_name, in_keywords, merged: OnceCell::new() }
    }

    /// The lists of the words that it begins, unless they exceed `share`, and how much of that it has used.
    fn expand(&'a self, lists: &'a Lists, share: usize) -> (Option<Vec<&'a Posting>>, usize) {
        let (mut long, mut short, mut used) = (Vec::new(), Vec::new(), 0);
        for list in lists.completing(&self.word) {
            used += 1 + (list.len() as usize).min(ITEMS_COUNTED_MAX) / ITEMS_PER_LIST;
            match list {
                _ if used > share => return (None, share),
                Posting::Short(numbers) => short.extend_from_slice(numbers),
                Posting::Long(_) => long.push(list),
            }
        }
        long.push(self.merged.get_or_init(|| Posting::from_unsorted(short)));
        (Some(long), used)
    }

    pub fn matches(&self, word: &str) -> bool {
        word.starts_with(self.word.as_str()) || self.forms.iter().any(|form| form == word)
    }
}

/// The analyzed text of a query.
pub struct Terms<'a> {
    pub words: Vec<Term<'a>>,
    /// An item that lacks one has the characters, but not the word that they spell. It gets the lowest rank.
    bigrams: Vec<Term<'a>>,
}

impl<'a> Terms<'a> {
    pub fn of(text: &str, lists: &'a Lists) -> Self {
        let mut words =
            Vec::from_iter(words_of(text).into_iter().map(|(word, forms)| Term::new(word, forms, lists)));
        // Long prefixes expand to few words, and leave the rest of their share to the short ones.
        words.sort_by_key(|term| Reverse(term.word.len()));
        let mut bigrams = Vec::new();
        each_bigram(text, |bigram| bigrams.push(Term::new(bigram.into(), vec![bigram.into()], lists)));
        Terms { words, bigrams }
    }
}

/// The words of a query, each with its forms.
fn words_of(text: &str) -> Vec<(Word, Vec<Word>)> {
    let mut words = Vec::from_iter(text.split_whitespace().flat_map(spellings));
    add_concatenations(&mut words);
    words
}

/// The words of a text without spaces, each with its forms. `123-456` is also `123456`, and `l'huile` is `huile`.
fn spellings(compound: &str) -> Vec<(Word, Vec<Word>)> {
    let (mut words, mut joined, mut elided) = (Vec::new(), Vec::<Word>::new(), Vec::<Word>::new());
    each_joined(compound, |word| joined.push(word.into()));
    each_elided(compound, |word| elided.push(word.into()));
    each_word(compound, |word| {
        let containing = joined.iter().filter(|joined| joined.contains(word));
        // The word after the apostrophe, unless it is a short ending as in `they're`.
        let stem = elided.iter().filter(|part| word.ends_with(part.as_str())).max_by_key(|part| part.len());
        let stem = stem.filter(|stem| 2 * stem.len() >= word.len());
        let others = containing.chain(stem).map(Word::as_str);
        words.push((word.into(), others.chain([word]).flat_map(forms).collect()));
    });
    words
}

/// An item with `lm300c` has each word of `LM 300C`.
fn add_concatenations(words: &mut [(Word, Vec<Word>)]) {
    for start in 0..words.len() {
        let mut joined = words[start].0.clone();
        for end in start + 1..words.len().min(start + CONCATENATED_MAX) {
            if are_digits_adjacent(&joined, &words[end].0) {
                break;
            }
            joined.push_str(&words[end].0);
            words[start..=end].iter_mut().for_each(|(_, forms)| forms.push(joined.clone()));
        }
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
    pub fn new(lists: &'a Lists, terms: &'a Terms<'a>, rank: Rank) -> Self {
        let (mut plan, mut expansions_left) = (Plan::default(), EXPANSIONS_MAX);
        let bigrams = terms.bigrams.iter().filter(|_| rank > Rank::Prefix);
        for (at, term) in terms.words.iter().chain(bigrams).enumerate() {
            let mut any = term.in_name.clone();
            if rank <= Rank::Whole {
                any.extend(&term.in_keywords);
            }
            if rank == Rank::Prefix {
                let (completions, used) = term.expand(lists, expansions_left / (terms.words.len() - at));
                expansions_left -= used;
                let Some(completions) = completions else {
                    plan.unindexed.push(term);
                    continue;
                };
                any.extend(completions);
            }
            plan.require(any);
        }
        if rank == Rank::Exact {
            plan.require(
                lists.marked(Mark::Length(terms.words.iter().filter(|term| term.word != AND).count())),
            );
        }
        plan
    }

    pub fn require(&mut self, any: impl IntoIterator<Item = &'a Posting>) {
        self.clauses.push(any.into_iter().collect());
    }

    /// Short lists go first, since they often rule a segment out.
    pub(crate) fn optimize(&mut self) {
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
