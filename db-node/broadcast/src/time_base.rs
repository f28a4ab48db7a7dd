//! How the wall clock that the members agree on becomes the time of a slot.

/// Maps wall time to log time. The default is the identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeBase {
    /// Wall time minus log time.
    pub offset_ms: i64,
    /// Log time is known to have come this far.
    pub earliest_ms: u64,
    /// A reading beyond this is a clock step, not elapsed time.
    pub latest_ms: u64,
}

impl Default for TimeBase {
    fn default() -> Self {
        TimeBase { offset_ms: 0, earliest_ms: 0, latest_ms: u64::MAX }
    }
}

impl TimeBase {
    /// Log time when the wall clock shows this. An implausible reading is ignored.
    #[must_use]
    pub fn log_time_ms(self, wall_ms: u64) -> u64 {
        let reading = wall_ms.saturating_sub_signed(self.offset_ms);
        if (self.earliest_ms..=self.latest_ms).contains(&reading) { reading } else { self.earliest_ms }
    }
}
