//! The log's part of a scrub: it ends the active segment, so that all earlier writes can be verified and then deleted.

use std::sync::PoisonError;

use super::segment::{SEGMENT_BYTES, Segment};
use super::{Log, frame};
use crate::error::StorageError;
use crate::free_space::make_sure_of_room;
use crate::uncached::Pace;

impl Log {
    /// Starts a new segment. Returns the last position before it.
    pub fn seal(&self) -> Result<Option<u64>, StorageError> {
        let path = &self.inner.lock.path;
        // A failure halfway would stop the node.
        let room = agora_sabotage::room().and_then(|()| make_sure_of_room(SEGMENT_BYTES / 4, path));
        room.map_err(StorageError::io(path, "create a log segment"))?;
        let mut segments = self.segments();
        self.check_disk(&segments)?;
        self.roll(&mut segments)?;
        Ok(segments.index.last())
    }

    /// Verifies the files of all segments but the active one.
    pub fn verify(&self, pace: Pace<'_>) -> Result<(), StorageError> {
        let sealed: Vec<u64> = self.segments().all.keys().rev().skip(1).copied().collect();
        for number in sealed {
            let Some(segment) = self.segments().all.get(&number).cloned() else { break };
            if let Err(error) = self.verify_segment(&*segment, pace) {
                // A purge may have been deleting it meanwhile.
                let _removing = self.inner.removing.lock().unwrap_or_else(PoisonError::into_inner);
                if self.segments().all.contains_key(&number) {
                    self.inner.lock.condition.note(&error);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    fn verify_segment(&self, segment: &dyn Segment, pace: Pace<'_>) -> Result<(), StorageError> {
        let (number, bytes, mut end) = (segment.number(), segment.reread(pace)?, 0);
        while let Some(frame) = frame::at(&bytes, end, number) {
            end = frame.end;
        }
        let has_all_entries = end as u64 > self.segments().index.last_offset_in(number).saturating_sub(1);
        if has_all_entries && frame::is_end_of_complete_segment(&bytes, end) {
            return Ok(());
        }
        Err(self.corrupt(&format!("segment {number:016x} of its log is corrupt at byte {end}")))
    }
}
