//! A transaction's record, as the log and snapshots store it.

use serde::{Deserialize, Serialize};

const VERSION: u8 = 2;
/// Well above the longest record: a transaction id has at most 128 characters.
pub(super) const RECORD_BYTES_MAX: usize = 4096;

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
    /// The card's fingerprint. Entries migrated from format 1 have none.
    pub(super) card: Option<[u8; 4]>,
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
    /// The tombstone for a void that arrived before any authorization.
    pub(super) fn voided_unseen(transaction_id: String) -> Entry {
        Entry { transaction_id, amount_cents: 0, state: State::Voided, authorization_id: None, card: None }
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, String> {
        bincode::serde::encode_to_vec((VERSION, self), bincode::config::standard())
            .map_err(|error| error.to_string())
    }

    pub(super) fn decode(record: &[u8]) -> Result<Entry, String> {
        let entry: Entry = decode_versioned(VERSION, record)?;
        match (entry.state, &entry.authorization_id) {
            (State::Approved, None) | (State::Declined, Some(_)) => {
                Err("the record's state contradicts its authorization id".into())
            }
            _ => Ok(entry),
        }
    }
}

/// Decodes bincode behind a version byte.
pub(super) fn decode_versioned<T: serde::de::DeserializeOwned>(
    version: u8,
    record: &[u8],
) -> Result<T, String> {
    let body = record.strip_prefix(&[version]).ok_or("unknown record version")?;
    let config = bincode::config::standard().with_limit::<RECORD_BYTES_MAX>();
    match bincode::serde::decode_from_slice(body, config) {
        Ok((value, read)) if read == body.len() => Ok(value),
        Ok(_) => Err("trailing bytes after the record".into()),
        Err(error) => Err(error.to_string()),
    }
}
