//! A checkpoint: all records of a state, packed into immutable files.
//!
//! Each part, `base-N`, holds a key range. The next generation hard-links unchanged parts. That pays because
//! most of a large state is the deduplication table, a queue that changes only at its ends.
//!
//! The manifest, `base`, has the same file format. It maps each part's first key to its checksum and last
//! key.
//!
//! `base` may instead be the only part: releases relabelled directories of formats 6 to 8 as 10 or 11, and
//! split that file only at the next compaction.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::block::{self, Block};
use super::part::{Magic, Part, PartWriter};
use crate::error::StorageError;
use crate::large_file;

pub(super) const MANIFEST: &str = "base";
const MANIFEST_MAGIC: Magic = *b"agm1";
const PART_MAGIC: Magic = *b"agp1";
/// Differs from a part's, so that a part misplaced as the manifest is not mistaken for the whole state.
const SINGLE_FILE_MAGIC: Magic = *b"agb1";

/// A part is full at `PART_BYTES`, or at 1/`PART_SHARE` of all earlier parts if that is more. Each part is an
/// open file, and this keeps their number logarithmic: about 140 for 4 GiB.
pub(super) const PART_BYTES: u64 = 4 << 20;
const PART_SHARE: u64 = 32;

/// An open checkpoint. Clones share the files, which stay readable after deletion.
#[derive(Clone, Debug)]
pub(super) struct Checkpoint(Arc<Spans>);

/// A part with its key range.
#[derive(Clone, Debug)]
pub(super) struct Span {
    part: Part,
    path: PathBuf,
    /// The first and last key. `None` for a single-file checkpoint, which covers all keys.
    keys: Option<[Vec<u8>; 2]>,
}

/// In key order.
#[derive(Clone, Debug, Default)]
struct Spans(Vec<Span>);

impl Drop for Spans {
    fn drop(&mut self) {
        large_file::free_sequentially(self.0.drain(..).filter_map(|span| span.part.into_file()).collect());
    }
}

impl Span {
    pub(super) fn begins_after(&self, key: &[u8]) -> bool {
        self.keys.as_ref().is_some_and(|[first, _]| key < &first[..])
    }

    pub(super) fn ends_before(&self, key: &[u8]) -> bool {
        self.keys.as_ref().is_some_and(|[_, last]| &last[..] < key)
    }

    /// As [`Checkpoint::blocks`], for this part.
    pub(super) fn blocks(
        &self,
        directory: &Path,
    ) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        self.part.blocks(if self.keys.is_some() { PART_MAGIC } else { SINGLE_FILE_MAGIC }, directory)
    }

    /// Evicts the part from the page cache, so that the next read comes from the disk.
    pub(super) fn evict(&self) {
        self.part.evict();
    }
}

fn part_path(generation: &Path, index: usize) -> PathBuf {
    generation.join(format!("{MANIFEST}-{index}"))
}

/// Reads a generation's manifest from the disk.
pub(super) fn verify_manifest(generation: &Path, directory: &Path) -> Result<(), StorageError> {
    let failed = StorageError::reading(directory, "read the state");
    let manifest = Part::open(&generation.join(MANIFEST)).map_err(&failed)?;
    manifest.evict();
    if manifest.has(SINGLE_FILE_MAGIC).map_err(failed)? {
        return Ok(());
    }
    manifest.blocks(MANIFEST_MAGIC, directory).try_for_each(|block| block.map(drop))
}

