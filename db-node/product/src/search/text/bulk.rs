//! Builds the text index at startup, by blocked sort-based indexing: blocks of items are inverted in parallel, and
//! their sorted runs merged. A block's words fit into the CPU's cache, which the whole vocabulary does not.

use std::collections::{BTreeMap, HashMap};

use agora_machine::{DenseMap, prefetch};
use foldhash::fast::RandomState;

use super::words::{Word, each_term};
use crate::rows::item::{Item, ItemKey};
use crate::search::posting::Posting;

const BLOCK_ITEMS: usize = 8_192;
/// Rows lie in the order of their categories, so a block fetches this many ahead.
const PREFETCHED: usize = 8;

/// An item with its creation number.
type Row<'a> = (u64, &'a Item);

/// The occurrences of one word in one block.
struct Entry {
    /// The word's first bytes, which decide most comparisons.
    head: u64,
    word: Word,
    /// A range of [`Runs::rows`].
    rows: std::ops::Range<u32>,
}

/// The inverted blocks of one field.
#[derive(Default)]
struct Runs {
    entries: Vec<Entry>,
    /// Positions among all rows.
    rows: Vec<u32>,
}

/// The lists by word for each field, and by the length of the name.
pub fn invert(items: &DenseMap<ItemKey, Item>) -> ([BTreeMap<Word, Posting>; 2], BTreeMap<usize, Posting>) {
    let searchable = items.iter().filter(|(_, item)| item.is_searchable());
    let mut rows: Vec<_> = searchable.map(|(_, item)| (item.created, item)).collect();
    rows.sort_unstable_by_key(|(created, _)| *created);
    let half = rows.len() / 2;
    let ((mut older, mut lengths), (newer, more)) =
        join(|| invert_blocks(&rows[..half], 0), || invert_blocks(&rows[half..], half as u32));
    lengths.extend(more);
    older.iter_mut().zip(newer).for_each(|(older, newer)| older.append(newer));
    let created: Vec<_> = rows.into_iter().map(|(created, _)| created).collect();
    let mut by_length = BTreeMap::<_, Posting>::new();
    for (length, created) in lengths.into_iter().zip(&created) {
        by_length.entry(length).or_default().insert(*created);
    }
    let [names, keywords] = older;
    (join(|| names.merge(&created), || keywords.merge(&created)).into(), by_length)
}

fn join<A, B: Send>(one: impl FnOnce() -> A, other: impl FnOnce() -> B + Send) -> (A, B) {
    std::thread::scope(|scope| {
        let other = scope.spawn(other);
        (one(), other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// The runs of rows whose positions start at `first`, and the length of each name.
fn invert_blocks(rows: &[Row<'_>], first: u32) -> ([Runs; 2], Vec<usize>) {
    let (mut runs, mut blocks, mut lengths): ([Runs; 2], [Block; 2], Vec<_>) = Default::default();
    let mut ahead = rows.iter().skip(PREFETCHED);
    let mut positions = first..;
    for rows in rows.chunks(BLOCK_ITEMS) {
        for ((_, item), row) in rows.iter().zip(&mut positions) {
            ahead.next().inspect(|(_, later)| prefetch(*later));
            lengths.push(each_term(item, |field, word| blocks[field as usize].add(word, row)));
        }
        blocks.iter_mut().zip(&mut runs).for_each(|(block, runs)| block.drain_into(runs));
    }
    (runs, lengths)
}

#[derive(Default)]
struct Block {
    ids: HashMap<Word, u32, RandomState>,
    /// Word ids and rows.
    occurrences: Vec<(u32, u32)>,
}

impl Block {
    fn add(&mut self, word: &str, row: u32) {
        let id = self.ids.get(word).copied().unwrap_or_else(|| {
            let id = self.ids.len() as u32;
            self.ids.insert(word.into(), id);
            id
        });
        self.occurrences.push((id, row));
    }

    /// Groups the rows by a counting sort.
    fn drain_into(&mut self, runs: &mut Runs) {
        let mut next = vec![0; self.ids.len()];
        self.occurrences.iter().for_each(|(id, _)| next[*id as usize] += 1);
        let (first, mut end) = (runs.entries.len(), runs.rows.len() as u32);
        for (word, id) in self.ids.drain() {
            let start = end;
            end += std::mem::replace(&mut next[id as usize], start);
            let head = u64::from_be_bytes(std::array::from_fn(|at| *word.as_bytes().get(at).unwrap_or(&0)));
            runs.entries.push(Entry { head, word, rows: start..end });
        }
        runs.entries[first..].sort_unstable_by(Entry::order);
        runs.rows.resize(end as usize, 0);
        for (id, row) in self.occurrences.drain(..) {
            runs.rows[next[id as usize] as usize] = row;
            next[id as usize] += 1;
        }
    }
}

impl Entry {
    fn order(&self, other: &Entry) -> std::cmp::Ordering {
        self.head.cmp(&other.head).then_with(|| self.word.cmp(&other.word))
    }
}

impl Runs {
    fn append(&mut self, later: Runs) {
        let offset = self.rows.len() as u32;
        let moved =
            |entry: Entry| Entry { rows: entry.rows.start + offset..entry.rows.end + offset, ..entry };
        self.entries.extend(later.entries.into_iter().map(moved));
        self.rows.extend(later.rows);
    }

    fn merge(mut self, created: &[u64]) -> BTreeMap<Word, Posting> {
        // Stable, so a word's rows stay in order.
        self.entries.sort_by(Entry::order);
        let mut numbers = Vec::new();
        let list = |entries: &[Entry]| {
            numbers.clear();
            for Entry { rows, .. } in entries {
                let rows = &self.rows[rows.start as usize..rows.end as usize];
                numbers.extend(rows.iter().map(|row| created[*row as usize]));
            }
            numbers.dedup();
            (entries[0].word.clone(), Posting::from_sorted(&numbers))
        };
        self.entries.chunk_by(|one, other| one.order(other).is_eq()).map(list).collect()
    }
}
