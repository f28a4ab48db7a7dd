//! One immutable file of a checkpoint.
//!
//! It consists of a magic number, blocks, and an empty final block. A block is its content's length, a
//! running checksum of all content so far, and the content: length-prefixed keys and values in key order.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use super::block::{BLOCK_BYTES, Block};
use super::record;
use crate::error::{StorageError, again};
use crate::large_file::LargeFile;
use crate::sync::sync_data;

/// Identifies the kind of file.
pub(super) type Magic = [u8; 4];
/// Length, checksum.
const HEADER_BYTES: usize = 4 + 4;
/// The sync interval, which keeps other writers from waiting behind a whole file.
const UNSYNCED_BYTES: u64 = 1 << 20;

/// An open part. Clones share the file, which stays readable after deletion.
#[derive(Clone, Debug)]
pub(super) struct Part {
    file: Arc<LargeFile>,
    bytes: u64,
}

impl Part {
    pub(super) fn open(path: &Path) -> io::Result<Part> {
        let file = LargeFile(again(|| File::options().read(true).write(true).open(path))?);
        let bytes = file.metadata()?.len();
        Ok(Part { file: Arc::new(file), bytes })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the file starts with `magic`.
    pub(super) fn has(&self, magic: Magic) -> io::Result<bool> {
        Ok(self.four_bytes(0)? == Some(magic))
    }

    /// The stored checksum of all records. Only reading them verifies it.
    pub(super) fn checksum(&self) -> io::Result<Option<[u8; 4]>> {
        self.four_bytes(self.bytes.saturating_sub(4))
    }

    fn four_bytes(&self, at: u64) -> io::Result<Option<[u8; 4]>> {
        let mut bytes = [0; 4];
        (at + 4 <= self.bytes)
            .then(|| again(|| self.file.read_exact_at(&mut bytes, at)).map(|()| bytes))
            .transpose()
    }

    /// Whether `path` links to this file.
    pub(super) fn is_at(&self, path: &Path) -> io::Result<bool> {
        let (own, named) = (self.file.metadata()?, path.metadata()?);
        Ok((own.dev(), own.ino()) == (named.dev(), named.ino()))
    }

    /// Evicts the file from the page cache, on a best-effort basis.
    pub(super) fn evict(&self) {
        crate::uncached::evict(&self.file);
    }

    /// The file, if this is the last clone.
    pub(super) fn into_file(self) -> Option<LargeFile> {
        Arc::into_inner(self.file)
    }

    /// All records in key order. Stops after the first error, which names `directory`.
    pub(super) fn blocks(
        &self,
        magic: Magic,
        directory: &Path,
    ) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        let directory = directory.to_owned();
        let mut blocks = BlockReader { part: self.clone(), magic, at: 0, checksum: crc32fast::Hasher::new() };
        let mut ended = false;
        std::iter::from_fn(move || {
            if ended {
                return None;
            }
            let block = blocks.next();
            ended = !matches!(block, Ok(Some(_)));
            block.map_err(|failure| failure.of(&directory)).transpose()
        })
    }
}

enum Failure {
    Io(io::Error),
    Corrupt,
}

impl Failure {
    fn of(self, directory: &Path) -> StorageError {
        match self {
            Failure::Io(error) => StorageError::reading(directory, "read the state")(error),
            Failure::Corrupt => StorageError::corrupt(directory, "its state fails its integrity check"),
        }
    }
}

struct BlockReader {
    part: Part,
    magic: Magic,
    at: u64,
    checksum: crc32fast::Hasher,
}

impl BlockReader {
    /// `None` at the end of the file.
    fn next(&mut self) -> Result<Option<Block>, Failure> {
        if self.at == 0 && self.read(self.magic.len())? != self.magic {
            return Err(Failure::Corrupt);
        }
        let header = self.read(HEADER_BYTES)?;
        let (length, checksum) = header.split_first_chunk().ok_or(Failure::Corrupt)?;
        let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| Failure::Corrupt)?;
        let block = self.read(length)?;
        self.checksum.update(&block);
        if self.checksum.clone().finalize().to_be_bytes() != checksum {
            return Err(Failure::Corrupt);
        }
        match length {
            0 if self.at == self.part.bytes => Ok(None),
            0 => Err(Failure::Corrupt),
            _ => Block::of(block).map(Some).ok_or(Failure::Corrupt),
        }
    }

    fn read(&mut self, length: usize) -> Result<Vec<u8>, Failure> {
        let end = self.at + length as u64;
        if end > self.part.bytes {
            return Err(Failure::Corrupt);
        }
        let mut bytes = vec![0; length];
        again(|| self.part.file.read_exact_at(&mut bytes, self.at)).map_err(|error| match error.kind() {
            // The file was truncated after it was opened.
            io::ErrorKind::UnexpectedEof => Failure::Corrupt,
            _ => Failure::Io(error),
        })?;
        self.at = end;
        Ok(bytes)
    }
}

