//! Reads and erases ledger format 1, a bare sled database.
//!
//! Its card fingerprints cover the whole number and can be brute-forced, so they are not migrated.
//!
//! sled's recovery silently drops everything after a corrupt record, and format 1 has no count to check against. So
//! recovery runs on a copy, and its result is compared with the approvals and voids found in the raw file. That can't
//! reveal records that are gone from the file.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use agora_group::catch_history_failure;
use agora_ledger::{Entry, Loader, State};
use serde::Deserialize;

use crate::ledger::files::{corrupt, if_exists, lock, unusable};

const FORMAT: &[u8] = b"agora-financial-ledger-1";
const CACHE_BYTES: u64 = 32 << 20;
const SCAN_BYTES: u64 = 1 << 20;
/// The copy that sled recovers.
const COPY: &str = "format1.copy";
/// An operator creates this file to migrate whatever is readable.
const ACCEPT_LOSS: &str = "accept-loss";

#[derive(Deserialize)]
enum Record {
    Decided { _card: [u8; 4], amount_cents: u64, authorization_id: Option<String>, voided: bool },
    VoidedUnseen,
}

/// How an approved record ends: `auth-`, 16 hex digits and the `voided` flag.
type Approval = [u8; 22];
/// bincode's `Some` and the id's length. Transaction ids can't contain these control characters.
const BEFORE_APPROVAL: &[u8] = b"\x01\x15";

pub(super) fn is_in(path: &Path) -> bool {
    ["blobs", "conf", "db"].iter().any(|name| path.join(name).exists())
}

/// A format 1 ledger, locked against the old release.
pub(super) struct Source<'a> {
    path: &'a Path,
    file: File,
}

impl<'a> Source<'a> {
    pub(super) fn lock(path: &'a Path) -> anyhow::Result<Self> {
        let file = File::open(path.join("db")).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => corrupt(path, "the file db is missing"),
            _ => unusable(path, error),
        })?;
        lock(&file, path)?;
        Ok(Source { path, file })
    }

    /// Copies all transactions, and leaves the source unchanged.
    pub(super) fn copy_to(&self, loader: &mut Loader) -> anyhow::Result<()> {
        let failed = |error| unusable(self.path, error);
        let mut missing = scan_approvals(&self.file).map_err(failed)?;
        let copy = self.path.join(COPY);
        let recovered = copy_database(self.path, &copy).map_err(failed).and_then(|()| {
            // sled panics on some kinds of corruption.
            catch_unwind(AssertUnwindSafe(|| {
                catch_history_failure(|| self.recover(&copy, loader, &mut missing))?
            }))
            .unwrap_or_else(|_| Err(corrupt(self.path, "the file db can't be read")))
        });
        recovered.and(shred(&copy).map_err(failed))?;
        if missing.is_empty() || self.path.join(ACCEPT_LOSS).exists() {
            return Ok(());
        }
        let what = format!(
            "{} approvals or voids in the file db are unreadable (to migrate without them, create the file {})",
            missing.len(),
            self.path.join(ACCEPT_LOSS).display()
        );
        Err(corrupt(self.path, what))
    }

    fn recover(
        &self,
        copy: &Path,
        loader: &mut Loader,
        missing: &mut HashSet<Approval>,
    ) -> anyhow::Result<()> {
        let failed = |error| match error {
            sled::Error::Io(error) => unusable(self.path, error),
            error => corrupt(self.path, format!("the file db can't be read ({error})")),
        };
        let config = sled::Config::new().path(copy).cache_capacity(CACHE_BYTES).flush_every_ms(None);
        let database = config.open().map_err(failed)?;
        if database.get("format").map_err(failed)?.is_none_or(|format| format != FORMAT) {
            return Err(corrupt(self.path, "the file db has no format record"));
        }
        for pair in &database.open_tree("entries").map_err(failed)? {
            let (id, record) = pair.map_err(failed)?;
            let id = String::from_utf8_lossy(&id);
            let added = convert(&id, &record).and_then(|entry| loader.add(entry));
            added.map_err(|why| corrupt(self.path, format!("{id}: {why}")))?;
            if let Some(mut approval) = record.last_chunk().copied() {
                missing.remove::<Approval>(&approval);
                // A void also accounts for the approval that it replaced.
                let [.., voided] = &mut approval;
                *voided = 0;
                missing.remove(&approval);
            }
        }
        Ok(())
    }
}

