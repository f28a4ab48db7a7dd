//! The records of a snapshot. Ledger format 2 stores a transaction in the same way.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The first byte of a record.
const TRANSACTION: u8 = 2;
const REFUND: u8 = 3;
/// Well above the longest record: an id has at most 128 characters.
pub(crate) const RECORD_BYTES_MAX: usize = 4096;

/// A transaction. The order of the fields is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The caller's id. For a purchase, it is the purchase id.
    pub transaction_id: String,
    /// Zero if the transaction was voided before any authorization.
    pub amount_cents: u64,
    /// The outcome.
    pub state: State,
    /// Present if the payment was approved, even if it was voided later.
    pub authorization_id: Option<String>,
    /// The card's fingerprint. Entries that were imported, or migrated from format 1, have none.
    pub(crate) card: Option<[u8; 4]>,
}

/// The outcome of a transaction. The order of the variants is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The amount is charged.
    Approved,
    /// Nothing was charged.
    Declined,
    /// Cancelled, either after its approval or before any authorization.
    Voided,
}

impl Entry {
    /// An entry without a card fingerprint.
    pub fn new(
        transaction_id: String,
        amount_cents: u64,
        state: State,
        authorization_id: Option<String>,
    ) -> Entry {
        Entry { transaction_id, amount_cents, state, authorization_id, card: None }
    }

    /// The tombstone for a void that arrived before any authorization.
    pub fn voided_unseen(transaction_id: String) -> Entry {
        Entry::new(transaction_id, 0, State::Voided, None)
    }

    /// Its record.
    pub fn encode(&self) -> Vec<u8> {
        encode(TRANSACTION, self)
    }

    /// The inverse of [`Entry::encode`].
    ///
    /// # Errors
    /// The record is malformed.
    pub fn decode(record: &[u8]) -> Result<Entry, String> {
        decode::<Entry>(TRANSACTION, record)?.validated()
    }

    pub(crate) fn validated(self) -> Result<Entry, String> {
        check_id(&self.transaction_id)?;
        match (self.state, &self.authorization_id) {
            (State::Approved, None) | (State::Declined, Some(_)) => {
                Err("the record's state contradicts its authorization id".into())
            }
            _ => Ok(self),
        }
    }
}

/// The decision on a refund id. The order of the fields is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefundEntry {
    /// The caller's id for this refund.
    pub refund_id: String,
    /// The payment that it refers to.
    pub transaction_id: String,
    /// The amount asked for.
    pub amount_cents: u64,
    /// Whether it was paid back.
    pub refunded: bool,
}

/// Anything that the ledger has decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Posting {
    /// A payment, or a void.
    Transaction(Entry),
    /// A refund. It follows its transaction.
    Refund(RefundEntry),
}

impl Posting {
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Posting::Transaction(entry) => entry.encode(),
            Posting::Refund(entry) => encode(REFUND, entry),
        }
    }

    pub(crate) fn decode(record: &[u8]) -> Result<Posting, String> {
        match record.first() {
            Some(&REFUND) => decode(REFUND, record).map(Posting::Refund),
            _ => Entry::decode(record).map(Posting::Transaction),
        }
    }
}

/// An id becomes a key in the history store, which panics on a very long one.
pub(crate) fn check_id(id: &str) -> Result<(), String> {
    if id.len() <= RECORD_BYTES_MAX {
        Ok(())
    } else {
        Err(format!("an id of {} bytes is too long", id.len()))
    }
}

fn encode(kind: u8, entry: &impl Serialize) -> Vec<u8> {
    // Strings and integers can't fail to encode.
    bincode::serde::encode_to_vec((kind, entry), bincode::config::standard()).unwrap_or_default()
}

fn decode<T: DeserializeOwned>(kind: u8, record: &[u8]) -> Result<T, String> {
    let body = record.strip_prefix(&[kind]).ok_or("unknown record version")?;
    let config = bincode::config::standard().with_limit::<RECORD_BYTES_MAX>();
    match bincode::serde::decode_from_slice(body, config) {
        Ok((entry, read)) if read == body.len() => Ok(entry),
        Ok(_) => Err("trailing bytes after the record".into()),
        Err(error) => Err(error.to_string()),
    }
}
