//! Conversion from the agreed wall clock to log time.

/// Maps wall time to log time. The default is the identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeBase {
    /// Wall time minus log time.
    pub offset_ms: i64,
    /// A known lower bound on log time.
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
    /// The log time at `wall_ms`. An implausible reading yields `earliest_ms`.
    #[must_use]
    pub fn log_time_ms(self, wall_ms: u64) -> u64 {
        let reading = wall_ms.saturating_sub_signed(self.offset_ms);
        if (self.earliest_ms..=self.latest_ms).contains(&reading) { reading } else { self.earliest_ms }
    }
}
