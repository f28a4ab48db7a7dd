//! Finds out what the log holds, from its segments.
//!
//! A crash may have come between any two writes, so the last segment may end with frames that are not whole, or may not even
//! have its first one. Such an end was never acknowledged, and is erased. Anything else that is not as it was written is
//! damage: then nothing is erased or removed.

use std::path::Path;
use std::sync::Arc;

use agora_sabotage::Promise;

use super::index::Index;
use super::ops::{self, Op};
use super::segment::{Address, Contents, Segment};
use super::{Segments, end_segment, frame, sled_segment};
use crate::error::StorageError;
use crate::identity::sync_directory;

pub(super) fn recover(directory: &Path, home: &Path) -> Result<Segments, StorageError> {
    let damaged = |what: String| StorageError::damaged(home, what);
    let (mut there, mut remains) = (Vec::new(), Vec::new());
    for address in Address::list(directory, home)? {
        match address.clone().open()? {
            Some(segment) => there.push(segment),
            None => remains.push(address),
        }
    }
    let (index, mut found) = replay_all(there, home)?;
    if let Some(position) = index.first_missing() {
        return Err(damaged(format!("log position {position} is missing")));
    }
    remains.iter().try_for_each(sled_segment::remove_remains)?;
    if let Some((begun, _)) = found.pop_if(|(_, last)| last.end == 0) {
        // The crash came while it was begun: the one before is the last. Were it there again after another crash, the end of that
        // one would be taken for damaged.
        begun.remove()?;
    }
    // Also if none was removed: the name of the last one may not be durable yet.
    sync_directory(directory)?;
    let (active, last) = found.last().ok_or_else(|| damaged("its log is missing".into()))?;
    let (active, end) = (Arc::clone(active), last.end as u64);
    // What was found was perhaps never synced; what is promised from here on rests on it.
    active.resume(last.durable as u64, end)?;
    if let [.., (before, Replayed { ended: false, end, .. }), _] = &found[..] {
        // The crash came before it said that the last one follows.
        before.resume(*end as u64, *end as u64)?;
        end_segment(&**before, *end as u64)?;
    }
    let all = found.into_iter().map(|(segment, _)| (segment.number(), segment)).collect();
    Ok(Segments { index, all, active, end, durable: end, failed: false })
}

type Found = Vec<(Arc<dyn Segment>, Replayed)>;

/// Applies the frames of all segments, if they are a log that a crash may have left.
fn replay_all(segments: Vec<Arc<dyn Segment>>, home: &Path) -> Result<(Index, Found), StorageError> {
    let damaged = |what: String| StorageError::damaged(home, what);
    let is_missing_after =
        |number: u64| damaged(format!("the segment of its log after {number:016x} is missing"));
    if let Some(pair) = segments.windows(2).find(|pair| pair[0].number() + 1 != pair[1].number()) {
        return Err(is_missing_after(pair[0].number()));
    }
    let (count, mut index, mut found) = (segments.len(), None, Found::new());
    for segment in segments {
        let (number, is_last) = (segment.number(), found.len() + 1 == count);
        let Contents { mut bytes, durable } = segment.contents()?;
        if is_last && agora_sabotage::breaks(Promise::Durability) {
            // The end of who leaves out the syncs is a power cut.
            let durable = frame::durable(&bytes, number).max(durable);
            bytes.iter_mut().skip(durable).for_each(|byte| *byte = 0);
        }
        let replayed = replay(&bytes, number, &mut index).map_err(damaged)?;
        let sound = match is_last {
            true => !frame::was_durable_beyond(&bytes, replayed.end, number),
            false => replayed.end > 0 && frame::is_end_of_complete_segment(&bytes, replayed.end),
        };
        // The segment before says that this one follows only once its first frame is durable.
        let lost_its_beginning = found.last().is_some_and(|(_, before)| before.ended) && replayed.end == 0;
        if !sound || lost_its_beginning || replayed.end < durable {
            let what = format!("segment {number:016x} of its log is corrupt at byte {}", replayed.end);
            return Err(damaged(what));
        }
        if is_last && frame::reaches_into_margin(&bytes, replayed.end, replayed.margin) {
            let what = format!("segment {number:016x} of its log is truncated at byte {}", bytes.len());
            return Err(damaged(what));
        }
        if replayed.ended && is_last {
            return Err(is_missing_after(number));
        }
        found.push((segment, replayed));
    }
    Ok((index.ok_or_else(|| damaged("its log is missing".into()))?, found))
}

struct Replayed {
    /// Behind the last whole frame.
    end: usize,
    /// Up to here it was certainly durable; not beyond the end.
    durable: usize,
    /// It says that another segment follows.
    ended: bool,
    /// It says that no frame reaches into the last so many bytes of its file.
    margin: usize,
}

/// Applies the whole frames from the start of a segment.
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