impl Checkpoint {
    /// `None` if the generation has no manifest.
    pub(super) fn open(generation: &Path, directory: &Path) -> Result<Option<Checkpoint>, StorageError> {
        let failed = StorageError::reading(directory, "open the state");
        let open = |path: &Path| match Part::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some).map_err(&failed),
        };
        let path = generation.join(MANIFEST);
        let Some(manifest) = open(&path)? else { return Ok(None) };
        if manifest.has(SINGLE_FILE_MAGIC).map_err(&failed)? {
            return Ok(Some(Checkpoint(Arc::new(Spans(vec![Span { part: manifest, path, keys: None }])))));
        }
        let mut spans = Spans::default();
        for listed in block::records(manifest.blocks(MANIFEST_MAGIC, directory)) {
            let (first, value) = listed?;
            let path = part_path(generation, spans.0.len());
            let corrupt = |how| StorageError::corrupt(directory, format!("{} is {how}", path.display()));
            let part = open(&path)?.ok_or_else(|| corrupt("missing"))?;
            let checksum = part.checksum().map_err(&failed)?;
            let last = checksum.and_then(|checksum| value.strip_prefix(&checksum));
            let last = last.ok_or_else(|| corrupt("corrupt"))?.to_vec();
            spans.0.push(Span { part, path, keys: Some([first, last]) });
        }
        Ok(Some(Checkpoint(Arc::new(spans))))
    }

    /// The total size of the parts.
    pub(super) fn bytes(&self) -> u64 {
        self.spans().iter().map(|span| span.part.bytes()).sum()
    }

    /// The parts in key order.
    pub(super) fn spans(&self) -> &[Span] {
        &self.0.0
    }

    /// All records in key order. Stops after the first error, which names `directory`.
    pub(super) fn blocks(
        &self,
        directory: &Path,
    ) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        let (checkpoint, directory) = (self.clone(), directory.to_owned());
        let blocks =
            (0..self.spans().len()).flat_map(move |index| checkpoint.spans()[index].blocks(&directory));
        blocks.scan(false, |ended, block| (!std::mem::replace(ended, block.is_err())).then_some(block))
    }
}

/// Writes a checkpoint. Unusable after an error.
#[derive(Debug)]
pub(super) struct CheckpointWriter {
    generation: PathBuf,
    complete: Spans,
    /// The size of the complete parts.
    bytes: u64,
    /// The part being written, with its first key.
    open: Option<(PartWriter, Vec<u8>)>,
    last_key: Option<Vec<u8>>,
}

impl CheckpointWriter {
    pub(super) fn new(generation: &Path) -> CheckpointWriter {
        let (generation, complete) = (generation.to_owned(), Spans::default());
        CheckpointWriter { generation, complete, bytes: 0, open: None, last_key: None }
    }

