//! The identity file: checksummed text that names a data directory's owner and current generation.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use crate::error::StorageError;
use crate::identity::{DiskId, FORMAT, HISTORY_FORMAT, Identity, OLDEST_FORMAT};
use crate::names::{IDENTITY, LOCK};
use crate::sync::{sync_all, sync_directory};
use crate::uncached;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IdentityFile {
    /// The format as read. Writes always use [`FORMAT`].
    pub(crate) format: u32,
    pub(crate) identity: Identity,
    pub(crate) disk: DiskId,
    /// The generation of the state.
    pub(crate) state: u64,
    pub(crate) phase: Phase,
}

/// The progress of a directory's creation. Nothing is acknowledged before it is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Creating,
    Complete,
}

const NEW_NAME: &str = "identity.new";

/// Whether a directory without an identity file may contain this name: a leftover of an interrupted first
/// start, or part of a new file system.
pub(crate) fn may_precede_identity(name: &std::ffi::OsStr) -> bool {
    name == NEW_NAME || name == LOCK || name == "lost+found"
}

fn text(IdentityFile { format, identity, disk, state, phase }: &IdentityFile) -> String {
    let phase = match phase {
        Phase::Creating => "creating",
        Phase::Complete => "complete",
    };
    let (Identity { cluster, node, database }, format) = (identity, FORMAT.max(*format));
    format!(
        "# The data directory of a node. Don't edit.\n\
         format = {format}\ncluster = {cluster:?}\nnode = {node:?}\ndatabase = {database:?}\ndisk = {disk}\n\
         state = {state}\nphase = {phase}\n"
    )
}

/// Replaces the file atomically and durably.
pub(crate) fn write(directory: &Path, found: &IdentityFile) -> Result<(), StorageError> {
    prepare(directory, found)?;
    publish(directory)
}

/// The first half of [`write()`]. On failure the old file remains.
pub(crate) fn prepare(directory: &Path, found: &IdentityFile) -> Result<(), StorageError> {
    agora_sabotage::room().map_err(StorageError::io(directory, "write the identity file"))?;
    let failed = StorageError::io(directory, "write the identity file");
    let body = text(found);
    let new = directory.join(NEW_NAME);
    let mut file = File::create(&new).map_err(&failed)?;
    writeln!(file, "{body}checksum = {:08x}", crc32fast::hash(body.as_bytes())).map_err(&failed)?;
    sync_all(&file).map_err(&failed)
}

/// The second half of [`write()`]. On failure a restart may find either file.
pub(crate) fn publish(directory: &Path) -> Result<(), StorageError> {
    let renamed = fs::rename(directory.join(NEW_NAME), directory.join(IDENTITY));
    renamed.map_err(StorageError::io(directory, "write the identity file"))?;
    sync_directory(directory)
}

/// `None` if there is no identity file.
pub(crate) fn read(directory: &Path) -> Result<Option<IdentityFile>, StorageError> {
    let bytes = match uncached::read(&directory.join(IDENTITY)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StorageError::reading(directory, "read the identity file")(error)),
    };
    let corrupt = |what: &str| StorageError::corrupt(directory, format!("its identity file {what}"));
    let text = String::from_utf8(bytes).map_err(|_| corrupt("is not text"))?;
    let (body, checksum) = text.rsplit_once("checksum = ").ok_or_else(|| corrupt("has no checksum"))?;
    if checksum.trim_end() != format!("{:08x}", crc32fast::hash(body.as_bytes())) {
        return Err(corrupt("does not match its checksum"));
    }
    parse(directory, body).map(Some)
}

fn parse(directory: &Path, body: &str) -> Result<IdentityFile, StorageError> {
    let field = |name: &str| {
        let line = body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "));
        line.ok_or_else(|| StorageError::corrupt(directory, format!("its identity file has no {name}")))
    };
    let format = field("format")?.parse().unwrap_or(u32::MAX);
    if !(OLDEST_FORMAT..=HISTORY_FORMAT).contains(&format) {
        let directory = directory.to_owned();
        return Err(StorageError::UnknownFormat { directory, found: format, known: HISTORY_FORMAT });
    }
    let name = |name: &str| field(name).map(unquoted);
    let identity = Identity { cluster: name("cluster")?, node: name("node")?, database: name("database")? };
    let phase = if field("phase")? == "complete" { Phase::Complete } else { Phase::Creating };
    let state = field("state")?.parse();
    let state = state.map_err(|_| StorageError::corrupt(directory, "its identity file names no state"))?;
    let disk = field("disk")?.parse().map(DiskId);
    let disk = disk.map_err(|_| StorageError::corrupt(directory, "its identity file names no disk"))?;
    Ok(IdentityFile { format, identity, disk, state, phase })
}

/// Reverses the `{:?}` escaping of a name. An invalid escape yields a different name, which is then reported
/// as foreign.
fn unquoted(quoted: &str) -> String {
    let inner = quoted.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(quoted);
    let mut plain = String::with_capacity(inner.len());
    let mut chars = inner.chars();
    while let Some(char) = chars.next() {
        if char != '\\' {
            plain.push(char);
            continue;
        }
        match chars.next() {
            Some('n') => plain.push('\n'),
            Some('t') => plain.push('\t'),
            Some('r') => plain.push('\r'),
            Some('0') => plain.push('\0'),
            Some('u') => {
                let code: String = chars.by_ref().skip(1).take_while(|char| *char != '}').collect();
                plain.extend(u32::from_str_radix(&code, 16).ok().and_then(char::from_u32));
            }
            Some(other) => plain.push(other),
            None => plain.push('\\'),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_names_survive() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["plain", "", "with \"quotes\" and \\", "Ἀγορά\n\u{7f}\u{200b}", "checksum = 1"] {
            let identity = Identity { cluster: name.into(), node: "n".into(), database: name.into() };
            let (disk, phase) = (DiskId::random(), Phase::Complete);
            let found = IdentityFile { format: FORMAT, identity, disk, state: 7, phase };
            write(directory.path(), &found).unwrap();
            assert_eq!(read(directory.path()).unwrap(), Some(found));
        }
    }

    #[test]
    fn any_flipped_bit_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), node: "n".into(), database: "d".into() };
        let (disk, phase) = (DiskId::random(), Phase::Complete);
        let found = IdentityFile { format: FORMAT, identity, disk, state: 7, phase };
        write(directory.path(), &found).unwrap();
        let path = directory.path().join(IDENTITY);
        let good = fs::read(&path).unwrap();
        for at in 0..good.len() - 1 {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(&path, &bad).unwrap();
            assert!(
                matches!(read(directory.path()), Err(StorageError::Damaged { .. })),
                "bit flipped in byte {at}"
            );
        }
    }
}
