//! Records: the encoding of a state in the store and in snapshots.
//!
//! A record's key starts with its table's id, so that all tables share one ordered key space and one atomic
//! batch. A value is a version byte followed by bincode.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The number of a table within its state machine; part of the format on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableId(pub u8);

/// A key with its value, both encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The table's id, then the encoded key.
    pub key: Bytes,
    /// The encoded value.
    pub value: Bytes,
}

/// A record that can't be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("corrupt record with key {key:02x?}: {why}")]
pub struct CorruptRecord {
    /// The record's raw key.
    pub key: Vec<u8>,
    /// What is wrong with it.
    pub why: String,
}

const VERSION: u8 = 1;

/// The longest encoded key of history, whose store panics at 64 KiB, even in a lookup.
pub(crate) const KEY_BYTES_MAX: usize = 32 << 10;

/// Initial buffer sizes, which spare most keys and values a reallocation.
const KEY_BYTES: usize = 64;
const VALUE_BYTES: usize = 512;

/// Fixed-width and big-endian, so that encoded keys sort as the keys do. The limit applies only to decoding.
fn format() -> impl bincode::config::Config {
    bincode::config::standard().with_big_endian().with_fixed_int_encoding().with_limit::<{ 16 << 20 }>()
}

/// Encodes a key after its table's id, preserving the order of integers and their tuples.
pub(crate) fn encode_key<K: Serialize>(table: TableId, key: &K) -> Bytes {
    let mut bytes = Vec::with_capacity(KEY_BYTES);
    put_key(table, key, &mut bytes);
    Bytes::copy_from_slice(&bytes)
}

/// Appends what [`encode_key`] returns.
pub(crate) fn put_key<K: Serialize>(table: TableId, key: &K, bytes: &mut Vec<u8>) {
    bytes.push(table.0);
    // Keys are plain integers, tuples, byte arrays and strings: these can't fail to encode.
    let encoded = bincode::serde::encode_into_std_write(key, bytes, format());
    debug_assert!(encoded.is_ok(), "a key that does not encode: {encoded:?}");
}

/// Encodes a value, prefixed with the version byte.
pub fn encode<V: Serialize>(value: &V) -> Bytes {
    let mut bytes = Vec::with_capacity(VALUE_BYTES);
    put_value(value, &mut bytes);
    Bytes::copy_from_slice(&bytes)
}

/// Appends what [`encode`] returns.
pub(crate) fn put_value<V: Serialize>(value: &V, bytes: &mut Vec<u8>) {
    bytes.push(VERSION);
    let encoded = bincode::serde::encode_into_std_write(value, bytes, bincode::config::standard());
    debug_assert!(encoded.is_ok(), "a value that does not encode: {encoded:?}");
}

/// The inverse of [`encode`].
///
/// # Errors
/// The input is empty, truncated, of an unknown version, or has trailing bytes.
pub fn decode<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, String> {
    let (version, body) = bytes.split_first().ok_or("empty")?;
    if *version != VERSION {
        return Err(format!("version {version}, but this program reads version {VERSION}"));
    }
    let (value, read) = bincode::serde::borrow_decode_from_slice(
        body,
        bincode::config::standard().with_limit::<{ 16 << 20 }>(),
    )
    .map_err(|error| error.to_string())?;
    if read == body.len() { Ok(value) } else { Err(format!("{} bytes too many", body.len() - read)) }
}

pub(crate) fn decode_key<K: DeserializeOwned>(record: &Record) -> Result<K, CorruptRecord> {
    let body = record.key.get(1..).unwrap_or_default();
    match bincode::serde::decode_from_slice(body, format()) {
        Ok((key, read)) if read == body.len() => Ok(key),
        Ok(_) => Err(record.corrupt("trailing bytes after the key")),
        Err(error) => Err(record.corrupt(error.to_string())),
    }
}

/// Merges two sequences that are in ascending order of `key`.
pub fn merge_by_key<T, K: Ord + ?Sized>(
    one: impl Iterator<Item = T>,
    other: impl Iterator<Item = T>,
    key: fn(&T) -> &K,
) -> impl Iterator<Item = T> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some(first), Some(second)) if key(second) < key(first) => other.next(),
        _ => one.next().or_else(|| other.next()),
    })
}

impl Record {
    /// The table that the record belongs to.
    ///
    /// # Errors
    /// The key is empty.
    pub fn table(&self) -> Result<TableId, CorruptRecord> {
        self.key.first().map(|id| TableId(*id)).ok_or_else(|| self.corrupt("no table id"))
    }

    /// An error that names this record.
    pub fn corrupt(&self, why: impl Into<String>) -> CorruptRecord {
        CorruptRecord { key: self.key.to_vec(), why: why.into() }
    }
}
