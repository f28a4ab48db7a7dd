//! Runs the real customer database on each member, and checks its responses.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use agora_broadcast::{Delivery, Slot};
use agora_customer::CustomerDb;
use agora_machine::{History, MemoryHistory, Record, StateMachine, Timestamp};
use agora_proto::common::{Code, Idempotency, ItemId, Role};
use agora_proto::v1::customer::command::Body as Change;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{
    AbortPurchase, AddToCart, BeginPurchase, ClearCart, Command, CreateAccount, OpenSession, RemoveFromCart,
    Response, SaveCart,
};
use bytes::Bytes;
use prost::Message;

/// The number of distinct calls. Each is retried many times and must execute only once.
pub const CALLS: u16 = 400;

/// Derives a command and its idempotency key from a call number.
pub fn command(call: u16) -> Bytes {
    let (kind, nth) = (call % 16, call / 16);
    let few = |n: u16| u8::try_from(nth % n).unwrap_or(0);
    let token_hash = Bytes::from(vec![few(4); 32]);
    let purchase_id = Bytes::from(vec![few(20); 16]);
    let item = Some(ItemId { category: 1, number: u64::from(few(3)) + 1 });
    let change = match kind {
        0 | 1 => Change::CreateAccount(CreateAccount {
            role: Role::Buyer.into(),
            username: format!("buyer {}", few(4)),
            display_name: "A Buyer".into(),
            password_hash: "$argon2id$v=19$m=19456,t=2,p=1$c2FsdA$aGFzaA".into(),
        }),
        2..5 => Change::OpenSession(OpenSession {
            role: Role::Buyer.into(),
            user_id: u64::from(few(2)) + 1,
            token_hash,
        }),
        5..10 => {
            let (quantity, available) = (u32::from(few(3)) + 1, Some(1000));
            Change::AddToCart(AddToCart { token_hash, item, quantity, available })
        }
        10 => Change::RemoveFromCart(RemoveFromCart { token_hash, item, quantity: Some(1) }),
        11 | 12 => Change::SaveCart(SaveCart { token_hash, expected_version: None }),
        13 => Change::BeginPurchase(BeginPurchase { token_hash, purchase_id, resume_only: false }),
        14 => Change::AbortPurchase(AbortPurchase { purchase_id, reason: None, void_owed: false }),
        _ => Change::ClearCart(ClearCart { token_hash }),
    };
    let mut key = vec![0; 30];
    key.extend(call.to_be_bytes());
    let idempotency = Idempotency { key: key.clone().into(), fingerprint: key.into() };
    Command { idempotency: Some(idempotency), body: Some(change), ..Command::default() }
        .encode_to_vec()
        .into()
}

/// A member's database, with the versions that a crash may roll back to.
pub struct Replica {
    /// The state at each slot since the last sync.
    states: BTreeMap<Slot, CustomerDb>,
}

impl Default for Replica {
    fn default() -> Self {
        Replica { states: BTreeMap::from([(Slot(0), load(Vec::new()))]) }
    }
}

/// A database whose history is in a new store, without a write buffer.
fn load(records: Vec<Record>) -> CustomerDb {
    let history = History::in_store(Arc::new(MemoryHistory::new(0)));
    CustomerDb::load_with(records.into_iter(), &history).expect("a state's own records are sound")
}

impl Replica {
    fn last(&self) -> (Slot, &CustomerDb) {
        self.states.last_key_value().map(|(slot, state)| (*slot, state)).expect("there is always a state")
    }

    /// Applies a slot and returns its responses.
    pub fn apply(&mut self, delivery: &Delivery) -> Vec<Bytes> {
        let (last, state) = self.last();
        assert_eq!(delivery.slot, last.next(), "a slot is applied out of order");
        let mut state = state.clone();
        let now = Timestamp(delivery.time_ms);
        let commands = delivery.requests.iter().flat_map(|request| &request.commands);
        let responses = commands.map(|command| state.apply(now, command)).collect();
        // A real node would write these to its store.
        state.take_changes();
        for rows in state.history_rows() {
            rows.flush();
            rows.rebase();
        }
        self.states.insert(delivery.slot, state);
        responses
    }

    /// Makes the current state durable.
    pub fn sync(&mut self) {
        let last = self.last().0;
        self.states = self.states.split_off(&last);
    }

    /// Rolls back to `applied`, and reloads the state from its records.
    pub fn crash(&mut self, applied: Slot) {
        self.states.retain(|slot, _| *slot <= applied);
        assert_eq!(self.last().0, applied, "the replica and its disk disagree");
        let records = self.records();
        self.install(applied, records);
    }

    pub fn records(&self) -> Vec<Record> {
        self.last().1.records().collect()
    }

    /// Installs a snapshot.
    pub fn install(&mut self, slot: Slot, records: Vec<Record>) {
        let state = load(records.clone());
        assert!(state.records().eq(records), "a state differs from the one that its records were taken from");
        self.states.insert(slot, state);
    }
}

/// The responses of all replicas.
#[derive(Default)]
pub struct Responses {
    by_slot: Vec<Vec<Bytes>>,
    /// The first response for each idempotency key.
    by_key: HashMap<Bytes, Bytes>,
    /// The number of successful commands.
    pub done: u64,
    pub repeated: u64,
}

impl Responses {
    /// Checks that all replicas respond identically, and that a retry gets the original response.
    pub fn check(&mut self, delivery: &Delivery, responses: Vec<Bytes>) {
        let index = usize::try_from(delivery.slot.0 - 1).unwrap();
        if let Some(known) = self.by_slot.get(index) {
            assert_eq!(*known, responses, "two databases answer slot {} differently", delivery.slot);
            return;
        }
        assert_eq!(index, self.by_slot.len(), "slots are applied in order");
        let commands = delivery.requests.iter().flat_map(|request| &request.commands);
        for (command, response) in commands.zip(&responses) {
            self.check_repeat(command, response);
        }
        self.by_slot.push(responses);
    }

    fn check_repeat(&mut self, command: &[u8], response: &Bytes) {
        let Ok(Command { idempotency: Some(idempotency), .. }) = Command::decode(command) else { return };
        let body = Response::decode(&response[..]).expect("an answer").body.expect("an answer");
        match body {
            // A retry returns the purchase's current state.
            Body::Purchase(_) => return,
            // These refusals are not recorded in the deduplication table.
            Body::Refusal(refusal) if refusal.code() == Code::InvalidSession => return,
            Body::Refusal(_) => {}
            _ => self.done += 1,
        }
        match self.by_key.get(&idempotency.key) {
            Some(first) => {
                assert_eq!(first, response, "exactly once: a retry gets a different response");
                self.repeated += 1;
            }
            None => {
                self.by_key.insert(idempotency.key, response.clone());
            }
        }
    }
}
