//! States that earlier versions wrote, which are written anew in today's form when their directory is opened.
//!
//! Up to format 5 what had changed since the base was in sled record by record, a removed one with an empty value; from format 5 on
//! with the sum of the checksums of all records. Format 3 had no base. Formats 6, which had no batches beside sled, to 9 are read as they are;
//! up to 8 the base was one file.

use std::path::Path;

use super::base::Base;
use super::block::{self, Block};
use super::generation::{self, Generation};
use super::recent::Changes;
use super::{merge, room};
use crate::database::{Database, STATE};
use crate::error::StorageError;
use crate::identity::{self, Found};

/// The last format whose states have to be written anew.
pub(super) const LAST_FORMAT: u32 = 5;

/// Where the number is of the tree with the changes, if that is not 0.
const TREE_NUMBER: &[u8] = b"generation";
/// A record by which a database that is complete was told from one that has lost its content.
const MARKER: &[u8] = b"\0agora";
/// The marker's value where there is a sum.
const WITH_SUM: &[u8] = b"with sum";

const POSITION: &[u8] = b"p";
const RECORD: u8 = b'r';
const SUM: &[u8] = b"s";

/// Writes the state that an earlier version left in this directory anew, and returns what the identity file says then. A crash
/// leaves the old one or the new one, and so does an error.
pub(super) fn upgrade(directory: &Path, earlier: Found) -> Result<(Found, Generation), StorageError> {
    let changed = changed(directory, earlier.state)?;
    let base = generation::base(directory, earlier.state)?;
    if base.is_none() && earlier.state != 0 {
        return Err(StorageError::damaged(directory, "its state is missing"));
    }
    generation::remove_all_but(directory, earlier.state)?;
    let bytes = generation::bytes(directory)?;
    room::make_sure_of(bytes, directory).map_err(StorageError::io(directory, "rewrite the state"))?;
    let number = earlier.state + 1;
    let written = write(directory, number, base, changed);
    let generation = written.inspect_err(|_| drop(generation::remove(directory, number)))?;
    let found = Found { state: number, format: identity::FORMAT, ..earlier };
    identity::write(directory, &found)?;
    generation::remove_all_but(directory, number)?;
    Ok((found, generation))
}

fn write(
    directory: &Path,
    number: u64,
    old_base: Option<Base>,
    Changed { records, position }: Changed,
) -> Result<Generation, StorageError> {
    let (mut base, recent) = generation::begin(directory, number)?;
    let old_base = old_base.map(|base| base.blocks(directory)).into_iter().flatten();
    for record in block::records(merge::merged(old_base, std::iter::once(Ok(records)))) {
        let (key, value) = record?;
        base.put(&key, &value).map_err(StorageError::io(directory, "write the state"))?;
    }
    if let Some(position) = position {
        let mut changes = Changes::default();
        changes.set_position(&position);
        recent.apply(&changes)?;
    }
    Generation::complete(directory, number, (&mut base, recent))
}

struct Changed {
    /// In the order of their keys.
    records: Block,
    position: Option<Vec<u8>>,
}

fn changed(directory: &Path, number: u64) -> Result<Changed, StorageError> {
    let lost = || StorageError::damaged(directory, "its state has lost its content");
    let database = Database::open(&generation::path(directory, number), directory, &STATE)?;
    let marker = database.with(|sled| sled.get(MARKER))?.ok_or_else(lost)?;
    let tree = match database.with(|sled| sled.get(TREE_NUMBER))? {
        Some(number) => u64::from_be_bytes(number.as_ref().try_into().map_err(|_| lost())?),
        None => 0,
    };
    let name = format!("state-{tree}");
    if !database.with(|sled| Ok(sled.tree_names()))?.iter().any(|found| found == name.as_bytes()) {
        return Err(lost());
    }
    let tree = database.with(|sled| sled.open_tree(name))?;
    let (mut records, mut position, mut sum) = (Block::default(), None, 0_u64);
    let mut found = tree.iter();
    while let Some((key, value)) = database.with(|_| found.next().transpose())? {
        if key != SUM {
            sum = sum.wrapping_add(checksum(&key, &value));
        }
        match key.split_first() {
            Some((&RECORD, key)) => records.put(key, &value),
            _ if key == POSITION => position = Some(value.to_vec()),
            _ => {}
        }
    }
    let expected = database.with(|_| tree.get(SUM))?;
    if marker == WITH_SUM && expected.is_none_or(|expected| expected != sum.to_be_bytes()) {
        return Err(StorageError::damaged(directory, "its state fails its integrity check"));
    }
    Ok(Changed { records, position })
}

fn checksum(key: &[u8], value: &[u8]) -> u64 {
    let mut hasher = crc32fast::Hasher::new_with_initial(key.len() as u32);
    hasher.update(key);
    hasher.update(value);
    hasher.finalize().into()
}
