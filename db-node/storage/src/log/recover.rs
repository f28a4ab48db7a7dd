//! Crash recovery of the log.
//!
//! A crash can occur between any two writes, so the last segment may end in torn frames or even lack its
//! first. Such a tail was never acknowledged, and is erased. Any other inconsistency is corruption, and then
//! nothing is modified.

use std::path::Path;
use std::sync::Arc;

use agora_sabotage::Promise;

use super::file_segment::FileSegment;
use super::index::Index;
use super::ops::{self, Op};
use super::segment::{Address, Contents, Medium, Segment};
use super::sled_segment::{self, SledSegment};
use super::{Segments, end_segment, frame, high_water};
use crate::error::StorageError;
use crate::sync::sync_directory;

pub(super) fn recover(directory: &Path, data_dir: &Path) -> Result<Segments, StorageError> {
    let corrupt = |what: String| StorageError::corrupt(data_dir, what);
    let (mut segments, mut leftovers) = (Vec::<Arc<dyn Segment>>::new(), Vec::new());
    for address in Address::list(directory, data_dir)? {
        match address.medium {
            Medium::Files => segments.push(Arc::new(FileSegment::open(address)?)),
            Medium::Sled => match SledSegment::open(address.clone())? {
                Some(segment) => segments.push(Arc::new(segment)),
                None => leftovers.push(address),
            },
        }
    }
    let (index, mut found) = replay_all(segments, data_dir)?;
    if let Some(position) = index.first_missing() {
        return Err(corrupt(format!("log position {position} is missing")));
    }
    let reached = found.last().map(|(segment, replayed)| (segment.number(), replayed.end as u64));
    if let Some((number, durable)) = high_water::read(directory).filter(|mark| Some(*mark) > reached) {
        return Err(corrupt(format!("segment {number:016x} of its log is corrupt before byte {durable}")));
    }
    leftovers.iter().try_for_each(sled_segment::remove_leftovers)?;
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
    Ok(Segments { index, all, active, end, durable: end, failed: false, high_water: None })
}

type ReplayedSegments = Vec<(Arc<dyn Segment>, Replayed)>;

/// Replays all segments, and rejects anything that a crash cannot explain.
fn replay_all(
    segments: Vec<Arc<dyn Segment>>,
    data_dir: &Path,
) -> Result<(Index, ReplayedSegments), StorageError> {
    let corrupt = |what: String| StorageError::corrupt(data_dir, what);
    let is_missing_after =
        |number: u64| corrupt(format!("the segment of its log after {number:016x} is missing"));
    if let Some(pair) = segments.windows(2).find(|pair| pair[0].number() + 1 != pair[1].number()) {
        return Err(is_missing_after(pair[0].number()));
    }
    let (count, mut index, mut found) = (segments.len(), None, ReplayedSegments::new());
    for segment in segments {
        let (number, is_last) = (segment.number(), found.len() + 1 == count);
        let Contents { mut bytes, durable } = segment.contents()?;
        if is_last && agora_sabotage::breaks(Promise::Durability) {
            // Syncs were skipped, so simulate a power loss.
            let durable = frame::durable(&bytes, number).max(durable);
            bytes.iter_mut().skip(durable).for_each(|byte| *byte = 0);
        }
        let replayed = replay(&bytes, number, &mut index).map_err(corrupt)?;
        let sound = match is_last {
            true => !frame::was_durable_beyond(&bytes, replayed.end, number),
            false => replayed.end > 0 && frame::is_end_of_complete_segment(&bytes, replayed.end),
        };
        // A segment is ended only after its successor's first frame is durable.
        let lost_first_frame = found.last().is_some_and(|(_, before)| before.ended) && replayed.end == 0;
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
        found.push((segment, replayed));
    }
    Ok((index.ok_or_else(|| corrupt("its log is missing".into()))?, found))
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
fn replay(bytes: &[u8], number: u64, index: &mut Option<Index>) -> Result<Replayed, String> {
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
                (_, None) => return Err("its log does not begin with a summary".into()),
            }
        }
        replayed.end = frame.end;
        replayed.durable = usize::try_from(frame.durable).unwrap_or(0).min(frame.end);
    }
    Ok(replayed)
}
