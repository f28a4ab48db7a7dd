//! The log's in-memory index of entry locations and metadata. Writes and recovery update it through the same
//! code.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, RangeBounds};

use super::ops::{self, Op, ReplayError};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) segment: u64,
    pub(super) offset: u64,
    pub(super) length: u32,
    pub(super) checksum: u32,
}

/// The placeholder for entries in deleted segments. Replay must end with all of them purged.
const DELETED: Location = Location { segment: 0, offset: 0, length: 0, checksum: 0 };

/// Exceeds the length of any real log.
const POSITIONS_MAX: usize = 1 << 28;

/// Positions `first .. first + locations.len()`, all above `purged`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    purged: Option<u64>,
    first: u64,
    locations: VecDeque<Location>,
    meta: BTreeMap<String, Vec<u8>>,
}

impl Index {
    pub(super) fn purged(&self) -> Option<u64> {
        self.purged
    }

    pub(super) fn first(&self) -> Option<u64> {
        (!self.locations.is_empty()).then_some(self.first)
    }

    pub(super) fn last(&self) -> Option<u64> {
        (self.first + self.locations.len() as u64).checked_sub(1).filter(|_| !self.locations.is_empty())
    }

    pub(super) fn meta(&self, name: &str) -> Option<&[u8]> {
        self.meta.get(name).map(Vec::as_slice)
    }

    /// The segment of the first entry.
    pub(super) fn first_segment(&self) -> Option<u64> {
        self.locations.front().map(|location| location.segment)
    }

    /// The offset of a segment's last entry, or 0.
    pub(super) fn last_offset_in(&self, segment: u64) -> u64 {
        let end = self.locations.partition_point(|location| location.segment <= segment);
        self.locations
            .range(..end)
            .next_back()
            .filter(|last| last.segment == segment)
            .map_or(0, |last| last.offset)
    }

    /// Encodes the bounds and metadata, for a segment's first frame.
    pub(super) fn put_summary(&self, payload: &mut Vec<u8>) {
        ops::put_summary(payload, self.purged, self.first().zip(self.last()));
        for (name, value) in &self.meta {
            ops::put_meta(payload, name, Some(value));
        }
    }

    /// The index at the start of the oldest remaining segment.
    pub(super) fn begin(purged: Option<u64>, bounds: Option<(u64, u64)>) -> Result<Index, ReplayError> {
        let (first, last) = bounds.unwrap_or((1, 0));
        let count = last.checked_add(1).and_then(|end| end.checked_sub(first));
        let count =
            count.and_then(|count| usize::try_from(count).ok()).filter(|count| *count < POSITIONS_MAX);
        let count = count.ok_or(ReplayError::ImpossibleBounds)?;
        let locations = std::iter::repeat_n(DELETED, count).collect();
        Ok(Index { purged, first, locations, meta: BTreeMap::new() })
    }

    /// Applies an operation of `payload`, which is stored at the given segment and offset.
    pub(super) fn apply(
        &mut self,
        op: Op<'_>,
        payload: &[u8],
        (segment, offset): (u64, u64),
    ) -> Result<(), ReplayError> {
        match op {
            Op::Summary { purged, bounds } => {
                if (purged, bounds) != (self.purged, self.first().zip(self.last())) {
                    return Err(ReplayError::DoesNotFollow);
                }
                // All current values follow. An incomplete copy of the previous segment may have missed a removal.
                self.meta.clear();
            }
            Op::Meta { name, value: Some(value) } => {
                self.meta.insert(name.to_owned(), value.to_vec());
            }
            Op::Meta { name, value: None } => {
                self.meta.remove(name);
            }
            Op::Truncate(after) => {
                let kept = (after.saturating_add(1)).saturating_sub(self.first);
                self.locations.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
            }
            Op::Append { position, start, length } => {
                let bytes = payload.get(start..start + length as usize).unwrap_or_default();
                let checksum = crc32fast::hash(bytes);
                self.append(position, Location { segment, offset: offset + start as u64, length, checksum })?;
            }
            Op::Purge(upto) => self.purge(upto),
            Op::End | Op::Margin(_) => {}
        }
        Ok(())
    }

    fn append(&mut self, position: u64, location: Location) -> Result<(), ReplayError> {
        let next = self.last().max(self.purged).map(|last| last + 1);
        if let Some(next) = next.filter(|next| *next != position) {
            return Err(ReplayError::OutOfOrder { position, next });
        }
        if self.locations.is_empty() {
            self.first = position;
        }
        self.locations.push_back(location);
        Ok(())
    }

    fn purge(&mut self, upto: u64) {
        self.purged = self.purged.max(Some(upto));
        let gone = upto.saturating_add(1).saturating_sub(self.first);
        let gone = usize::try_from(gone).unwrap_or(usize::MAX).min(self.locations.len());
        self.locations.drain(..gone);
        self.first += gone as u64;
    }

    /// The first unpurged position whose segment is missing.
    pub(super) fn first_missing(&self) -> Option<u64> {
        self.locations.front().filter(|location| **location == DELETED).map(|_| self.first)
    }

    /// The entries of a range, in order.
    pub(super) fn within(&self, range: &impl RangeBounds<u64>) -> impl Iterator<Item = (u64, Location)> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let skipped = usize::try_from(start.saturating_sub(self.first)).unwrap_or(usize::MAX);
        let locations = (self.first..).zip(self.locations.iter().copied()).skip(skipped);
        locations.take_while(move |(position, _)| *position < end)
    }
}
