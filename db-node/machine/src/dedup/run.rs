//! The encoding of a run of deduplication entries, in memory and on disk.
//!
//! A run is a version byte, the time of its first row, and the rows. A row is its time offset in ms, the
//! response's length, 16 bytes of the key, 8 bytes of the fingerprint, and the response. Integers are
//! big-endian.
//!
//! 128 bits of SHA-256 suffice for a key: a collision takes 2^64 attempts, and one among a caller's own keys
//! harms only that caller. 64 bits of fingerprint distinguish accidental key reuse from a retry.

/// Version and time.
pub(super) const HEADER_BYTES: usize = 9;
/// A row without its response.
pub(super) const ROW_BYTES: usize = 32;
/// A run is sealed once it reaches this size.
const FULL_BYTES: usize = 4 << 10;
/// Spare capacity for the last row. Most responses are shorter.
const RESPONSE_BYTES: usize = 512;

const VERSION: u8 = 2;
pub(super) const KEY_BYTES: usize = 16;
const FINGERPRINT_BYTES: usize = 8;

pub(super) struct Row<'a> {
    pub(super) at_ms: u64,
    pub(super) key: &'a [u8],
    fingerprint: &'a [u8],
    pub(super) response: &'a [u8],
    /// Where the next row begins.
    pub(super) end: usize,
}

impl Row<'_> {
    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        key.starts_with(self.key)
    }

    pub(super) fn has_fingerprint(&self, fingerprint: &[u8]) -> bool {
        fingerprint.starts_with(self.fingerprint)
    }
}

/// Parses the row at `offset`. `None` if the run ends there or the row is truncated.
pub(super) fn row(run: &[u8], offset: usize) -> Option<Row<'_>> {
    let first_ms = u64::from_be_bytes(*run.get(1..)?.first_chunk()?);
    let rest = run.get(offset..)?;
    let (later_ms, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(KEY_BYTES)?;
    let (fingerprint, rest) = rest.split_at_checked(FINGERPRINT_BYTES)?;
    let response = rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    Some(Row {
        at_ms: first_ms.saturating_add(u32::from_be_bytes(*later_ms).into()),
        key,
        fingerprint,
        response,
        end: offset + ROW_BYTES + response.len(),
    })
}

pub(super) fn begins_row(run: &[u8], offset: usize) -> bool {
    ends(run).any(|end| end == offset) && offset < run.len() || offset == HEADER_BYTES
}

pub(super) fn rows(run: &[u8]) -> impl Iterator<Item = Row<'_>> {
    std::iter::successors(row(run, HEADER_BYTES), |before| row(run, before.end))
}

/// Where each row ends.
fn ends(run: &[u8]) -> impl Iterator<Item = usize> {
    rows(run).map(|row| row.end)
}

/// Validates a run and returns its row count. A run has at least one row and no trailing bytes.
pub(super) fn check(run: &[u8]) -> Result<usize, String> {
    match run.first() {
        Some(&VERSION) => {}
        Some(version) => return Err(format!("version {version}, but this program reads version {VERSION}")),
        None => return Err("empty".into()),
    }
    match (1..).zip(ends(run)).last() {
        Some((rows, end)) if end == run.len() => Ok(rows),
        _ => Err("a deduplication run is truncated".into()),
    }
}

/// The run that takes appends. It has no header until its first row.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenRun {
    bytes: Vec<u8>,
}

impl OpenRun {
    /// Reopens a stored run.
    pub(super) fn of(run: &[u8]) -> Self {
        OpenRun { bytes: run.to_vec() }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn non_empty(&self) -> Option<&[u8]> {
        (!self.bytes.is_empty()).then_some(&self.bytes)
    }

    fn first_ms(&self) -> Option<u64> {
        self.bytes.get(1..)?.first_chunk().map(|ms| u64::from_be_bytes(*ms))
    }

    /// Whether a row with this time still fits.
    pub(super) fn takes(&self, at_ms: u64) -> bool {
        self.first_ms().is_none_or(|first| {
            self.bytes.len() < FULL_BYTES && u32::try_from(at_ms.saturating_sub(first)).is_ok()
        })
    }

    /// Appends a row and returns its offset.
    pub(super) fn append(
        &mut self,
        at_ms: u64,
        key: &[u8; 32],
        fingerprint: &[u8; 32],
        response: &[u8],
    ) -> usize {
        if self.bytes.is_empty() {
            self.bytes.reserve_exact(FULL_BYTES + ROW_BYTES + RESPONSE_BYTES);
            self.bytes.push(VERSION);
            self.bytes.extend_from_slice(&at_ms.to_be_bytes());
        }
        let offset = self.bytes.len();
        let later_ms = at_ms.saturating_sub(self.first_ms().unwrap_or(at_ms));
        // Responses are far below 4 GiB, and `takes` has checked the time offset.
        let (later_ms, length) = (saturating_u32(later_ms), saturating_u32(response.len() as u64));
        self.bytes.extend_from_slice(&later_ms.to_be_bytes());
        self.bytes.extend_from_slice(&length.to_be_bytes());
        self.bytes.extend_from_slice(&key[..KEY_BYTES]);
        self.bytes.extend_from_slice(&fingerprint[..FINGERPRINT_BYTES]);
        self.bytes.extend_from_slice(response);
        offset
    }

    pub(super) fn complete(self) -> bytes::Bytes {
        self.bytes.into_boxed_slice().into()
    }
}

fn saturating_u32(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
