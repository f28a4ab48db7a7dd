//! Compatibility between builds, by [state-machine version](agora_machine::StateMachine::RULES).
//!
//! Nodes with different versions reject each other. Within one version, the replicated cluster version
//! decides how an entry is applied. A log that this build cannot replay must be fully applied, and is then
//! purged.

use agora_storage::Log;

/// The WAL's metadata key for the version that applies its entries.
const META_KEY: &str = "rules";
/// Assumed for a log that records no version, such as a new one.
const FIRST: u32 = 1;

/// The log has unapplied commands, which this build might apply differently from the other nodes.
#[derive(Debug, thiserror::Error)]
#[error(
    "{directory} holds commands that the previous version has not applied, and this build has a different \
     state-machine version: run the previous version again until `agora status --verify` reports that all \
     nodes agree. If the other nodes are already upgraded, use `agora replace-node`; if they are lost, \
     use the previous version's `recover` command"
)]
pub struct Unapplied {
    /// The data directory.
    pub directory: String,
}

/// A state machine's `RULES` and `REPLAYS_FROM`.
#[derive(Clone, Copy, Debug)]
pub struct MachineVersion {
    pub own: u32,
    pub replays_from: u32,
}

/// The WAL metadata that records this version.
pub fn meta(version: MachineVersion) -> (&'static str, Option<Vec<u8>>) {
    (META_KEY, Some(version.own.to_be_bytes().into()))
}

/// Whether the log belongs to a version that this build cannot replay.
pub fn is_incompatible(version: MachineVersion, log: &Log) -> bool {
    let recorded = log.meta(META_KEY).unwrap_or(FIRST.to_be_bytes().into());
    (version.replays_from..=version.own).all(|replayed| recorded != replayed.to_be_bytes())
}

/// The handshake error for a version mismatch.
pub fn refusal(own: u32, callers: u32) -> String {
    format!(
        "the called node has state-machine version {own}, but its caller has version {callers}: all nodes \
         of a database must run the same version"
    )
}
