//! The index of a state that was just loaded, built in one go, which is several times quicker than item by item.
//!
//! What is needed only meanwhile is kept small: memory that a process touches for the first time takes the system a third of a start.

use std::hash::BuildHasher;
use std::sync::Arc;

use agora_machine::{DenseMap, prefetch};
use agora_proto::limits::KEYWORDS;
use foldhash::fast::RandomState;
use hashbrown::HashTable;

use super::SearchIndex;
use super::posting::{Posting, Tag};
use super::text::TextIndex;
use super::vocabulary::{Keyword, Vocabulary};
use crate::item::{Item, ItemKey};

/// The words of so many items are fetched from memory together before they are looked up, and so many members ahead of a list's.
const GATHERED: usize = 64;

/// The index over those of these items that are shown.
///
/// # Errors
/// An item that has another one's place in the order of creation.
pub fn build(items: &DenseMap<ItemKey, Item>) -> Result<SearchIndex, ItemKey> {
    std::thread::scope(|scope| {
        let text = scope.spawn(|| TextIndex::build(items));
        let (index, keywords) = (by_age(items)?, by_keyword(items));
        let text = text.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok(SearchIndex { keywords, text, ..index })
    })
}

/// An index without keywords.
fn by_age(items: &DenseMap<ItemKey, Item>) -> Result<SearchIndex, ItemKey> {
    let mut by_age = Vec::with_capacity(items.len());
    by_age.extend(items.iter().map(|(key, item)| (item.created, key.number, key.category, item.is_shown())));
    let mut index = SearchIndex::default();
    for category in by_age.chunk_by(|one, other| one.2 == other.2) {
        let shown = category.iter().filter(|(.., is_shown)| *is_shown);
        let list =
            Posting::of(shown.map(|(created, _, category, _)| (*created, Tag::of(*category))).collect());
        if !list.is_empty() {
            index.categories.insert(category[0].2, Arc::new(list));
        }
    }
    by_age.sort_unstable_by_key(|(created, ..)| *created);
    if let Some(&[_, (_, number, category, _)]) = by_age.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(ItemKey { category, number });
    }
    by_age.retain(|(.., is_shown)| *is_shown);
    index.all =
        Posting::of_ascending(by_age.iter().map(|(created, _, category, _)| (*created, Tag::of(*category))));
    let keys =
        by_age.into_iter().map(|(created, number, category, _)| (created, ItemKey { category, number }));
    index.items.extend(keys);
    Ok(index)
}

/// Which items have which words is noted first, then sorted by counting, and then each list is made by itself: to go back and forth between
/// all lists would take several times as long, waiting for memory.
fn by_keyword(items: &DenseMap<ItemKey, Item>) -> Vocabulary {
    // Words and items are counted out here. Of either there are far fewer than 2^32.
    let mut words = Words::default();
    let mut members = Vec::with_capacity(items.len());
    let mut pairs: Vec<(u32, u32)> = Vec::with_capacity(items.len() * KEYWORDS);
    let mut shown = items.iter().filter(|(_, item)| item.is_shown()).peekable();
    let mut gathered = Vec::new();
    while shown.peek().is_some() {
        for (key, item) in shown.by_ref().take(GATHERED) {
            let member = members.len() as u32;
            gathered
                .extend(item.keywords.folded().map(|keyword| (words.prefetch(&keyword), keyword, member)));
            members.push((item.created, Tag::of(key.category)));
        }
        pairs
            .extend(gathered.drain(..).map(|(hash, keyword, member)| (words.number(hash, &keyword), member)));
    }
    let (starts, by_word) = sorted_by_first(words.numbers.len(), &pairs);
    drop(pairs);
    let mut vocabulary = Vocabulary::default();
    let mut words: Vec<_> = words.numbers.into_iter().collect();
    words.sort_unstable_by_key(|(_, word)| *word);
    let mut ahead = by_word.iter().skip(GATHERED);
    for ((keyword, _), range) in words.into_iter().zip(starts.windows(2)) {
        let its = by_word[range[0]..range[1]].iter().map(|item| {
            ahead.next().inspect(|later| prefetch(&members[**later as usize]));
            members[*item as usize]
        });
        vocabulary.insert(keyword, Posting::of(its.collect()));
    }
    vocabulary
}

/// Words, counted out as they come.
#[derive(Default)]
struct Words {
    numbers: HashTable<(Keyword, u32)>,
    hasher: RandomState,
}

impl Words {
    /// The hash of a word, whose number is on its way from memory then.
    fn prefetch(&self, word: &str) -> u64 {
        let hash = self.hasher.hash_one(word);
        self.numbers.find(hash, |_| true).inspect(|candidate| prefetch(*candidate));
        hash
    }

    fn number(&mut self, hash: u64, word: &str) -> u32 {
        if let Some((_, number)) = self.numbers.find(hash, |(known, _)| known == word) {
            return *number;
        }
        let new = self.numbers.len() as u32;
        self.numbers.insert_unique(hash, (word.into(), new), |(word, _)| self.hasher.hash_one(word.as_str()));
        new
    }
}

/// The second ones of pairs whose first ones are below `firsts`, in the order of those; and before that where each one's begin, and the end.
fn sorted_by_first(firsts: usize, pairs: &[(u32, u32)]) -> (Vec<usize>, Vec<u32>) {
    let mut starts = vec![0; firsts + 1];
    pairs.iter().for_each(|(first, _)| starts[*first as usize] += 1);
    let mut end = 0;
    for start in &mut starts {
        end += *start;
        *start = end;
    }
    let mut seconds = vec![0; pairs.len()];
    for (first, second) in pairs.iter().rev() {
        starts[*first as usize] -= 1;
        seconds[starts[*first as usize]] = *second;
    }
    (starts, seconds)
}
