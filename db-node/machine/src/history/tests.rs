use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::{Changes, TableId};

#[derive(Clone, Copy, Debug)]
enum Step {
    Insert(u16, u8),
    Remove(u16),
    Range(u16, u16),
    /// Takes the changes, and flushes a clone.
    Flush,
    Rebase,
    Snapshot,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let key = || 250..270_u16;
    let step = prop_oneof![
        6 => (key(), any::<u8>()).prop_map(|(key, value)| Step::Insert(key, value)),
        4 => key().prop_map(Step::Remove),
        2 => (key(), key()).prop_map(|(start, end)| Step::Range(start, end)),
        1 => Just(Step::Flush),
        1 => Just(Step::Rebase),
        1 => Just(Step::Snapshot),
    ];
    proptest::collection::vec(step, 0..200)
}

fn all(table: &HistoryTable<u16, u8>) -> BTreeMap<u16, u8> {
    table.range(.., Order::Ascending).collect()
}

proptest! {
    /// Writes go on between a flush and its rebase, and snapshots outlive both.
    #[test]
    fn a_table_and_a_queue_match_a_map_wherever_their_rows_are(steps in steps()) {
        let history = History::in_store(Arc::new(MemoryHistory::new(0)));
        let mut table = HistoryTable::new(TableId(1), &history);
        let mut queue = HistoryQueue::new(TableId(128), &history);
        let (mut model, mut snapshots, mut is_flushing) = (BTreeMap::new(), Vec::new(), false);
        for step in steps {
            match step {
                Step::Insert(key, value) => {
                    table.insert(&key, &value);
                    queue.insert(key);
                    model.insert(key, value);
                }
                Step::Remove(key) => {
                    table.remove(&key);
                    queue.remove(key);
                    model.remove(&key);
                }
                Step::Range(start, end) => {
                    let expected = || model.clone().into_iter().filter(|(key, _)| (start..=end).contains(key));
                    prop_assert!(table.range(start..=end, Order::Ascending).eq(expected()));
                    prop_assert!(table.range(start..=end, Order::Descending).eq(expected().rev()));
                    prop_assert_eq!(table.get(&start), model.get(&start).copied());
                }
                Step::Flush if !is_flushing => {
                    for rows in [table.rows(), queue.rows()] {
                        rows.take_changes(&mut Changes::default());
                        rows.clone().flush();
                    }
                    prop_assert_eq!(&all(&HistoryTable::new(TableId(1), &history)), &model);
                    prop_assert_eq!(HistoryQueue::new(TableId(128), &history).first(), queue.first());
                    is_flushing = true;
                }
                Step::Rebase if is_flushing => {
                    [table.rows(), queue.rows()].into_iter().for_each(HistoryRows::rebase);
                    is_flushing = false;
                }
                Step::Snapshot => snapshots.push((table.clone(), model.clone())),
                Step::Flush | Step::Rebase => {}
            }
            prop_assert_eq!(&all(&table), &model);
            prop_assert!(queue.iter().eq(model.keys().copied()));
        }
        for (table, model) in snapshots {
            prop_assert_eq!(all(&table), model);
        }
    }
}

#[test]
fn loading_holds_at_most_one_buffer_in_memory_and_is_no_change() {
    let history = History::in_store(Arc::new(MemoryHistory::new(1000)));
    let mut table = HistoryTable::new(TableId(1), &history);
    for key in 0..500 {
        table.load(&key, Some(&7));
        assert!(table.rows().buffered().count() <= 10);
    }
    assert!(all(&table).into_keys().eq(0..500));
    let mut changes = Changes::default();
    table.take_changes(&mut changes);
    assert!(changes.is_empty());
}

#[test]
fn a_row_that_moves_between_a_live_and_a_history_table_is_one_change() {
    let mut live = crate::Table::new(TableId(1));
    let mut ended = HistoryTable::new(TableId(1), &History::default());
    let mut index = HistoryTable::new(TableId(128), &History::default());
    live.insert(1_u16, 10_u8);
    live.remove(&1);
    ended.insert(&1_u16, &11_u8);
    ended.remove(&2);
    live.insert(2, 20);
    index.insert(&3_u16, &30_u8);
    let mut changes = Changes::default();
    live.take_changes(&mut changes);
    [&mut ended, &mut index].into_iter().for_each(|table| table.take_changes(&mut changes));
    let values = |each: fn(&Changes, &mut crate::WriteChange<'_>)| {
        let mut found = Vec::new();
        each(&changes, &mut |key, value| found.push((key[2], value.map(|value| value[1]))));
        found
    };
    assert_eq!(values(Changes::each), [(2, Some(20)), (1, Some(11))]);
    assert_eq!(values(Changes::each_live), [(1, None), (2, Some(20))]);
    assert_eq!(values(Changes::each_in_history), [(1, Some(11)), (2, None), (3, Some(30))]);
}
