//! Model-based tests. Over random histories, responses equal the model's, the stored changes reproduce the
//! state, and the books balance.
//!
//! `AGORA_SEED` replays a run and `PROPTEST_CASES` extends it. A failure prints the seed and a minimal
//! history.

mod catalog;
mod marketplace;
mod steps;

use crate::common::{Store, answer, keyed, unkeyed};
use agora_machine::{History, MemoryHistory, StateMachine, Timestamp};
use agora_product::ProductDb;
use agora_proto::common::Code;
use agora_proto::key_hash;
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::*;
use marketplace::{Marketplace, Outcome};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use prost::Message;
use steps::Step;

/// The state machine and its model.
#[derive(Default)]
struct Pair {
    /// Each command with its response.
    log: Vec<((Timestamp, bytes::Bytes), bytes::Bytes)>,
    db: ProductDb,
    model: Marketplace,
    store: Store,
    now: u64,
    keys: u64,
    next_search: Option<SearchCursor>,
    /// A running hash of the responses to commands.
    answered: [u8; 32],
}

impl Pair {
    fn step(&mut self, step: Step) {
        match step {
            Step::Wait(ms) => self.now += ms,
            Step::Command(body) => {
                self.keys += 1;
                self.command(Some(1000 + self.keys), &body);
            }
            Step::Retry(key, body) => self.command(Some(key), &body),
            Step::Unkeyed(body) => self.command(None, &body),
            Step::Query(body) => drop(self.query(body)),
            Step::NextPage(search) => {
                let after = self.next_search;
                self.next_search = self.search(Search { after, ..search });
            }
            Step::Walk(mut search) => {
                while let Some(next) = self.search(search.clone()) {
                    search.after = Some(next);
                }
            }
            Step::Commit => self.store.commit(&mut self.db),
            Step::Restart => self.restart(),
        }
    }

    fn command(&mut self, key: Option<u64>, body: &command::Body) {
        let bytes = key.map_or_else(|| unkeyed(body.clone()), |key| keyed(key, body.clone()));
        let response = self.db.apply(Timestamp(self.now), &bytes);
        self.log.push(((Timestamp(self.now), bytes.into()), response.clone()));
        self.answered = key_hash(&[&self.answered, &response]);
        assert_same(&answer(response), &self.model.apply(self.now, key, body));
        self.query(query::Body::GetTotals(GetTotals {}));
    }

    fn query(&self, body: query::Body) -> Body {
        let bytes = Query { body: Some(body.clone()) }.encode_to_vec();
        let real = answer(self.db.query(Timestamp(self.now), &bytes).expect("a query"));
        assert_same(&real, &self.model.query(self.now, &body));
        real
    }

    fn search(&self, search: Search) -> Option<SearchCursor> {
        match self.query(query::Body::Search(search)) {
            Body::ItemPage(page) => page.next_search,
            other => panic!("no page: {other:?}"),
        }
    }

    /// Reloads from the store, and checks that records and indexes are unchanged.
    fn restart(&mut self) {
        self.store.commit(&mut self.db);
        assert!(self.db.take_changes().is_empty());
        // By turns: all in RAM, partly in a history store, and reopened from one.
        let stored = History::in_store(std::sync::Arc::new(MemoryHistory::new(500)));
        let history = if self.keys.is_multiple_of(3) { History::default() } else { stored };
        let mut loaded = ProductDb::load_with(self.store.records(), &history).expect("its own records");
        if self.keys % 3 == 2 {
            loaded.history_rows().into_iter().for_each(|rows| rows.flush());
            loaded = ProductDb::load_with(loaded.live_records(), &history).expect("its live records");
        }
        assert!(loaded.records().eq(self.db.records()), "the store holds what the state is");
        assert!(loaded.indexes().eq(self.db.indexes()), "the index is the same, however it came about");
        self.db = loaded;
        assert!(self.db.take_changes().is_empty(), "loading changes nothing");
    }
}

fn assert_same(real: &Body, model: &Outcome) {
    match (real, model) {
        (Body::Refusal(refusal), Err((code, field))) => {
            assert_eq!((refusal.code(), refusal.field.as_str()), (*code, *field), "{}", refusal.detail);
        }
        (real, Ok(body)) => assert_eq!(real, body),
        (real, Err(refused)) => panic!("{real:?}, but the model refuses: {refused:?}"),
    }
}

#[test]
fn responses_and_stored_state_match_the_model() {
    let seed = std::env::var("AGORA_SEED")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or_else(rand::random::<u64>);
    println!("AGORA_SEED={seed}");
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let config = Config { failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &bytes));
    let result = runner.run(&steps::steps(), |history| {
        let mut pair = Pair::default();
        history.into_iter().for_each(|step| pair.step(step));
        pair.restart();
        let (commands, responses): (Vec<_>, Vec<_>) = pair.log.into_iter().unzip();
        let mut at_once = ProductDb::default();
        assert_eq!(at_once.apply_all(&commands), responses, "a batch is as its commands one by one");
        assert!(at_once.records().eq(pair.db.records()));
        Ok(())
    });
    assert!(result.is_ok(), "AGORA_SEED={seed}: {}", result.unwrap_err());
}

/// Logs of cluster version 2 must replay unchanged for good. The hash may change only with the generated commands.
#[test]
fn cluster_version_2_is_applied_as_it_was_released() {
    use proptest::strategy::{Strategy, ValueTree};

    let mut runner = TestRunner::deterministic();
    let mut hash = [0; 32];
    for _ in 0..40 {
        let history = steps::steps().new_tree(&mut runner).expect("a history").current();
        let mut pair = Pair::default();
        history.into_iter().for_each(|step| pair.step(step));
        hash = pair.db.records().fold(key_hash(&[&hash, &pair.answered]), |hash, record| {
            key_hash(&[&hash, &record.key, &record.value])
        });
    }
    let [a, b, c, d, ..] = hash;
    assert_eq!(u32::from_be_bytes([a, b, c, d]), 0xb689_8353);
}

/// Guards against histories that consist mostly of refusals.
#[test]
fn histories_cover_sales_merges_and_expiry() {
    use proptest::strategy::{Strategy, ValueTree};

    let mut runner = TestRunner::deterministic();
    let (mut sold, mut merged, mut expired, mut pages) = (0, 0, 0, 0);
    for _ in 0..100 {
        let history = steps::steps().new_tree(&mut runner).expect("a history").current();
        let mut pair = Pair::default();
        for step in history {
            if let Step::Command(body) = &step {
                let outcome = pair.dry_run(body);
                merged += usize::from(matches!(outcome, Some(Body::ItemRegistered(item)) if item.merged));
            }
            pair.step(step);
            pages += usize::from(pair.next_search.is_some());
            expired += usize::from(pair.db.maintenance(Timestamp(pair.now)).is_some());
        }
        if let Body::Totals(totals) = pair.query(query::Body::GetTotals(GetTotals {})) {
            sold += totals.units_sold;
        }
    }
    assert!(sold > 20 && merged > 20 && expired > 20 && pages > 20, "{sold} {merged} {expired} {pages}");
}

impl Pair {
    /// Applies a command to a clone. `None` if it is refused.
    fn dry_run(&self, body: &command::Body) -> Option<Body> {
        let body = answer(self.db.clone().apply(Timestamp(self.now), &keyed(u64::MAX, body.clone())));
        let refused = matches!(&body, Body::Refusal(refusal) if refusal.code() != Code::Unspecified);
        (!refused).then_some(body)
    }
}
