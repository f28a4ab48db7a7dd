//! The backup file, format 1. Integers are big-endian.
//!
//! ```text
//! "AGORABAK" | u32 format | config | ledger | customer | product | 4 × u64 section length | SHA-256 of all before
//! ```
//!
//! A database section is a sequence of batches, each a u32 length and a protobuf `Records`. The records are opaque here.
//! The configuration is a cluster file. Its first line may be the comment `# taken TIME`, in RFC 3339.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use agora_group::{List, catch_history_failure, check_lists, temporary_history};
use agora_machine::{History, Record, StateMachine};
use agora_proto::snapshot::Records;
use agora_runtime::ClusterConfig;
use anyhow::{Context, ensure};
use bytes::Bytes;
use prost::Message;
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

const MAGIC: &[u8; 8] = b"AGORABAK";
const FORMAT: u32 = 1;
const TAKEN: &str = "# taken ";
const HEADER_BYTES: u64 = 12;
const SECTIONS: usize = 4;
const CHECKSUM_BYTES: u64 = 32;
const TRAILER_BYTES: u64 = 8 * SECTIONS as u64 + CHECKSUM_BYTES;
const CONFIG_BYTES_MAX: u64 = 1 << 20;
pub(crate) const BATCH_BYTES_MAX: usize = 16 << 20;
/// A node ends a batch after 128 KiB, and no record is empty. An empty one would grow 32-fold as it is decoded.
const BATCH_RECORDS_MAX: usize = 128 << 10;

/// The parts of a backup, in file order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// The cluster file.
    Config,
    /// The financial service's ledger.
    Ledger,
    /// The customer database.
    Customer,
    /// The product database.
    Product,
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Section::Config => "configuration",
            Section::Ledger => "ledger",
            Section::Customer => "customer database",
            Section::Product => "product database",
        })
    }
}

/// Writes an archive in one pass.
pub(crate) struct Writer<W> {
    out: W,
    checksum: Sha256,
    lengths: [u64; SECTIONS],
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(out: W) -> io::Result<Self> {
        let mut writer = Writer { out, checksum: Sha256::new(), lengths: [0; SECTIONS] };
        writer.put(MAGIC)?;
        writer.put(&FORMAT.to_be_bytes())?;
        Ok(writer)
    }

    /// Sections must be written in order.
    pub(crate) fn append(&mut self, section: Section, bytes: &[u8]) -> io::Result<()> {
        debug_assert!(self.lengths[section as usize + 1..].iter().all(|length| *length == 0));
        self.lengths[section as usize] += bytes.len() as u64;
        self.put(bytes)
    }

    /// Returns the archive's size.
    pub(crate) fn finish(mut self) -> io::Result<u64> {
        self.put(self.lengths.map(u64::to_be_bytes).as_flattened())?;
        self.out.write_all(&self.checksum.finalize())?;
        Ok(HEADER_BYTES + self.lengths.iter().sum::<u64>() + TRAILER_BYTES)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.out.write_all(bytes)
    }
}

/// The first section of a backup whose cut was taken just now.
pub(crate) fn config_section(cluster_file: &str) -> Bytes {
    format!("{TAKEN}{}\n{cluster_file}", humantime::format_rfc3339_seconds(SystemTime::now())).into()
}

/// Encodes a batch of at most [`BATCH_BYTES_MAX`] for a database section.
pub(crate) fn encode_batch(batch: &Records) -> Bytes {
    let body = batch.encode_to_vec();
    [&(body.len() as u32).to_be_bytes()[..], &body].concat().into()
}

fn read_batch(section: &mut impl BufRead) -> anyhow::Result<Option<Records>> {
    if section.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let length = u32::from_be_bytes(read_array(section)?) as usize;
    ensure!(length <= BATCH_BYTES_MAX, "a batch of {length} bytes exceeds the limit of {BATCH_BYTES_MAX}");
    let mut body = vec![0; length];
    section.read_exact(&mut body).context("a batch is truncated")?;
    decode_batch(body.into()).map(Some)
}

pub(crate) fn decode_batch(body: Bytes) -> anyhow::Result<Records> {
    check_lists(&body, &[List::new("records", &[1], BATCH_RECORDS_MAX)]).map_err(anyhow::Error::msg)?;
    Ok(Records::decode(body)?)
}

fn check_header(input: &mut impl Read) -> anyhow::Result<()> {
    ensure!(
        read_array(input)? == *MAGIC,
        "it is not an Agora backup, or is encrypted, compressed or corrupt"
    );
    let format = u32::from_be_bytes(read_array(input)?);
    ensure!(
        format == FORMAT,
        "it has backup format {format}, not {FORMAT}: it is corrupt or needs a newer Agora"
    );
    Ok(())
}