#[derive(Debug)]
pub(super) struct PartWriter {
    part: Part,
    block: Vec<u8>,
    checksum: crc32fast::Hasher,
    unsynced: u64,
}

impl PartWriter {
    pub(super) fn create(path: &Path, magic: Magic) -> io::Result<PartWriter> {
        let file = Arc::new(LargeFile(File::options().read(true).write(true).create_new(true).open(path)?));
        (&**file).write_all(&magic)?;
        let (block, checksum) = (Vec::with_capacity(BLOCK_BYTES), crc32fast::Hasher::new());
        Ok(PartWriter { part: Part { file, bytes: magic.len() as u64 }, block, checksum, unsynced: 0 })
    }

    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        record::put(key, value, &mut self.block);
        if self.block.len() >= BLOCK_BYTES { self.write_block() } else { Ok(()) }
    }

    /// The file's size so far.
    pub(super) fn bytes(&self) -> u64 {
        self.part.bytes
    }

    fn write_block(&mut self) -> io::Result<()> {
        agora_sabotage::room()?;
        let length = u32::try_from(self.block.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        self.checksum.update(&self.block);
        let header = [length, self.checksum.clone().finalize()].map(u32::to_be_bytes);
        let mut file = &**self.part.file;
        file.write_all(header.as_flattened())?;
        file.write_all(&self.block)?;
        self.unsynced += u64::from(length);
        self.part.bytes += HEADER_BYTES as u64 + u64::from(length);
        self.block.clear();
        if self.unsynced >= UNSYNCED_BYTES { self.sync() } else { Ok(()) }
    }

    fn sync(&mut self) -> io::Result<()> {
        agora_sabotage::sync()?;
        self.unsynced = 0;
        sync_data(&self.part.file)
    }

    /// Writes the remaining blocks and syncs the file.
    pub(super) fn finish(mut self) -> io::Result<Part> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        self.write_block()?;
        self.sync()?;
        Ok(self.part)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::state::{KeyValue, block};

    const MAGIC: Magic = *b"test";

    fn numbered(count: u32) -> Vec<KeyValue> {
        let value = |at: u32| vec![at as u8; (at * 7919 % 3000) as usize];
        (0..count).map(|at| (at.to_be_bytes().to_vec(), value(at))).collect()
    }

    fn write(path: &Path, records: &[KeyValue]) {
        let mut writer = PartWriter::create(path, MAGIC).unwrap();
        for (key, value) in records {
            writer.put(key, value).unwrap();
        }
        assert_eq!(writer.finish().unwrap().bytes(), fs::metadata(path).unwrap().len());
    }

    fn read(path: &Path) -> Result<Vec<KeyValue>, StorageError> {
        block::records(Part::open(path).unwrap().blocks(MAGIC, path)).collect()
    }

    #[test]
    fn records_of_any_number_and_size_round_trip() {
        let root = tempfile::tempdir().unwrap();
        for count in [0, 1, 2, 500] {
            let (path, records) = (root.path().join(count.to_string()), numbered(count));
            write(&path, &records);
            assert_eq!(read(&path).unwrap(), records);
        }
        let large = [(vec![1; 300], vec![7; 5 << 20]), (vec![2], vec![])];
        write(&root.path().join("large"), &large);
        assert_eq!(read(&root.path().join("large")).unwrap(), large);
    }

    #[test]
    fn bit_flips_truncation_and_trailing_bytes_are_detected() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("part");
        write(&path, &numbered(4));
        let good = fs::read(&path).unwrap();
        let refused = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            matches!(read(&path), Err(StorageError::Damaged { .. }))
        };
        for at in (0..good.len()).filter(|at| at % 61 == 0 || *at < 40 || *at + 20 > good.len()) {
            let mut bad = good.clone();
            bad[at] ^= 4;
            assert!(refused(&bad), "bit flipped in byte {at}");
            assert!(refused(&good[..at]), "{at} bytes are left");
        }
        assert!(refused(&[&good[..], &[0]].concat()));
    }

    #[test]
    fn a_missing_block_is_detected() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("part");
        write(&path, &numbered(500));
        let good = fs::read(&path).unwrap();
        let length = u32::from_be_bytes(good[4..8].try_into().unwrap()) as usize;
        let without_first = [&good[..4], &good[4 + HEADER_BYTES + length..]].concat();
        fs::write(&path, without_first).unwrap();
        assert!(matches!(read(&path), Err(StorageError::Damaged { .. })));
    }
}
