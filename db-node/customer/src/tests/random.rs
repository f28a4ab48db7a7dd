//! Random commands and queries against a model, with saves, loads and clones in between. `AGORA_SEED` replays
//! a run.

use std::collections::BTreeMap;
use std::sync::Arc;

use agora_machine::{History, MemoryHistory};
use agora_proto::key_hash;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::model::{Model, Outcome};
use super::*;

const RUNS: u64 = 40;
const STEPS: usize = 600;

/// Draws from small ranges, so that commands interact.
struct Generator(StdRng);

impl Generator {
    fn below(&mut self, end: u8) -> u8 {
        self.0.random_range(0..end)
    }

    fn one_in(&mut self, n: u8) -> bool {
        self.below(n) == 0
    }

    fn role(&mut self) -> Role {
        if self.one_in(40) {
            Role::Unspecified
        } else if self.one_in(5) {
            Role::Seller
        } else {
            Role::Buyer
        }
    }

    fn token(&mut self) -> Bytes {
        if self.one_in(60) { Bytes::from_static(b"short") } else { token(self.below(6)) }
    }

    fn purchase_id(&mut self) -> Bytes {
        if self.one_in(60) { Bytes::new() } else { purchase_id(self.below(12)) }
    }

    fn item(&mut self) -> Option<ItemId> {
        if self.one_in(60) { None } else { item(u64::from(self.below(5))) }
    }

    fn idempotency(&mut self) -> Option<Idempotency> {
        if self.one_in(2) { None } else { key(self.below(30), self.below(2)) }
    }

    fn command(&mut self, model: &Model) -> Command {
        let idempotency = self.idempotency();
        let claim = idempotency.as_ref().and_then(|_| self.idempotency()).filter(|_| self.one_in(3));
        let session = match self.below(20) {
            0 => token(self.below(6)),
            1..=6 => model.a_session().unwrap_or_default(),
            _ => Bytes::new(),
        };
        Command { idempotency, claim, session, body: Some(self.change(model)) }
    }

    fn change(&mut self, model: &Model) -> Change {
        match self.below(34) {
            0 | 1 => {
                let username =
                    if self.one_in(20) { String::new() } else { format!("user {}", self.below(5)) };
                account(self.role(), &username)
            }
            2..=5 => login(self.role(), 1 + u64::from(self.below(4)), self.token()),
            6 => Change::CloseSession(CloseSession { token_hash: self.token(), everywhere: self.one_in(3) }),
            7 => {
                let token_hash = self.token();
                let touched_ms = model.touched(&token_hash).map(|seen| seen - u64::from(self.one_in(3)));
                let touched_ms = touched_ms.filter(|_| !self.one_in(4));
                Change::TouchSession(TouchSession { token_hash, touched_ms })
            }
            8..=13 => Change::AddToCart(AddToCart {
                token_hash: self.token(),
                item: self.item(),
                quantity: u32::from(self.below(4)),
                available: if self.one_in(20) { None } else { Some(u64::from(self.below(10))) },
            }),
            14..=16 => {
                let quantity = if self.one_in(3) { None } else { Some(u32::from(self.below(4))) };
                Change::RemoveFromCart(RemoveFromCart {
                    token_hash: self.token(),
                    item: self.item(),
                    quantity,
                })
            }
            17..=19 => {
                let expected_version = if self.one_in(2) { None } else { Some(u64::from(self.below(6))) };
                Change::SaveCart(SaveCart { token_hash: self.token(), expected_version })
            }
            20 => Change::ClearCart(ClearCart { token_hash: self.token() }),
            21..=23 => Change::BeginPurchase(BeginPurchase {
                token_hash: self.token(),
                purchase_id: self.purchase_id(),
                resume_only: self.one_in(6),
            }),
            24..=26 => {
                let n = self.below(12);
                let lines = model.completion(&purchase_id(n)).filter(|_| !self.one_in(10));
                complete(n, &lines.unwrap_or(vec![(1, 1)]))
            }
            27 => abort(self.below(12)),
            28 => abort_owing(self.below(12)),
            29 => settle(self.below(12)),
            30 | 31 => {
                let claim = if self.one_in(2) { claim } else { claim_voids };
                claim(self.below(30), u32::from(self.below(4)))
            }
            32 => Change::ClaimKey(agora_proto::common::ClaimKey {}),
            _ => Change::Sweep(Sweep {}),
        }
    }

    fn question(&mut self) -> Question {
        match self.below(8) {
            0 => Question::GetCredentials(GetCredentials {
                role: self.role().into(),
                username: format!("user {}", self.below(6)),
            }),
            1 => Question::GetSession(GetSession { token_hash: self.token() }),
            2 => Question::GetCart(GetCart { token_hash: self.token() }),
            3 => {
                let after = if self.one_in(2) {
                    None
                } else {
                    Some(PurchaseCursor { number: u64::from(self.below(6)) })
                };
                Question::ListPurchases(ListPurchases {
                    token_hash: self.token(),
                    limit: u32::from(self.below(4)),
                    after,
                })
            }
            4 => Question::GetUnfinished(GetUnfinished {}),
            5 => Question::GetPurchase(GetPurchase { purchase_id: self.purchase_id() }),
            6 => Question::GetOver(GetOver { purchase_ids: (0..4).map(|_| self.purchase_id()).collect() }),
            _ => Question::GetAccount(GetAccount {
                role: self.role().into(),
                user_id: u64::from(self.below(6)),
            }),
        }
    }

