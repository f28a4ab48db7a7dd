//! What one process has reported on one connection.

use std::ops::Range;

use agora_proto::trace::{Batch, Record};

/// Many times the longest interval between two batches.
const PAUSE_MIN_US: i64 = 750_000;
/// Peers stop sending to a killed process well within this.
const DEATH_NOTICED_US: i64 = 500_000;

#[derive(Debug)]
pub(crate) struct Tape {
    pub process: usize,
    /// The same on all tapes of a process, until it restarts.
    pub run: u64,
    pub records: Vec<Record>,
    /// Turns the process's clock into the tracer's. It is too large by the delay of the quickest batch.
    pub offset_us: i64,
    /// What it has reported on, by its own clock.
    pub span_us: Range<i64>,
    /// The parts of that span in which records were lost, and how many.
    pub gaps: Vec<(Range<i64>, u64)>,
    /// The parts in which it sent no batch.
    pub pauses: Vec<Range<i64>>,
    pub end: End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Open,
    /// At this time of the tracer.
    Broken(i64),
    /// The connection broke, but the process has turned out to be alive.
    CutOff,
    /// The connection stands, but the reports have stopped.
    Silent,
}

impl Tape {
    pub(crate) fn new(process: usize, greeting: &Batch, arrived_us: i64) -> Tape {
        let now = greeting.now_us as i64;
        let (run, offset_us, (records, gaps, pauses)) = (greeting.run, arrived_us - now, Default::default());
        Tape { process, run, records, offset_us, span_us: now..now, gaps, pauses, end: End::Open }
    }

    pub(crate) fn add(&mut self, batch: Batch, arrived_us: i64) {
        let now = batch.now_us as i64;
        if batch.overflow > 0 {
            let full_at = batch.records.last().map_or(self.span_us.end, |last| last.at_us as i64);
            self.gaps.push((full_at..now, batch.overflow));
        } else if now - self.span_us.end >= PAUSE_MIN_US {
            self.pauses.push(self.span_us.end..now);
        }
        self.records.extend(batch.records);
        (self.offset_us, self.span_us.end) = (self.offset_us.min(arrived_us - now), now);
    }

    /// The tracer's time up to which it has everything.
    pub(crate) fn reported_until_us(&self) -> i64 {
        self.span_us.end + self.offset_us
    }

    /// Whether the tape would hold the receipt of a message that was sent at this time of the tracer.
    ///
    /// A process that dies takes its last receipts along. But it has not acted on them, so they are as good as lost.
    pub(crate) fn would_show(&self, sent_us: i64) -> bool {
        let sent_us = sent_us - self.offset_us;
        let is_followed = match self.end {
            End::Open | End::Silent => true,
            End::Broken(_) => sent_us < self.span_us.end + DEATH_NOTICED_US,
            // It may have arrived in the part that is missing.
            End::CutOff => false,
        };
        // A message can wait in a queue until any later gap.
        is_followed && sent_us >= self.span_us.start && self.gaps.iter().all(|(gap, _)| gap.end < sent_us)
    }
}
