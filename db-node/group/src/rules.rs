//! The limits of compatibility between builds, by [`RULES`](agora_machine::StateMachine::RULES).
//!
//! Within them the replicated cluster version decides how an entry is applied. Nodes with different `RULES`
//! refuse each other. A log that this build cannot replay must be fully applied, and is then purged.

use agora_storage::Log;

/// The name under which logs keep the rules that their entries are applied by.
const KEPT_AS: &str = "rules";
/// Those of logs from before there were others.
const FIRST: u32 = 1;

/// A command would be applied by other rules than on other nodes.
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
pub(crate) struct Rules {
    pub(crate) own: u32,
    pub(crate) replays_from: u32,
}

/// What a log is to keep.
pub(crate) fn kept(rules: Rules) -> (&'static str, Option<Vec<u8>>) {
    (KEPT_AS, Some(rules.own.to_be_bytes().into()))
}

/// Whether entries of the log may have been applied by other rules.
pub(crate) fn differ(rules: Rules, log: &Log) -> bool {
    let kept = log.meta(KEPT_AS).unwrap_or(FIRST.to_be_bytes().into());
    (rules.replays_from..=rules.own).all(|replayed| kept != replayed.to_be_bytes())
}

/// What a caller is told that follows other rules than this node.
pub(crate) fn refusal(own: u32, callers: u32) -> String {
    format!(
        "the called node has state-machine version {own}, but its caller has version {callers}: all nodes \
         of a database must run the same version"
    )
}
