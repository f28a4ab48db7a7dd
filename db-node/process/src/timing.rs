//! `[timing]` in the cluster file: overrides of the timers that nodes otherwise derive from the measured round-trip time.

use serde::{Deserialize, Serialize};

const DEFAULT_HEARTBEAT_MS: u64 = 50;

/// Overrides of the database nodes' timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Timing {
    /// The round-trip time between nodes.
    pub rtt_ms: Option<u64>,
    /// The interval between heartbeats.
    pub heartbeat_ms: Option<u64>,
    /// The silence after which a leader or sequencer is suspected.
    pub failure_timeout_ms: Option<u64>,
}

impl Timing {
    pub(crate) fn is_default(&self) -> bool {
        *self == Timing::default()
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        let three_heartbeats = self.heartbeat_ms.unwrap_or(DEFAULT_HEARTBEAT_MS).saturating_mul(3);
        for (key, value, min, max) in [
            ("rtt_ms", self.rtt_ms, 0, 500),
            ("heartbeat_ms", self.heartbeat_ms, 10, 1000),
            ("failure_timeout_ms", self.failure_timeout_ms, three_heartbeats, 10_000),
        ] {
            if let Some(value) = value.filter(|value| !(min..=max).contains(value)) {
                return Err(format!("`{key}` under [timing] is {value}, but must be from {min} to {max}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_timeout_spans_three_heartbeats_and_all_values_are_bounded() {
        let validate = |text| toml::from_str::<Timing>(text).unwrap().validate();
        assert_eq!(validate("rtt_ms = 0\nfailure_timeout_ms = 150"), Ok(()));
        for (text, why) in [
            ("heartbeat_ms = 100\nfailure_timeout_ms = 299", "from 300 to 10000"),
            ("heartbeat_ms = 0", "`heartbeat_ms`"),
            ("heartbeat_ms = 9223372036854775807", "`heartbeat_ms`"),
            ("rtt_ms = 501", "`rtt_ms`"),
        ] {
            assert!(validate(text).unwrap_err().contains(why), "{text}");
        }
    }
}
