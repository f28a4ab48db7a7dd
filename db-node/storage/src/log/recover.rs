//! Crash recovery of the log.
//!
//! A crash can occur between any two writes, so the last segment may end in torn frames or even lack its
//! first. Such a tail was never acknowledged, and is erased.
//!
//! A purged segment can come back, as when `rsync` runs twice without `--delete`. That copy may be incomplete, and the
//! segments after it may be gone. Each segment begins with the log's bounds and metadata, so the replay starts again
//! after any break. The segments before the break are *obsolete* if all their entries are purged.
//!
//! Any other inconsistency is corruption, and then nothing is modified.

use std::path::Path;
use std::sync::Arc;

use agora_sabotage::Guarantee;

use super::file_segment::FileSegment;
use super::index::Index;
use super::ops::{self, Op, ReplayError};
use super::segment::{Address, Contents, Medium, Segment};
use super::sled_segment::SledSegment;
use super::{Segments, end_segment, frame, high_water};
use crate::error::StorageError;
use crate::sync::sync_directory;

/// Returns the log, and the obsolete segments. Those stay until the next purge, so that a node that refuses to start
/// for another reason has deleted nothing.
pub(super) fn recover(directory: &Path, data_dir: &Path) -> Result<(Segments, Vec<Address>), StorageError> {
    let corrupt = |what: String| StorageError::corrupt(data_dir, what);
    let (mut segments, mut leftovers) = (Vec::new(), Vec::new());
    for address in Address::list(directory, data_dir)? {
        match open(address.clone()).transpose() {
            Some(opened) => segments.push((address, opened)),
            None => leftovers.push(address),
        }
    }
    let mut obsolete: Vec<Address> = segments.iter().map(|(address, _)| address.clone()).collect();
    if let Some(pair) = obsolete.windows(2).find(|pair| pair[0].number == pair[1].number) {
        return Err(corrupt(format!("segment {:016x} of its log exists twice", pair[0].number)));
    }
    let mut run = Run::default();
    for (at, (_, opened)) in segments.into_iter().enumerate() {
        if let Err(why) = opened.and_then(|segment| run.extend(segment, at + 1 == obsolete.len())) {
            run.restart(why);
        }
    }
    let (index, mut found) = run.finish(data_dir)?;
    obsolete.truncate(obsolete.len() - found.len());
    let reached = found.last().map(|(segment, replayed)| (segment.number(), replayed.end as u64));
    if let Some((number, durable)) = high_water::read(directory).filter(|mark| Some(*mark) > reached) {
        return Err(corrupt(format!("segment {number:016x} of its log is corrupt before byte {durable}")));
    }
    leftovers.iter().try_for_each(Address::remove)?;
    if let Some((unfinished, _)) = found.pop_if(|(_, last)| last.end == 0) {
        // The crash interrupted this segment's creation. Remove it durably: if it reappeared after another
        // crash, a torn tail of the previous segment would look like corruption.
        unfinished.remove()?;
    }
    // Needed even without a removal: the last segment's directory entry may not be durable yet.
    sync_directory(directory)?;
    let (active, last) = found.last().ok_or_else(|| corrupt("its log is missing".into()))?;
    let (active, end) = (Arc::clone(active), last.end as u64);
    // The recovered tail may never have been synced, and later acknowledgements depend on it.
    active.resume(last.durable as u64, end)?;
    if let [.., (before, Replayed { ended: false, end, .. }), _] = &found[..] {
        // The crash came before the previous segment got its end-of-segment frame.
        before.resume(*end as u64, *end as u64)?;
        end_segment(&**before, *end as u64)?;
    }
    let all = found.into_iter().map(|(segment, _)| (segment.number(), segment)).collect();
    Ok((Segments { index, all, active, end, durable: end, failed: false, high_water: None }, obsolete))
}

/// `None` for what an interrupted creation or deletion has left of a segment in sled.
fn open(address: Address) -> Result<Option<Arc<dyn Segment>>, StorageError> {
    Ok(match address.medium {
        Medium::Files => Some(Arc::new(FileSegment::open(address)?)),
        Medium::Sled => SledSegment::open(address)?.map(|segment| Arc::new(segment) as _),
    })
}

type ReplayedSegments = Vec<(Arc<dyn Segment>, Replayed)>;

/// The replay of the sound, consecutive segments since the last break.
#[derive(Default)]
struct Run {
    index: Option<Index>,
    found: ReplayedSegments,
    /// The last break, which is the error to report if the run is not the whole log.
    broken: Option<StorageError>,
    /// The highest position before the break.
    skipped_upto: Option<u64>,
}

