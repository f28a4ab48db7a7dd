use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use super::run::check;
use super::*;
use crate::{Change, CorruptRecord, MemoryHistory};

const TABLE: TableId = TableId(1);
const PLENTY: u64 = 1 << 30;

/// A distinct hash for each number.
fn hash(number: u64) -> Hash {
    let mut hash = [0; 32];
    for (place, chunk) in (1_u64..).zip(hash.chunks_exact_mut(8)) {
        chunk.copy_from_slice(
            &number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(7).wrapping_mul(place).to_be_bytes(),
        );
    }
    hash
}

fn load(records: impl IntoIterator<Item = Record>, bytes_max: u64) -> Result<DedupTable, CorruptRecord> {
    let mut loader = DedupLoader::new(TABLE, bytes_max);
    records.into_iter().try_for_each(|record| loader.load(&record))?;
    loader.finish()
}

fn some(count: u64) -> DedupTable {
    let mut answers = DedupTable::new(TABLE, PLENTY);
    for n in 0..count {
        answers.remember(Timestamp(1000 + n), hash(n), hash(!n), &vec![7; (n % 90) as usize]);
    }
    answers
}

#[test]
fn a_key_is_deduplicated_refused_when_reused_and_expires() {
    let mut answers = DedupTable::new(TABLE, 2 * ANSWER_OVERHEAD_BYTES);
    let (a, b, c) = (hash(1), hash(2), hash(3));
    assert_eq!(answers.look_up(&a, &[9; 32]), Recorded::New);
    answers.remember(Timestamp(100), a, [9; 32], b"first");
    assert_eq!(answers.look_up(&a, &[9; 32]), Recorded::Answered(Bytes::from_static(b"first")));
    assert_eq!(answers.look_up(&a, &[8; 32]), Recorded::Reused);
    answers.remember(Timestamp(200), b, [9; 32], b"second");
    assert_eq!(answers.look_up(&c, &[9; 32]), Recorded::Full);
    assert_eq!(answers.forget_older(Timestamp(1100), 1000, 10), 0, "exactly as old is not older");
    assert_eq!(answers.forget_older(Timestamp(1101), 1000, 10), 1);
    assert_eq!(answers.look_up(&a, &[9; 32]), Recorded::New);
    assert_eq!(answers.look_up(&b, &[9; 32]), Recorded::Answered(Bytes::from_static(b"second")));
}

#[test]
fn the_table_is_bounded_in_bytes() {
    let response = [7; 1000];
    let mut answers = DedupTable::new(TABLE, 10_000);
    let mut count = 0;
    while answers.look_up(&hash(count), &hash(0)) == Recorded::New {
        answers.remember(Timestamp(1), hash(count), hash(0), &response);
        count += 1;
    }
    assert_eq!(count, 10_000_u64.div_ceil(1000 + ANSWER_OVERHEAD_BYTES));
    assert_eq!(answers.forget_older(Timestamp(1002), 1000, 1), 1);
    assert_eq!(answers.look_up(&hash(0), &hash(0)), Recorded::New, "expiry frees capacity");
}

#[test]
fn a_nearly_full_table_still_accepts_keys() {
    let mut answers = DedupTable::new(TABLE, 10 * ANSWER_OVERHEAD_BYTES);
    for n in 0..9 {
        assert!(!answers.is_nearly_full(), "{n}");
        answers.remember(Timestamp(1), hash(n), hash(0), b"");
    }
    assert!(answers.is_nearly_full());
    assert_eq!(answers.look_up(&hash(9), &hash(0)), Recorded::New);
}

#[test]
fn many_answers_share_a_record() {
    let mut answers = some(1000);
    let changes = taken(&mut answers);
    assert!(changes.len() < 30, "{}", changes.len());
    assert!(taken(&mut answers).is_empty());
    answers.remember(Timestamp(5000), hash(5000), hash(0), b"one more");
    let changes = taken(&mut answers);
    assert!(changes.len() <= 3, "only the last run changed: {}", changes.len());
}

#[test]
fn a_clone_is_independent_of_its_original() {
    let mut answers = some(300);
    let mut clone = answers.clone();
    answers.forget_older(Timestamp(3000), 1900, usize::MAX);
    assert_eq!(answers.look_up(&hash(0), &hash(!0)), Recorded::New);
    for n in 0..300 {
        assert!(matches!(clone.look_up(&hash(n), &hash(!n)), Recorded::Answered(_)), "{n}");
    }
    clone.remember(Timestamp(9999), hash(300), hash(0), b"");
    assert_eq!(answers.look_up(&hash(300), &hash(0)), Recorded::New);
}

#[test]
fn answers_far_apart_keep_their_times() {
    let mut answers = DedupTable::new(TABLE, PLENTY);
    let later = 1 + (1 << 40);
    answers.remember(Timestamp(1), hash(1), hash(1), b"");
    answers.remember(Timestamp(later), hash(2), hash(1), b"");
    assert_eq!(answers.forget_older(Timestamp(later + 9), 9, 10), 1);
    assert_eq!(answers.forget_older(Timestamp(later + 10), 9, 10), 1);
}