fn read_array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

/// A backup whose checksum has been verified. All methods block.
#[derive(Debug)]
pub struct Archive {
    file: File,
    lengths: [u64; SECTIONS],
    scratch: PathBuf,
    bytes_read: Arc<AtomicU64>,
    /// Makes loading fail, and any use of what was loaded.
    pub(crate) stop: CancellationToken,
}

/// Reads an archive's file, and counts the bytes.
struct Counted<'a>(&'a Archive);

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Archive { file, bytes_read, stop, .. } = self.0;
        if stop.is_cancelled() {
            return Err(io::Error::other("interrupted"));
        }
        (&*file).read(buffer).inspect(|bytes| _ = bytes_read.fetch_add(*bytes as u64, Ordering::Relaxed))
    }
}

impl Archive {
    /// Opens a backup read-only and verifies all of it.
    ///
    /// # Errors
    /// It is unreadable, corrupt, of an unknown format, or not a backup.
    pub fn open(path: &Path) -> anyhow::Result<Archive> {
        let open = || {
            ensure!(path.metadata()?.is_file(), "it is not a regular file; to read a pipe, give `-`");
            Archive::verify(File::open(path)?)
        };
        open().with_context(|| format!("can't use {}", path.display()))
    }

    /// Reads a backup from a stream and verifies it. The section lengths come last, so it is spooled to an unnamed
    /// file in `directory`.
    ///
    /// # Errors
    /// As [`Archive::open`], or that file can't be written.
    pub fn from_stream(mut input: impl Read, directory: &Path) -> anyhow::Result<Archive> {
        let mut header = Vec::new();
        if input.by_ref().take(HEADER_BYTES).read_to_end(&mut header)? as u64 == HEADER_BYTES {
            check_header(&mut &header[..])?;
        }
        let failed = || format!("can't copy it to a temporary file in {}", directory.display());
        let mut file = tempfile::tempfile_in(directory).with_context(failed)?;
        io::copy(&mut header.as_slice().chain(input), &mut file).with_context(failed)?;
        Archive::verify(file)
    }

    pub(crate) fn verify(mut file: File) -> anyhow::Result<Archive> {
        let size = file.metadata()?.len();
        let payload = size.checked_sub(HEADER_BYTES + TRAILER_BYTES);
        let payload =
            payload.with_context(|| format!("it is truncated or not an Agora backup: {size} bytes"))?;
        file.rewind()?;
        check_header(&mut file)?;

        file.rewind()?;
        let mut checksum = Sha256::new();
        io::copy(&mut (&file).take(size - CHECKSUM_BYTES), &mut checksum)?;
        let computed: [u8; 32] = checksum.finalize().into();
        ensure!(read_array(&mut file)? == computed, "it is corrupt or truncated: checksum mismatch");

        file.seek(SeekFrom::Start(size - TRAILER_BYTES))?;
        let mut lengths = [0; SECTIONS];
        for length in &mut lengths {
            *length = u64::from_be_bytes(read_array(&mut file)?);
        }
        let sum = lengths.into_iter().try_fold(0, u64::checked_add);
        ensure!(sum == Some(payload), "it is corrupt: its section lengths do not add up to its size");
        let (bytes_read, stop) = Default::default();
        Ok(Archive { file, lengths, scratch: std::env::temp_dir(), bytes_read, stop })
    }

    /// Sets the directory for the temporary files of what is loaded from it. The default is the system's.
    pub fn set_scratch(&mut self, directory: &Path) {
        self.scratch = directory.into();
    }

    pub(crate) fn new_history(&self) -> History {
        temporary_history(&self.scratch, &self.stop)
    }

    /// A function that returns how many bytes have been loaded so far, and the size of all sections.
    pub fn progress(&self) -> impl Fn() -> (u64, u64) + Send + use<> {
        let (bytes_read, size) = (Arc::clone(&self.bytes_read), self.lengths.iter().sum());
        move || (bytes_read.load(Ordering::Relaxed).min(size), size)
    }

    /// The configuration of the cluster that was backed up.
    ///
    /// # Errors
    /// It is unreadable or invalid.
    pub fn config(&mut self) -> anyhow::Result<ClusterConfig> {
        let mut read = || {
            ensure!(self.lengths[Section::Config as usize] <= CONFIG_BYTES_MAX, "it exceeds 1 MiB");
            let config = ClusterConfig::parse_toml(&io::read_to_string(self.section(Section::Config)?)?)?;
            config.validate()?;
            Ok(config)
        };
        read().context("can't load the backup's configuration")
    }