impl Run {
    fn restart(&mut self, why: StorageError) {
        let reached = self.index.take().and_then(|index| index.last().max(index.purged()));
        *self = Run { broken: Some(why), skipped_upto: self.skipped_upto.max(reached), ..Run::default() };
    }

    /// Replays the next segment, and rejects anything that a crash cannot explain.
    fn extend(&mut self, segment: Arc<dyn Segment>, is_last: bool) -> Result<(), StorageError> {
        let corrupt = |what: String| StorageError::corrupt(&segment.address().data_dir, what);
        let is_missing_after =
            |number: u64| corrupt(format!("the segment of its log after {number:016x} is missing"));
        let (number, before) = (segment.number(), self.found.last().map(|(before, _)| before.number()));
        if let Some(before) = before.filter(|before| before + 1 != number) {
            self.restart(is_missing_after(before));
        }
        let Contents { mut bytes, durable } = segment.contents()?;
        if is_last && agora_sabotage::breaks(Guarantee::Durability) {
            // Syncs were skipped, so simulate a power loss.
            let durable = frame::durable(&bytes, number).max(durable);
            bytes.iter_mut().skip(durable).for_each(|byte| *byte = 0);
        }
        let mut replayed = replay(&bytes, number, &mut self.index);
        if let Err(why @ ReplayError::DoesNotFollow) = &replayed {
            self.restart(corrupt(why.to_string()));
            replayed = replay(&bytes, number, &mut self.index);
        }
        let replayed = replayed.map_err(|why| corrupt(why.to_string()))?;
        let sound = match is_last {
            true => !frame::was_durable_beyond(&bytes, replayed.end, number),
            false => replayed.end > 0 && frame::is_end_of_complete_segment(&bytes, replayed.end),
        };
        // A segment is ended only after its successor's first frame is durable.
        let lost_first_frame = self.found.last().is_some_and(|(_, before)| before.ended) && replayed.end == 0;
        if !sound || lost_first_frame || replayed.end < durable {
            let what = format!("segment {number:016x} of its log is corrupt at byte {}", replayed.end);
            return Err(corrupt(what));
        }
        if is_last && frame::reaches_into_margin(&bytes, replayed.end, replayed.margin) {
            let what = format!("segment {number:016x} of its log is truncated at byte {}", bytes.len());
            return Err(corrupt(what));
        }
        if replayed.ended && is_last {
            return Err(is_missing_after(number));
        }
        self.found.push((segment, replayed));
        Ok(())
    }

    /// Fails unless the run holds every entry that is not purged.
    fn finish(self, data_dir: &Path) -> Result<(Index, ReplayedSegments), StorageError> {
        let missing = self.index.as_ref().and_then(Index::first_missing);
        // Skipped entries beyond the purge may belong to another log, copied to the same place.
        match self.index.filter(|index| missing.is_none() && self.skipped_upto <= index.purged()) {
            Some(index) => Ok((index, self.found)),
            None => Err(self.broken.unwrap_or_else(|| {
                let what = missing.map_or("its log".into(), |position| format!("log position {position}"));
                StorageError::corrupt(data_dir, format!("{what} is missing"))
            })),
        }
    }
}

struct Replayed {
    /// The end of the last valid frame.
    end: usize,
    /// The offset known to be durable. At most `end`.
    durable: usize,
    /// Whether it contains [`Op::End`].
    ended: bool,
    /// From [`Op::Margin`], or 0.
    margin: usize,
}

/// Applies a segment's valid prefix of frames.
fn replay(bytes: &[u8], number: u64, index: &mut Option<Index>) -> Result<Replayed, ReplayError> {
    let mut replayed = Replayed { end: 0, durable: 0, ended: false, margin: 0 };
    while let Some(frame) = frame::at(bytes, replayed.end, number) {
        let payload = (replayed.end + frame::HEADER_BYTES) as u64;
        for op in ops::read(frame.payload) {
            let op = op?;
            match (&op, &mut *index) {
                (Op::Summary { purged, bounds }, None) => *index = Some(Index::begin(*purged, *bounds)?),
                (Op::Margin(bytes), Some(_)) => {
                    replayed.margin = usize::try_from(*bytes).unwrap_or(usize::MAX)
                }
                (_, Some(index)) => {
                    replayed.ended |= op == Op::End;
                    index.apply(op, frame.payload, (number, payload))?;
                }
                (_, None) => return Err(ReplayError::NoSummary),
            }
        }
        replayed.end = frame.end;
        replayed.durable = usize::try_from(frame.durable).unwrap_or(0).min(frame.end);
    }
    Ok(replayed)
}
