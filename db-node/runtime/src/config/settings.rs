//! The cluster file's `[admission]`, `[log]`, `[history]`, `[repair]` and `[timing]`.

use serde::{Deserialize, Serialize};

/// Upper bound of the in-flight limits.
const COUNT_MAX: usize = 1_000_000;
/// Admits one call of the maximum size.
const CALL_BYTES_MIN: usize = 64 * 1024;

/// Limits on work in flight. Excess requests are rejected at once, to be retried later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Admission {
    /// Requests in flight at a frontend from one address; all addresses together get a quarter more. Beyond
    /// it: 503. Admitted requests queue in the databases, so this also bounds latency under overload.
    pub frontend_requests: usize,
    /// Rate limit and burst of one client (a session, or an address before login) at a frontend. Beyond it:
    /// 429.
    pub client_requests_per_s: u32,
    /// How long a frontend waits for the databases before it answers 503, or 504 if a write may have been
    /// applied. Should be far above an election and below the clients' timeout. Purchases may take longer.
    pub answer_within_ms: u64,
    /// Commands and queries in flight at a database node. Beyond it: overloaded.
    pub node_calls: usize,
    /// Their total encoded size. Beyond it: overloaded.
    pub node_call_bytes: usize,
    /// Concurrent password hashes in a frontend.
    pub password_hashes: usize,
    /// Space of each database for idempotency keys that callers chose. The median of its nodes' values counts.
    /// From cluster version 6 they are on disk, and the default value leaves the limit to the free space.
    #[serde(skip_serializing_if = "is_default_dedup_budget")]
    pub dedup_mebibytes: u32,
}

/// The default is not written, so that builds without the setting can read the file.
fn is_default_dedup_budget(mebibytes: &u32) -> bool {
    *mebibytes == Admission::default().dedup_mebibytes
}

impl Default for Admission {
    fn default() -> Self {
        Admission {
            frontend_requests: 128,
            client_requests_per_s: 2_000,
            answer_within_ms: 3_000,
            node_calls: 20_000,
            node_call_bytes: 64 << 20,
            password_hashes: 2,
            dedup_mebibytes: 2560,
        }
    }
}

impl Admission {
    pub(super) fn validate(&self) -> Result<(), String> {
        let bounds = [self.frontend_requests, self.node_calls, self.password_hashes];
        if bounds.contains(&0) || self.client_requests_per_s == 0 || self.dedup_mebibytes == 0 {
            return Err("each limit under [admission] must be at least 1".into());
        }
        if bounds.iter().any(|bound| *bound > COUNT_MAX) {
            return Err(format!(
                "`frontend_requests`, `node_calls` and `password_hashes` under [admission] may be {COUNT_MAX} at most"
            ));
        }
        // The upper bound is the frontends' request timeout.
        if !(100..=10_000).contains(&self.answer_within_ms) {
            return Err("`admission.answer_within_ms` must be 100 to 10000".into());
        }
        if self.node_call_bytes < CALL_BYTES_MIN {
            return Err(format!("`admission.node_call_bytes` must be at least {CALL_BYTES_MIN}"));
        }
        Ok(())
    }
}

/// The customer nodes' log retention and the product nodes' log store. A node that lags beyond the retained
/// log gets a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// Maximum slots retained.
    pub keep_slots: u64,
    /// Maximum mebibytes retained.
    pub keep_mebibytes: usize,
    /// The product nodes' log store. It may differ between nodes and change at a restart.
    #[serde(skip_serializing_if = "super::is_default")]
    pub product: LogStore,
    /// Keeps the cluster version from rising above this, so that an upgrade can still be rolled back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_cluster_version: Option<u32>,
}

/// The storage engine of a product node's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum LogStore {
    /// Plain files, which are faster.
    Files,
    /// sled, like the state.
    #[default]
    Sled,
}

impl Default for Log {
    fn default() -> Self {
        Log {
            keep_slots: 100_000,
            keep_mebibytes: 16,
            product: LogStore::default(),
            max_cluster_version: None,
        }
    }
}

/// The database nodes' stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct History {
    /// The size of each node's block cache, if not the store's default.
    pub cache_mebibytes: Option<u32>,
    /// The time between a node's passes over its files.
    pub scrub_interval_s: u32,
}

/// A longer interval would keep erased data for over two days.
const SCRUB_INTERVAL_MAX_S: u32 = 86_400;

impl Default for History {
    fn default() -> Self {
        History { cache_mebibytes: None, scrub_interval_s: SCRUB_INTERVAL_MAX_S }
    }
}

impl History {
    pub(super) fn validate(&self) -> Result<(), String> {
        match self.scrub_interval_s {
            1..=SCRUB_INTERVAL_MAX_S => Ok(()),
            value => Err(format!(
                "`scrub_interval_s` under [history] is {value}, but must be from 1 to {SCRUB_INTERVAL_MAX_S}"
            )),
        }
    }
}

/// What a node does about a corrupt directory, or an old copy of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Repair {
    /// Whether it replaces its own data, rather than wait for an operator.
    pub automatic: bool,
}

impl Default for Repair {
    fn default() -> Self {
        Repair { automatic: true }
    }
}

const DEFAULT_HEARTBEAT_MS: u64 = 50;

/// Overrides of the database nodes' timers, which they otherwise derive from the measured round-trip time.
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
    pub(super) fn validate(&self) -> Result<(), String> {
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
    fn a_scrub_runs_at_least_daily() {
        let is_valid = |text| toml::from_str::<History>(text).unwrap().validate().is_ok();
        assert!(is_valid("cache_mebibytes = 7") && is_valid("scrub_interval_s = 1"));
        assert!(!is_valid("scrub_interval_s = 0") && !is_valid("scrub_interval_s = 86401"));
    }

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
