//! The base of a generation: all records of a state as they once were, densely, in files that never change again.
//!
//! Each part, `base-N`, has the records of a range of keys. The next generation takes a part in which nothing has changed as it is, by
//! a hard link: most of a large state is remembered answers, which are only added at one end and forgotten at the other.
//!
//! The manifest, `base`, lists the parts, in a file like theirs: of each its first key, and as the value its checksum and its last key.
//! Up to format 8 `base` was the only part.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::block::{self, Block};
use super::part::{Mark, Part, PartWriter};
use crate::error::StorageError;
use crate::large_file;

pub(super) const MANIFEST: &str = "base";
const OF_MANIFEST: Mark = *b"agm1";
const OF_PART: Mark = *b"agp1";
/// Not that of a part, lest one that has got into the manifest's place be taken for the whole state.
const OF_ONLY_PART: Mark = *b"agb1";

/// A part is full when it has so many bytes, or this share of all before it, if that is more. Each is an open file, and so their number
/// grows with the logarithm of the state: some 140 for 4 GiB.
pub(super) const PART_BYTES: u64 = 4 << 20;
const PART_SHARE: u64 = 32;

/// A base that can be read. All clones are the same files, which may have been removed meanwhile.
#[derive(Clone, Debug)]
pub(super) struct Base(Arc<Spans>);

/// A part in its place in a base.
#[derive(Clone, Debug)]
pub(super) struct Span {
    part: Part,
    path: PathBuf,
    /// Its first key and its last one. None: any key, for it is the only part of format 8 or less.
    keys: Option<[Vec<u8>; 2]>,
}

/// In the order of their keys.
#[derive(Clone, Debug, Default)]
struct Spans(Vec<Span>);

impl Drop for Spans {
    fn drop(&mut self) {
        large_file::drop_in_turn(self.0.drain(..).filter_map(|span| span.part.into_file()).collect());
    }
}

impl Span {
    /// Whether this key comes before all of its own.
    pub(super) fn begins_after(&self, key: &[u8]) -> bool {
        self.keys.as_ref().is_some_and(|[first, _]| key < &first[..])
    }

    /// Whether this key comes after all of its own.
    pub(super) fn ends_before(&self, key: &[u8]) -> bool {
        self.keys.as_ref().is_some_and(|[_, last]| &last[..] < key)
    }

    /// Its records, as [`Base::blocks`] has them.
    pub(super) fn blocks(
        &self,
        directory: &Path,
    ) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        self.part.blocks(if self.keys.is_some() { OF_PART } else { OF_ONLY_PART }, directory)
    }

    /// Has its records come from the disk when they are read next, and not from the system's cache.
    pub(super) fn evict(&self) {
        self.part.evict();
    }
}

fn part_path(generation: &Path, place: usize) -> PathBuf {
    generation.join(format!("{MANIFEST}-{place}"))
}

impl Base {
    /// The base of the generation at this path in this data directory, if it has one.
    pub(super) fn open(generation: &Path, directory: &Path) -> Result<Option<Base>, StorageError> {
        let failed = StorageError::io(directory, "open the state");
        let open = |path: &Path| match Part::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some).map_err(&failed),
        };
        let path = generation.join(MANIFEST);
        let Some(manifest) = open(&path)? else { return Ok(None) };
        if manifest.has(OF_ONLY_PART).map_err(&failed)? {
            return Ok(Some(Base(Arc::new(Spans(vec![Span { part: manifest, path, keys: None }])))));
        }
        let mut spans = Spans::default();
        for listed in block::records(manifest.blocks(OF_MANIFEST, directory)) {
            let (first, value) = listed?;
            let path = part_path(generation, spans.0.len());
            let damaged = |how| StorageError::damaged(directory, format!("{} is {how}", path.display()));
            let part = open(&path)?.ok_or_else(|| damaged("missing"))?;
            let checksum = part.checksum().map_err(&failed)?;
            let last = checksum.and_then(|checksum| value.strip_prefix(&checksum));
            let last = last.ok_or_else(|| damaged("corrupt"))?.to_vec();
            spans.0.push(Span { part, path, keys: Some([first, last]) });
        }
        Ok(Some(Base(Arc::new(spans))))
    }

    /// How large its parts are.
    pub(super) fn bytes(&self) -> u64 {
        self.spans().iter().map(|span| span.part.bytes()).sum()
    }

    /// Its parts, in the order of their keys.
    pub(super) fn spans(&self) -> &[Span] {
        &self.0.0
    }

    /// All records in the order of their keys, of the base of this data directory. Damage ends them with an error.
    pub(super) fn blocks(
        &self,
        directory: &Path,
    ) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        let (base, directory) = (self.clone(), directory.to_owned());
        let blocks = (0..self.spans().len()).flat_map(move |place| base.spans()[place].blocks(&directory));
        blocks.scan(false, |ended, block| (!std::mem::replace(ended, block.is_err())).then_some(block))
    }
}

/// A base on its way to its files. It is of no use after an error.
#[derive(Debug)]
pub(super) struct BaseWriter {
    generation: PathBuf,
    complete: Spans,
    /// Of those.
    bytes: u64,
    /// The part that grows, with its first key.
    open: Option<(PartWriter, Vec<u8>)>,
    last_key: Option<Vec<u8>>,
}

