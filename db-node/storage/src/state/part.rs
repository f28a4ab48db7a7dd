//! A part of a base: records, densely, in one file that never changes again.
//!
//! It is a mark, then blocks, then a block that is empty. A block is the length of its content, a checksum of the whole file
//! up to there, and the content: records in the order of their keys, each key and each value behind its length.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use super::block::{BLOCK_BYTES, Block};
use super::record;
use crate::error::StorageError;
use crate::large_file::LargeFile;
use crate::sync::sync_data;

/// How a file begins: it tells what its records are.
pub(super) type Mark = [u8; 4];
/// Length, checksum.
const HEADER_BYTES: usize = 4 + 4;
/// Made durable after so many bytes at most, so that whoever else waits for the disk never waits for all of it.
const UNSYNCED_BYTES: u64 = 1 << 20;

/// A part that can be read. All clones are the same file, which may have been removed meanwhile.
#[derive(Clone, Debug)]
pub(super) struct Part {
    file: Arc<LargeFile>,
    bytes: u64,
}

impl Part {
    /// The part in that file.
    pub(super) fn open(path: &Path) -> io::Result<Part> {
        let file = LargeFile(File::options().read(true).write(true).open(path)?);
        let bytes = file.metadata()?.len();
        Ok(Part { file: Arc::new(file), bytes })
    }

    /// How large the file is.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether it begins with this mark.
    pub(super) fn has(&self, mark: Mark) -> io::Result<bool> {
        Ok(self.four_bytes(0)? == Some(mark))
    }

    /// The checksum of all its records, as its end tells it. To read them shows whether that is so.
    pub(super) fn checksum(&self) -> io::Result<Option<[u8; 4]>> {
        self.four_bytes(self.bytes.saturating_sub(4))
    }

    fn four_bytes(&self, at: u64) -> io::Result<Option<[u8; 4]>> {
        let mut bytes = [0; 4];
        (at + 4 <= self.bytes).then(|| self.file.read_exact_at(&mut bytes, at).map(|()| bytes)).transpose()
    }

    /// Whether this is a name of its file.
    pub(super) fn is_at(&self, path: &Path) -> io::Result<bool> {
        let (own, named) = (self.file.metadata()?, path.metadata()?);
        Ok((own.dev(), own.ino()) == (named.dev(), named.ino()))
    }

    /// Asks the system to drop it from its cache. Not all can, or do.
    pub(super) fn evict(&self) {
        #[cfg(target_os = "linux")]
        let _ = nix::fcntl::posix_fadvise(
            &**self.file,
            0,
            0,
            nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED,
        );
    }

    /// The file, unless a clone has it, too.
    pub(super) fn into_file(self) -> Option<LargeFile> {
        Arc::into_inner(self.file)
    }

    /// All records in the order of their keys, of a part of this data directory. Damage ends them with an error.
    pub(super) fn blocks(
        &self,
        mark: Mark,
        directory: &Path,
    ) -> impl Iterator<Item = Result<Block, StorageError>> + Send + use<> {
        let directory = directory.to_owned();
        let mut blocks = Blocks { part: self.clone(), mark, at: 0, checksum: crc32fast::Hasher::new() };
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
    Damage,
}

impl Failure {
    fn of(self, directory: &Path) -> StorageError {
        match self {
            Failure::Io(error) => StorageError::io(directory, "read the state")(error),
            Failure::Damage => StorageError::damaged(directory, "its state fails its integrity check"),
        }
    }
}

/// Reads one block after the other.
struct Blocks {
    part: Part,
    mark: Mark,
    at: u64,
    checksum: crc32fast::Hasher,
}

impl Blocks {
    /// None: that was the last one.
    fn next(&mut self) -> Result<Option<Block>, Failure> {
        if self.at == 0 && self.read(self.mark.len())? != self.mark {
            return Err(Failure::Damage);
        }
        let header = self.read(HEADER_BYTES)?;
        let (length, checksum) = header.split_first_chunk().ok_or(Failure::Damage)?;
        let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| Failure::Damage)?;
        let block = self.read(length)?;
        self.checksum.update(&block);
        if self.checksum.clone().finalize().to_be_bytes() != checksum {
            return Err(Failure::Damage);
        }
        match length {
            0 if self.at == self.part.bytes => Ok(None),
            0 => Err(Failure::Damage),
            _ => Block::of(block).map(Some).ok_or(Failure::Damage),
        }
    }

    fn read(&mut self, length: usize) -> Result<Vec<u8>, Failure> {
        let end = self.at + length as u64;
        if end > self.part.bytes {
            return Err(Failure::Damage);
        }
        let mut bytes = vec![0; length];
        self.part.file.read_exact_at(&mut bytes, self.at).map_err(|error| match error.kind() {
            // It was cut short since it was opened.
            io::ErrorKind::UnexpectedEof => Failure::Damage,
            _ => Failure::Io(error),
        })?;
        self.at = end;
        Ok(bytes)
    }
}

/// A part on its way to its file.
#[derive(Debug)]
pub(super) struct PartWriter {
    /// As far as it is written.
    part: Part,
    block: Vec<u8>,
    checksum: crc32fast::Hasher,
    unsynced: u64,
}

impl PartWriter {
    /// Begins a new file.
    pub(super) fn create(path: &Path, mark: Mark) -> io::Result<PartWriter> {
        let file = Arc::new(LargeFile(File::options().read(true).write(true).create_new(true).open(path)?));
        (&**file).write_all(&mark)?;
        let (block, checksum) = (Vec::with_capacity(BLOCK_BYTES), crc32fast::Hasher::new());
        Ok(PartWriter { part: Part { file, bytes: mark.len() as u64 }, block, checksum, unsynced: 0 })
    }

    /// Appends a record.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        record::put(key, value, &mut self.block);
        if self.block.len() >= BLOCK_BYTES { self.write_block() } else { Ok(()) }
    }

    /// How large the file is so far.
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

    /// Writes what is left of it, and makes it durable.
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

    const MARK: Mark = *b"test";

    fn numbered(count: u32) -> Vec<KeyValue> {
        let value = |at: u32| vec![at as u8; (at * 7919 % 3000) as usize];
        (0..count).map(|at| (at.to_be_bytes().to_vec(), value(at))).collect()
    }

    fn write(path: &Path, records: &[KeyValue]) {
        let mut writer = PartWriter::create(path, MARK).unwrap();
        for (key, value) in records {
            writer.put(key, value).unwrap();
        }
        assert_eq!(writer.finish().unwrap().bytes(), fs::metadata(path).unwrap().len());
    }

    fn read(path: &Path) -> Result<Vec<KeyValue>, StorageError> {
        block::records(Part::open(path).unwrap().blocks(MARK, path)).collect()
    }

    #[test]
    fn records_come_back_whatever_their_number_and_size() {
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
    fn any_flipped_bit_and_any_missing_or_additional_byte_is_found() {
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
    fn a_missing_block_is_found() {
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