#[test]
fn corrupt_records_are_refused() {
    let mut answers = some(200);
    answers.forget_older(Timestamp(2000), 980, usize::MAX);
    let good: Vec<Record> = answers.records().collect();
    assert!(good.len() > 3);
    assert!(load(good.clone(), PLENTY).is_ok());
    for left_out in 0..good.len() {
        let mut records = good.clone();
        records.remove(left_out);
        // Without the open run, the rest is a valid earlier state.
        assert_eq!(load(records, PLENTY).is_err(), left_out + 2 != good.len(), "{left_out}");
    }
    for (place, record) in good.iter().enumerate() {
        let is_corrupt = |cut: &usize| check(&record.value[..*cut]).is_err();
        // Only a cut at a row boundary leaves a valid run, and a row has at least 32 bytes.
        let length = record.value.len();
        assert!((0..length).filter(is_corrupt).count() >= length - length / 32);
        for cut in (0..length).filter(is_corrupt) {
            let mut records = good.clone();
            records[place].value = record.value.slice(..cut);
            assert!(load(records, PLENTY).is_err());
        }
    }
    for oldest in [(0_u64, 10_u64), (0, 0), (0, u64::MAX), (1, 9), (u64::MAX, 9)] {
        let mut records = good.clone();
        let last = records.len() - 1;
        records[last].value = encode(&oldest);
        assert!(load(records, PLENTY).is_err(), "{oldest:?}");
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Remember {
        key: u64,
        bytes: u16,
    },
    Forget {
        kept_ms: u8,
        most: u8,
    },
    Erase,
    /// Reloads the table from its records.
    Save,
    /// Reloads it from the history store alone.
    Flush,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => (0..400_u64, 0..600_u16).prop_map(|(key, bytes)| Step::Remember { key, bytes }),
        2 => (any::<u8>(), any::<u8>()).prop_map(|(kept_ms, most)| Step::Forget { kept_ms, most }),
        1 => Just(Step::Erase),
        1 => Just(Step::Save),
        1 => Just(Step::Flush),
    ];
    proptest::collection::vec(step, 0..400)
}

/// The reference model: time, key and response in arrival order.
#[derive(Default)]
struct Model {
    rows: Vec<(u64, u64, Vec<u8>)>,
}

impl Model {
    fn forget(&mut self, now: u64, kept_ms: u64, most: usize) -> usize {
        let due = self.rows.iter().take_while(|(at, ..)| at + kept_ms < now).count().min(most);
        self.rows.drain(..due).count()
    }

    fn agrees_with(&self, answers: &mut DedupTable) -> Result<(), TestCaseError> {
        prop_assert_eq!(answers.len(), self.rows.len() as u64);
        let bytes: u64 = self.rows.iter().map(|(.., response)| entry_bytes(response)).sum();
        prop_assert_eq!(answers.bytes(), bytes);
        for key in 0..400 {
            let expected = match self.rows.iter().find(|(_, known, _)| *known == key) {
                Some((.., response)) => Recorded::Answered(Bytes::copy_from_slice(response)),
                None => Recorded::New,
            };
            prop_assert_eq!(answers.look_up(&hash(key), &hash(!key)), expected);
        }
        Ok(())
    }
}

fn taken(answers: &mut DedupTable) -> Vec<Change> {
    let mut changes = Changes::default();
    answers.take_changes(&mut changes);
    changes.encoded()
}

fn save(answers: &mut DedupTable, store: &mut BTreeMap<Bytes, Bytes>) {
    for change in taken(answers) {
        match change.value {
            Some(value) => drop(store.insert(change.key, value)),
            None => drop(store.remove(&change.key)),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Lookups match the model, the changes add up to the records, and the records load as the same table.
    #[test]
    fn the_table_matches_a_model_across_reloads(steps in steps()) {
        let new_history = || History::in_store(Arc::new(MemoryHistory::new(2000)));
        let (mut history, mut model) = (new_history(), Model::default());
        let mut answers = DedupLoader::with_history(TABLE, PLENTY, &history).finish().unwrap();
        let mut store = BTreeMap::new();
        for (now, step) in (1_u64..).zip(steps.into_iter().chain([Step::Save])) {
            match step {
                Step::Remember { key, bytes } => {
                    if answers.look_up(&hash(key), &hash(!key)) == Recorded::New {
                        let response = vec![key as u8; bytes.into()];
                        answers.remember(Timestamp(now), hash(key), hash(!key), &response);
                        model.rows.push((now, key, response));
                    }
                }
                Step::Forget { kept_ms, most } => {
                    let forgotten = answers.forget_older(Timestamp(now), kept_ms.into(), most.into());
                    prop_assert_eq!(forgotten, model.forget(now, kept_ms.into(), most.into()));
                }
                Step::Erase => {
                    answers.erase_expired_responses();
                    prop_assert!(!answers.any_unerased_older(Timestamp(now), 0));
                }
                Step::Save => {
                    save(&mut answers, &mut store);
                    let records: BTreeMap<_, _> = answers.records().map(|r| (r.key, r.value)).collect();
                    prop_assert_eq!(&records, &store);
                    history = new_history();
                    let mut loader = DedupLoader::with_history(TABLE, PLENTY, &history);
                    store.clone().into_iter().for_each(|(key, value)| loader.load(&Record { key, value }).unwrap());
                    let mut loaded = loader.finish().unwrap();
                    model.agrees_with(&mut loaded)?;
                    prop_assert!(loaded.records().eq(answers.records()));
                    // Continue with the reloaded table.
                    answers = loaded;
                }
                Step::Flush => {
                    save(&mut answers, &mut store);
                    answers.history_rows().into_iter().for_each(|rows| rows.flush());
                    let reopened = DedupLoader::with_history(TABLE, PLENTY, &history).finish().unwrap();
                    prop_assert!(reopened.records().eq(answers.records()));
                    answers = reopened;
                }
            }
        }
        model.agrees_with(&mut answers)?;
    }
}