    /// When it was taken. `None` if an earlier release took it.
    pub fn taken(&mut self) -> Option<SystemTime> {
        let first = self.section(Section::Config).ok()?.take(CONFIG_BYTES_MAX).lines().next()?.ok()?;
        humantime::parse_rfc3339(first.strip_prefix(TAKEN)?).ok()
    }

    pub(crate) fn section(&mut self, section: Section) -> io::Result<impl BufRead + '_> {
        let before: u64 = self.lengths[..section as usize].iter().sum();
        self.file.seek(SeekFrom::Start(HEADER_BYTES + before))?;
        Ok(BufReader::new(Counted(self).take(self.lengths[section as usize])))
    }

    /// Loads a database, which also checks its internal invariants. Its history goes to temporary files,
    /// so use the result inside [`catch_history_failure`].
    pub(crate) fn load<M: StateMachine>(&mut self, section: Section) -> anyhow::Result<M> {
        let history = self.new_history();
        let (mut input, mut failure) = (self.section(section)?, None);
        let batches =
            std::iter::from_fn(|| read_batch(&mut input).map_err(|error| failure = Some(error)).ok()?);
        let records = batches.fuse().flat_map(|batch| batch.records);
        let records = records.map(|record| Record { key: record.key, value: record.value });
        let loaded = catch_history_failure(|| M::load_with(records, &history));
        failure.map_or_else(|| Ok(loaded??), Err).with_context(|| format!("can't load the {section}"))
    }
}

#[cfg(test)]
mod tests {
    use agora_customer::CustomerDb;
    use agora_product::ProductDb;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    const ALL: [Section; SECTIONS] = [Section::Config, Section::Ledger, Section::Customer, Section::Product];

    fn noise(rng: &mut StdRng) -> Bytes {
        (0..rng.random_range(0..40)).map(|_| rng.random_range(0..12)).collect()
    }

    fn written(sections: &[Bytes; SECTIONS]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes).unwrap();
        ALL.into_iter().zip(sections).for_each(|(section, content)| writer.append(section, content).unwrap());
        assert_eq!(writer.finish().unwrap(), bytes.len() as u64);
        bytes
    }

    fn verify(bytes: &[u8]) -> anyhow::Result<Archive> {
        Archive::from_stream(bytes, &std::env::temp_dir())
    }

    #[test]
    fn sections_round_trip_and_any_flip_truncation_or_extension_is_refused() {
        for seed in 0..4 {
            let mut rng = StdRng::seed_from_u64(seed);
            let sections = ALL.map(|_| noise(&mut rng));
            let good = written(&sections);
            let mut archive = verify(&good).unwrap();
            for (section, content) in ALL.into_iter().zip(sections).rev() {
                assert_eq!(content, io::read_to_string(archive.section(section).unwrap()).unwrap());
            }
            for at in 0..good.len() {
                let mut flipped = good.clone();
                flipped[at] ^= 1 << rng.random_range(0..8);
                assert!(verify(&flipped).is_err() && verify(&good[..at]).is_err(), "seed {seed}, byte {at}");
            }
            assert!(verify(&[&good[..], &[0]].concat()).is_err());
        }
    }

    #[test]
    fn garbage_under_a_valid_checksum_is_an_error() {
        for seed in 0..300 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut bytes = written(&ALL.map(|_| {
                let record = agora_proto::snapshot::Record { key: noise(&mut rng), value: noise(&mut rng) };
                let batch = Records { records: vec![record; rng.random_range(0..2)] };
                [&encode_batch(&batch)[..], &noise(&mut rng), &[0xff]].concat().into()
            }));
            let mut archive = verify(&bytes).unwrap();
            assert!(archive.config().is_err(), "seed {seed}");
            assert!(archive.load::<CustomerDb>(Section::Customer).is_err(), "seed {seed}");
            assert!(archive.load::<ProductDb>(Section::Product).is_err(), "seed {seed}");

            bytes.truncate(bytes.len() - TRAILER_BYTES as usize);
            bytes.extend(rng.random::<[u8; 8 * SECTIONS]>());
            bytes.extend(Sha256::digest(&bytes));
            assert!(verify(&bytes).unwrap_err().to_string().contains("section lengths"), "seed {seed}");
        }
    }

    #[test]
    fn the_records_of_a_batch_are_counted_before_they_are_decoded() {
        let read =
            |count| read_batch(&mut &encode_batch(&Records { records: vec![Default::default(); count] })[..]);
        assert!(read(BATCH_RECORDS_MAX).is_ok());
        assert!(read(BATCH_RECORDS_MAX + 1).is_err_and(|why| why.to_string().contains("records")));
    }
}