impl BaseWriter {
    /// Begins one in a generation's directory.
    pub(super) fn new(generation: &Path) -> BaseWriter {
        let (generation, complete) = (generation.to_owned(), Spans::default());
        BaseWriter { generation, complete, bytes: 0, open: None, last_key: None }
    }

    /// Appends a record. Keys must ascend: false if this one does not, and then nothing was done.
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
            None => self.open.insert((PartWriter::create(&self.next_path(), OF_PART)?, key.to_vec())),
        };
        part.put(key, value)?;
        if part.bytes() >= full {
            self.complete_part()?;
        }
        Ok(true)
    }

    /// Appends a part of another base as it is, and tells how large it is. None: its records are to be put instead.
    pub(super) fn keep(&mut self, span: &Span) -> io::Result<Option<u64>> {
        let Some([first, last]) = &span.keys else { return Ok(None) };
        // A small one joins what is written beside it, or there would be ever more of them.
        if span.part.bytes() < self.full_bytes() / 2 || !self.ascends(first) {
            return Ok(None);
        }
        self.complete_part()?;
        let path = self.next_path();
        // Some file systems have no links; and the file may have been removed, though it can still be read.
        if fs::hard_link(&span.path, &path).is_err() {
            return Ok(None);
        }
        // Another file may have got its name, and only the one that is open will be checked.
        if !span.part.is_at(&path)? {
            return fs::remove_file(&path).map(|()| None);
        }
        self.last_key = Some(last.clone());
        self.push(Span { path, ..span.clone() });
        Ok(Some(span.part.bytes()))
    }

    /// Writes what is left of it, and makes its files durable, but not their names. Nothing can be put into it afterwards.
    pub(super) fn finish(&mut self) -> io::Result<Base> {
        self.complete_part()?;
        let mut manifest = PartWriter::create(&self.generation.join(MANIFEST), OF_MANIFEST)?;
        for Span { part, keys, .. } in &self.complete.0 {
            let (checksum, [first, last]) =
                part.checksum()?.zip(keys.as_ref()).ok_or(io::ErrorKind::InvalidData)?;
            manifest.put(first, &[&checksum, &last[..]].concat())?;
        }
        manifest.finish()?;
        // It keeps the files open, too: should they be removed after all, they are freed bit by bit.
        Ok(Base(Arc::new(self.complete.clone())))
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
        let base = Base::open(generation, generation)?.unwrap();
        block::records(base.blocks(generation)).map(|record| Ok(record?.0)).collect()
    }

    /// Three parts of two records each.
    fn write(generation: &Path, filling: u8) -> Base {
        let mut writer = BaseWriter::new(generation);
        for key in 0..6 {
            assert!(writer.put(&[key], &vec![filling; PART_BYTES as usize / 2]).unwrap());
        }
        writer.finish().unwrap()
    }

    #[test]
    fn what_does_not_ascend_is_not_taken() {
        let (other, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut writer = BaseWriter::new(root.path());
        let other = write(other.path(), 1);
        let mut keep = |place: usize| writer.keep(&other.spans()[place]).unwrap().is_some();
        assert_eq!([1, 0, 1].map(&mut keep), [true, false, false]);
        let taken = [3, 5, 7, 6, 7, 4, 8].map(|key| writer.put(&[key], b"v").unwrap());
        assert_eq!(taken, [false, true, true, false, false, false, true]);
        writer.finish().unwrap();
        assert_eq!(keys(root.path()).unwrap().concat(), [2, 3, 5, 7, 8]);
    }

    #[test]
    fn a_part_that_is_missing_or_another_one_is_damage() {
        let (other, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        assert_eq!([write(root.path(), 1), write(other.path(), 2)].map(|base| base.spans().len()), [3, 3]);
        let is_found = || matches!(keys(root.path()), Err(StorageError::Damaged { .. }));
        for place in 0..3 {
            let path = part_path(root.path(), place);
            let good = fs::read(&path).unwrap();
            for another in [part_path(other.path(), place), part_path(root.path(), (place + 1) % 3)] {
                fs::copy(&another, &path).unwrap();
                assert!(is_found(), "{another:?} in place {place}");
            }
            fs::write(&path, b"").unwrap();
            assert!(is_found(), "part {place} is empty");
            fs::remove_file(&path).unwrap();
            assert!(is_found(), "part {place} is missing");
            fs::write(&path, good).unwrap();
        }
        assert_eq!(keys(root.path()).unwrap().concat(), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn a_part_in_the_place_of_the_manifest_is_damage() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), 1);
        fs::copy(part_path(root.path(), 0), root.path().join(MANIFEST)).unwrap();
        assert!(matches!(keys(root.path()), Err(StorageError::Damaged { .. })));
    }

    #[test]
    fn damage_to_the_manifest_is_found() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), 1);
        let path = root.path().join(MANIFEST);
        let good = fs::read(&path).unwrap();
        let is_found = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            matches!(keys(root.path()), Err(StorageError::Damaged { .. }))
        };
        for at in 0..good.len() {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 1 << bit;
                assert!(is_found(&bad), "bit {bit} flipped in byte {at}");
            }
            assert!(is_found(&good[..at]), "{at} bytes are left");
        }
    }
}
