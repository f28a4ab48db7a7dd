//! The posting lists of keywords, in a table in which many are looked up at the same time.
//!
//! In a hash trie each look-up waits for memory at each level, one after the other. Here a hash leads to a bucket of a [`DenseMap`],
//! which fetches the buckets of several words together. Words that share a bucket are in a sorted array: at most some 1,500, if each of
//! the most items that there may be has five words of its own. Where a word goes depends on a seed that nothing tells of.

use std::hash::BuildHasher;
use std::sync::Arc;

use agora_machine::{DenseMap, prefetch};
use foldhash::fast::RandomState;
use smallstr::SmallString;

use super::posting::Posting;

/// Enough for the words of a language.
const BUCKETS: u64 = 1 << 16;

/// Folded. It lies in its table, unless it is unusually long.
pub type Keyword = SmallString<[u8; 16]>;

type Entry = (Keyword, Arc<Posting>);

#[derive(Clone, Debug)]
enum Bucket {
    One(Entry),
    /// In the order of the words.
    Several(Arc<Vec<Entry>>),
}

/// Posting lists by their keywords. It clones in constant time.
#[derive(Clone, Debug, Default)]
pub struct Vocabulary {
    /// None is empty.
    buckets: DenseMap<u64, Bucket>,
    hasher: RandomState,
}

impl Bucket {
    fn entries(&self) -> &[Entry] {
        match self {
            Bucket::One(entry) => std::slice::from_ref(entry),
            Bucket::Several(entries) => entries,
        }
    }

    /// Where a word is among the entries, or would be.
    fn find(&self, word: &str) -> Result<usize, usize> {
        self.entries().binary_search_by(|(its, _)| its.as_str().cmp(word))
    }

    fn get(&self, word: &str) -> Option<&Posting> {
        Some(&self.entries()[self.find(word).ok()?].1)
    }

    fn get_mut(&mut self, word: &str) -> Option<&mut Posting> {
        let at = self.find(word).ok()?;
        let (_, list) = match self {
            Bucket::One(entry) => entry,
            Bucket::Several(entries) => &mut Arc::make_mut(entries)[at],
        };
        Some(Arc::make_mut(list))
    }

    fn insert(&mut self, entry: Entry) {
        let (Ok(at) | Err(at)) = self.find(&entry.0);
        if let Bucket::One(first) = self {
            *self = Bucket::Several(Arc::new(vec![first.clone()]));
        }
        if let Bucket::Several(entries) = self {
            Arc::make_mut(entries).insert(at, entry);
        }
    }
}

impl Vocabulary {
    /// The lists of those of these words that have one. They are on their way from memory then.
    pub fn get_many(&self, words: &[impl AsRef<str>]) -> Vec<Option<&Posting>> {
        let places: Vec<_> = words.iter().map(|word| self.place(word.as_ref())).collect();
        let buckets = self.buckets.get_many(&places).into_iter().zip(words);
        let lists = buckets.map(|(bucket, word)| bucket?.get(word.as_ref()));
        lists.map(|list| list.inspect(|list| prefetch(*list))).collect()
    }

    /// The list of a word, to be changed.
    pub fn get_mut(&mut self, word: &str) -> Option<&mut Posting> {
        self.buckets.get_mut(&self.place(word))?.get_mut(word)
    }

    /// Adds a word that has no list yet.
    pub fn insert(&mut self, word: Keyword, list: Posting) {
        let (place, entry) = (self.place(&word), (word, Arc::new(list)));
        match self.buckets.get_mut(&place) {
            None => self.buckets.insert(place, Bucket::One(entry)),
            Some(bucket) => bucket.insert(entry),
        }
    }

    /// Drops a word with its list.
    pub fn remove(&mut self, word: &str) {
        let place = self.place(word);
        let Some(bucket) = self.buckets.get_mut(&place) else { return };
        match (bucket.find(word), bucket) {
            (Err(_), _) => {}
            (Ok(at), Bucket::Several(entries)) if entries.len() > 1 => {
                drop(Arc::make_mut(entries).remove(at))
            }
            (Ok(_), _) => drop(self.buckets.remove(&place)),
        }
    }

    /// All words with their lists, in the order of the words.
    pub fn sorted(&self) -> Vec<(&str, &Posting)> {
        let entries = self.buckets.iter().flat_map(|(_, bucket)| bucket.entries());
        let mut all: Vec<_> = entries.map(|(word, list)| (word.as_str(), &**list)).collect();
        all.sort_unstable_by_key(|(word, _)| *word);
        all
    }

    fn place(&self, word: &str) -> u64 {
        self.hasher.hash_one(word) % BUCKETS
    }
}

#[cfg(test)]
mod tests {
    use super::super::posting::Tag;
    use super::*;

    #[test]
    fn words_keep_their_lists_whoever_shares_their_buckets_and_leave_nothing_behind() {
        let (mut vocabulary, tag) = (Vocabulary::default(), Tag::of(0));
        let words: Vec<_> = (0..BUCKETS / 2).map(|number| format!("w{number:05}")).collect();
        for (number, word) in (0..).zip(&words) {
            assert!(vocabulary.get_mut(word).is_none());
            vocabulary.insert(word.as_str().into(), Posting::default());
            vocabulary.get_mut(word).unwrap().insert(number, tag);
        }
        assert!(vocabulary.buckets.len() < words.len(), "some share");
        let before = vocabulary.clone();
        // Twice: the second time a word may meet another one that is alone.
        words.iter().step_by(2).cycle().take(words.len()).for_each(|word| vocabulary.remove(word));
        for (number, list) in (0..).zip(vocabulary.get_many(&words)) {
            assert_eq!(list.map(|list| list.contains(number)), (number % 2 == 1).then_some(true));
        }
        assert!(before.sorted().into_iter().map(|(word, _)| word).eq(&words));
        words.iter().for_each(|word| vocabulary.remove(word));
        assert!(vocabulary.buckets.is_empty());
    }
}
