//! Builds the text index at startup, by blocked sort-based indexing: blocks of items are inverted in parallel, and
//! their sorted runs merged. A block's words fit into the CPU's cache, which the whole vocabulary does not.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

use agora_machine::{DenseMap, SortedMap, prefetch};
use foldhash::fast::RandomState;

use super::marks::each_entry;
use super::words::Word;
use crate::details::DetailsTable;
use crate::rows::details::Details;
use crate::rows::item::{Item, ItemKey};
use crate::search::posting::Posting;

const BLOCK_ITEMS: usize = 8_192;
/// Rows lie in the order of their categories, so a block fetches this many ahead.
const PREFETCHED: usize = 8;

/// An item with its creation number.
type Row<'a> = (u64, &'a Item, Option<&'a Details>);

/// One field of a block, inverted.
struct Run {
    /// In order, each with the end of its part of `rows`.
    words: Vec<(Word, u32)>,
    /// Positions within the block.
    rows: Vec<u16>,
}

/// The lists by word for each field.
pub fn invert(items: &DenseMap<ItemKey, Item>, details: &DetailsTable) -> [SortedMap<Word, Posting>; 3] {
    let offered = items.iter().filter(|(_, item)| item.is_offered());
    let mut rows: Vec<_> = offered.map(|(key, item)| (item.created, item, details.get(key))).collect();
    rows.sort_unstable_by_key(|(created, ..)| *created);
    let blocks: Vec<_> = rows.chunks(BLOCK_ITEMS).collect();
    let (older, newer) = blocks.split_at(blocks.len() / 2);
    let (mut runs, later_runs) = join(|| invert_blocks(older), || invert_blocks(newer));
    runs.iter_mut().zip(later_runs).for_each(|(runs, later)| runs.extend(later));
    let created: Vec<_> = rows.into_iter().map(|(created, ..)| created).collect();
    let [names, keywords, marks] = runs;
    let (names, [keywords, marks]) =
        join(|| merge(names, &created), || [keywords, marks].map(|runs| merge(runs, &created)));
    [names, keywords, marks]
}

fn join<A, B: Send>(one: impl FnOnce() -> A, other: impl FnOnce() -> B + Send) -> (A, B) {
    std::thread::scope(|scope| {
        let other = scope.spawn(other);
        (one(), other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// The runs of each field.
fn invert_blocks(blocks: &[&[Row<'_>]]) -> [Vec<Run>; 3] {
    let (mut runs, mut fields): ([Vec<Run>; 3], [Inverter; 3]) = Default::default();
    for rows in blocks {
        let mut ahead = rows.iter().skip(PREFETCHED);
        for ((_, item, details), row) in rows.iter().zip(0..) {
            ahead.next().inspect(|(_, later, _)| prefetch(*later));
            each_entry(item, *details, |field, word| fields[field as usize].add(word, row));
        }
        runs.iter_mut().zip(&mut fields).for_each(|(runs, field)| runs.push(field.take_run()));
    }
    runs
}

#[derive(Default)]
struct Inverter {
    ids: HashMap<Word, u32, RandomState>,
    /// Word ids and rows.
    occurrences: Vec<(u32, u16)>,
}

impl Inverter {
    fn add(&mut self, word: &str, row: u16) {
        let id = self.ids.get(word).copied().unwrap_or_else(|| {
            let id = self.ids.len() as u32;
            self.ids.insert(word.into(), id);
            id
        });
        self.occurrences.push((id, row));
    }

    /// Groups the rows by a counting sort.
    fn take_run(&mut self) -> Run {
        let mut sorted: Vec<_> = self.ids.drain().map(|(word, id)| (head(&word), word, id)).collect();
        sorted.sort_unstable();
        let (mut next, mut end) = (vec![0; sorted.len()], 0);
        self.occurrences.iter().for_each(|(id, _)| next[*id as usize] += 1);
        let mut words = Vec::with_capacity(sorted.len());
        for (_, word, id) in sorted {
            end += std::mem::replace(&mut next[id as usize], end);
            words.push((word, end));
        }
        let mut rows = vec![0; end as usize];
        for (id, row) in self.occurrences.drain(..) {
            rows[next[id as usize] as usize] = row;
            next[id as usize] += 1;
        }
        Run { words, rows }
    }
}

/// A word's first bytes, which decide most comparisons.
fn head(word: &str) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| word.as_bytes().get(at).copied().unwrap_or(0)))
}

fn merge(runs: Vec<Run>, created: &[u64]) -> SortedMap<Word, Posting> {
    let mut lists = Vec::with_capacity(runs.iter().map(|run| run.words.len()).sum());
    let (mut words, rows): (Vec<_>, Vec<_>) =
        runs.into_iter().map(|run| (run.words.into_iter(), run.rows)).unzip();
    // Equal words leave the heap in the order of their blocks.
    let mut next = |block: usize, start: u32| {
        words[block].next().map(|(word, end)| Reverse((head(&word), word, block, start, end)))
    };
    let mut heap: BinaryHeap<_> = (0..rows.len()).filter_map(|block| next(block, 0)).collect();
    let mut numbers = Vec::new();
    while let Some(Reverse((_, word, block, start, end))) = heap.pop() {
        let created = &created[block * BLOCK_ITEMS..];
        numbers
            .extend(rows[block][start as usize..end as usize].iter().map(|row| created[usize::from(*row)]));
        heap.extend(next(block, end));
        if heap.peek().is_none_or(|Reverse((_, following, ..))| *following != word) {
            numbers.dedup();
            lists.push((word, Posting::from_sorted(&numbers)));
            numbers.clear();
        }
    }
    drop(rows);
    SortedMap::from_sorted(lists)
}