fn convert(id: &str, record: &[u8]) -> Result<Entry, String> {
    let Record::Decided { amount_cents, authorization_id, voided, .. } = decode(record)? else {
        return Ok(Entry::voided_unseen(id.into()));
    };
    let state = match authorization_id {
        None => State::Declined,
        Some(_) if voided => State::Voided,
        Some(_) => State::Approved,
    };
    Ok(Entry::new(id.into(), amount_cents, state, authorization_id))
}

fn decode(record: &[u8]) -> Result<Record, String> {
    let body = record.strip_prefix(&[1]).ok_or("unknown record version")?;
    match bincode::serde::decode_from_slice(body, bincode::config::standard().with_limit::<4096>()) {
        Ok((record, read)) if read == body.len() => Ok(record),
        Ok(_) => Err("trailing bytes after the record".into()),
        Err(error) => Err(error.to_string()),
    }
}

fn scan_approvals(file: &File) -> io::Result<HashSet<Approval>> {
    let width = BEFORE_APPROVAL.len() + size_of::<Approval>();
    let (mut found, mut buffer) = (HashSet::new(), Vec::new());
    while file.take(SCAN_BYTES).read_to_end(&mut buffer)? > 0 {
        found.extend(buffer.windows(width).filter_map(|window| {
            let approval = window.strip_prefix(BEFORE_APPROVAL)?;
            let (voided, digits) = approval.strip_prefix(b"auth-")?.split_last()?;
            Approval::try_from(approval)
                .ok()
                .filter(|_| *voided <= 1 && digits.iter().all(u8::is_ascii_hexdigit))
        }));
        buffer.drain(..buffer.len().saturating_sub(width));
    }
    Ok(found)
}

fn copy_database(from: &Path, to: &Path) -> io::Result<()> {
    shred(to)?;
    fs::create_dir_all(to.join("blobs"))?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name == "blobs" {
            for blob in fs::read_dir(from.join(&name))? {
                let blob = blob?;
                fs::copy(blob.path(), to.join(&name).join(blob.file_name()))?;
            }
        } else if name == "db" || name == "conf" || is_finished_snapshot(&name) {
            fs::copy(from.join(&name), to.join(&name))?;
        }
    }
    Ok(())
}

/// sled would take an unfinished page-table snapshot for the latest one, and reject the database.
fn is_finished_snapshot(name: &str) -> bool {
    name.starts_with("snap.") && !name.ends_with(".generating")
}

/// Removes whatever is left of format 1.
pub(super) fn erase(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if ["db", "blobs", COPY, ACCEPT_LOSS].contains(&name.as_str()) || name.starts_with("snap.") {
            shred(&path.join(name))?;
        }
    }
    Ok(())
}

/// Zeroes files before removing them, so that the freed blocks hold no fingerprints where the disk overwrites in place.
fn shred(path: &Path) -> io::Result<()> {
    let Some(metadata) = if_exists(fs::symlink_metadata(path))? else { return Ok(()) };
    if metadata.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| shred(&entry?.path()))?;
        return fs::remove_dir(path);
    }
    // Another hard link belongs to a backup.
    if metadata.is_file() && metadata.nlink() == 1 && metadata.len() > 0 {
        let mut file = File::options().write(true).open(path)?;
        io::copy(&mut io::repeat(0).take(metadata.len()), &mut file)?;
        file.sync_data()?;
    }
    fs::remove_file(path)
}