    /// Appends a record. Returns false, and does nothing, if the key does not ascend.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<bool> {
        if !self.ascends(key) {
            return Ok(false);
        }
        let last_key = self.last_key.get_or_insert_default();
        last_key.clear();
        last_key.extend_from_slice(key);
        let full = self.full_bytes();
        let (part, _) = match &mut self.open {
            Some(open) => open,
            None => self.open.insert((PartWriter::create(&self.next_path(), PART_MAGIC)?, key.to_vec())),
        };
        part.put(key, value)?;
        if part.bytes() >= full {
            self.complete_part()?;
        }
        Ok(true)
    }

    /// Hard-links a part of another checkpoint and returns its size. On `None` the caller must copy its
    /// records instead.
    pub(super) fn keep(&mut self, span: &Span) -> io::Result<Option<u64>> {
        let Some([first, last]) = &span.keys else { return Ok(None) };
        // Small parts are merged with their neighbours, or they would accumulate.
        if span.part.bytes() < self.full_bytes() / 2 || !self.ascends(first) {
            return Ok(None);
        }
        self.complete_part()?;
        let path = self.next_path();
        // Some file systems lack hard links, and the open file may have been unlinked.
        if fs::hard_link(&span.path, &path).is_err() {
            return Ok(None);
        }
        // The path may now name another file, and only the open one will be verified.
        if !span.part.is_at(&path)? {
            return fs::remove_file(&path).map(|()| None);
        }
        self.last_key = Some(last.clone());
        self.push(Span { path, ..span.clone() });
        Ok(Some(span.part.bytes()))
    }

    /// Writes the last part and the manifest. Syncs the files, but not the directory. No `put` may follow.
    pub(super) fn finish(&mut self) -> io::Result<Checkpoint> {
        self.complete_part()?;
        let mut manifest = PartWriter::create(&self.generation.join(MANIFEST), MANIFEST_MAGIC)?;
        for Span { part, keys, .. } in &self.complete.0 {
            let (checksum, [first, last]) =
                part.checksum()?.zip(keys.as_ref()).ok_or(io::ErrorKind::InvalidData)?;
            manifest.put(first, &[&checksum, &last[..]].concat())?;
        }
        manifest.finish()?;
        // The writer keeps its handles, so that the files are freed incrementally if the checkpoint is
        // abandoned.
        Ok(Checkpoint(Arc::new(self.complete.clone())))
    }

    fn ascends(&self, key: &[u8]) -> bool {
        self.last_key.as_deref().is_none_or(|last| last < key)
    }

    fn full_bytes(&self) -> u64 {
        PART_BYTES.max(self.bytes / PART_SHARE)
    }

    fn next_path(&self) -> PathBuf {
        part_path(&self.generation, self.complete.0.len())
    }

    fn complete_part(&mut self) -> io::Result<()> {
        if let Some(((part, first), last)) = self.open.take().zip(self.last_key.clone()) {
            self.push(Span { part: part.finish()?, path: self.next_path(), keys: Some([first, last]) });
        }
        Ok(())
    }

    fn push(&mut self, span: Span) {
        self.bytes += span.part.bytes();
        self.complete.0.push(span);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(generation: &Path) -> Result<Vec<Vec<u8>>, StorageError> {
        let checkpoint = Checkpoint::open(generation, generation)?.unwrap();
        block::records(checkpoint.blocks(generation)).map(|record| Ok(record?.0)).collect()
    }

    /// Three parts of two records each.
    fn write(generation: &Path, filling: u8) -> Checkpoint {
        let mut writer = CheckpointWriter::new(generation);
        for key in 0..6 {
            assert!(writer.put(&[key], &vec![filling; PART_BYTES as usize / 2]).unwrap());
        }
        writer.finish().unwrap()
    }

    #[test]
    fn keys_out_of_order_are_rejected() {
        let (other, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut writer = CheckpointWriter::new(root.path());
        let other = write(other.path(), 1);
        let mut keep = |index: usize| writer.keep(&other.spans()[index]).unwrap().is_some();
        assert_eq!([1, 0, 1].map(&mut keep), [true, false, false]);
        let taken = [3, 5, 7, 6, 7, 4, 8].map(|key| writer.put(&[key], b"v").unwrap());
        assert_eq!(taken, [false, true, true, false, false, false, true]);
        writer.finish().unwrap();
        assert_eq!(keys(root.path()).unwrap().concat(), [2, 3, 5, 7, 8]);
    }

    #[test]
    fn a_missing_or_swapped_part_is_corruption() {
        let (other, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        assert_eq!(
            [write(root.path(), 1), write(other.path(), 2)].map(|checkpoint| checkpoint.spans().len()),
            [3, 3]
        );
        let is_detected = || matches!(keys(root.path()), Err(StorageError::Damaged { .. }));
        for index in 0..3 {
            let path = part_path(root.path(), index);
            let good = fs::read(&path).unwrap();
            for another in [part_path(other.path(), index), part_path(root.path(), (index + 1) % 3)] {
                fs::copy(&another, &path).unwrap();
                assert!(is_detected(), "{another:?} as part {index}");
            }
            fs::write(&path, b"").unwrap();
            assert!(is_detected(), "part {index} is empty");
            fs::remove_file(&path).unwrap();
            assert!(is_detected(), "part {index} is missing");
            fs::write(&path, good).unwrap();
        }
        assert_eq!(keys(root.path()).unwrap().concat(), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn a_part_in_place_of_the_manifest_is_corruption() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), 1);
        fs::copy(part_path(root.path(), 0), root.path().join(MANIFEST)).unwrap();
        assert!(matches!(keys(root.path()), Err(StorageError::Damaged { .. })));
    }

    #[test]
    fn a_corrupt_manifest_is_detected() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), 1);
        let path = root.path().join(MANIFEST);
        let good = fs::read(&path).unwrap();
        let is_detected = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            matches!(keys(root.path()), Err(StorageError::Damaged { .. }))
        };
        for at in 0..good.len() {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 1 << bit;
                assert!(is_detected(&bad), "bit {bit} flipped in byte {at}");
            }
            assert!(is_detected(&good[..at]), "{at} bytes are left");
        }
    }
}