    /// The next time: usually a small step, sometimes past an expiry, sometimes backwards.
    fn next_time(&mut self, now: u64) -> u64 {
        match self.below(100) {
            0 => now + 25 * 60 * 60 * 1000,
            1..=3 => now + 5 * 60 * 1000,
            4 => now + 10 * 60 * 1000,
            5..=15 => now + 16_000,
            16..=20 => now.saturating_sub(50_000),
            _ => now + u64::from(self.below(200)),
        }
    }
}

fn same(expected: &Outcome, found: &Result<Body, Refusal>) -> bool {
    match (expected, found) {
        (Ok(expected), Ok(found)) => expected == found,
        (Err((code, field)), Err(found)) => *code == found.code() && *field == found.field,
        _ => false,
    }
}

/// The same state in RAM (0), partly in a history store (1), or reopened from one (2).
fn reloaded(db: &CustomerDb, how: usize) -> CustomerDb {
    if how == 0 {
        return CustomerDb::load(db.records()).unwrap();
    }
    let history = History::in_store(Arc::new(MemoryHistory::new(500)));
    let mut loaded = CustomerDb::load_with(db.records(), &history).unwrap();
    if how == 1 {
        return loaded;
    }
    loaded.history_rows().into_iter().for_each(|rows| rows.flush());
    CustomerDb::load_with(loaded.live_records(), &history).unwrap()
}

/// Returns the number of successful commands, and a hash of all responses and the final state.
fn run(seed: u64) -> (usize, [u8; 32]) {
    let mut generator = Generator(StdRng::seed_from_u64(seed));
    let (mut model, mut db, mut store) = (Model::default(), CustomerDb::default(), BTreeMap::new());
    let (mut now, mut successes, mut hash) = (1_000_000, 0, [0; 32]);
    for step in 0..STEPS {
        now = generator.next_time(now);
        let command = generator.command(&model);
        let expected = model.apply(now, &command);
        let before = db.clone();
        let bytes = command.encode_to_vec();
        let response = db.apply(Timestamp(now), &bytes);
        hash = key_hash(&[&hash, &response]);
        let found = read(&response);
        assert!(
            same(&expected, &found),
            "seed {seed}, step {step}: {command:?}\nexpected {expected:?}\nfound {found:?}"
        );
        if found.is_err() {
            assert_eq!(
                business_records(&before),
                business_records(&db),
                "seed {seed}, step {step}: a refusal changed something"
            );
        }
        successes += usize::from(found.is_ok());
        // The same command at the same time on the same state.
        let mut again = before;
        assert_eq!(
            read(&again.apply(Timestamp(now), &bytes)),
            found,
            "seed {seed}, step {step}: not deterministic"
        );

        let (question, local_now) = (generator.question(), generator.next_time(now));
        let query = Query { body: Some(question.clone()) }.encode_to_vec();
        let answer = read(&db.query(Timestamp(local_now), &query).unwrap());
        let expected = model.answer(local_now, &question);
        assert!(
            same(&expected, &answer),
            "seed {seed}, step {step}: {question:?}\nexpected {expected:?}\nfound {answer:?}"
        );

        if generator.one_in(20) {
            for change in db.take_changes().encoded() {
                match change.value {
                    Some(value) => drop(store.insert(change.key, value)),
                    None => drop(store.remove(&change.key)),
                }
            }
            let records: Vec<_> = db.records().collect();
            assert!(
                store.iter().eq(records.iter().map(|record| (&record.key, &record.value))),
                "seed {seed}, step {step}: the store differs"
            );
            db = reloaded(&db, step % 3);
            assert!(db.records().eq(records), "seed {seed}, step {step}: loading changed the records");
        }
    }
    let hash = db.records().fold(hash, |hash, record| key_hash(&[&hash, &record.key, &record.value]));
    (successes, hash)
}

#[test]
fn responses_match_the_model() {
    if let Ok(seed) = std::env::var("AGORA_SEED") {
        run(seed.parse().expect("AGORA_SEED must be a number"));
        return;
    }
    let first: u64 = rand::random_range(0..1 << 40);
    println!("seeds from {first}");
    let successes: usize = (first..first + RUNS).map(|seed| run(seed).0).sum();
    assert!(
        successes > RUNS as usize * STEPS / 5,
        "only {successes} commands had an effect: the test shows little"
    );
}

/// Logs of cluster version 2 must replay unchanged for good. The hash may change only with the generated commands.
#[test]
fn cluster_version_2_is_applied_as_it_was_released() {
    let [a, b, c, d, ..] = (0..10).fold([0; 32], |hash, seed| key_hash(&[&hash, &run(seed).1]));
    assert_eq!(u32::from_be_bytes([a, b, c, d]), 0xdf9f_b964);
}
