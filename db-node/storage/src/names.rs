//! The names in a data directory that several modules need.

use std::ffi::OsStr;

pub(crate) const IDENTITY: &str = "identity";
pub(crate) const LOG: &str = "log";
/// The file that marks a directory as corrupt.
pub(crate) const MARK: &str = "damaged";
pub(crate) const POSITION: &str = "position";
/// Release `407d57e` kept the group's id in this file.
const GROUP_ID: &str = "group";
/// The file in `log/` with its durable end.
pub(crate) const HIGH_WATER: &str = "high-water";
pub(crate) const STATE_PREFIX: &str = "state-";
pub(crate) const HISTORY_PREFIX: &str = "history-";
/// The file by which a ledger that was migrated keeps earlier releases out.
const LEDGER_FORMAT: &str = "conf";
/// The file that an open directory keeps locked.
pub(crate) const LOCK: &str = "lock";
/// The subdirectory for the data that repairs have set aside.
pub(crate) const REPAIRS: &str = "repairs";
/// The subdirectory for temporary files. Each start clears it.
pub(crate) const SCRATCH: &str = "scratch";

/// Whether the name is that of a node's data, and not of something that an operator keeps beside it.
pub(crate) fn is_data(name: &OsStr) -> bool {
    let is_store = |prefix| {
        let id = name.to_str().and_then(|name| name.strip_prefix(prefix));
        id.is_some_and(|id| id.bytes().all(|digit| digit.is_ascii_hexdigit()))
    };
    [IDENTITY, LOG, MARK, POSITION, GROUP_ID, SCRATCH, LEDGER_FORMAT].iter().any(|own| name == *own)
        || [STATE_PREFIX, HISTORY_PREFIX].into_iter().any(is_store)
}

/// Whether a node starts although it can't read this file.
pub(crate) fn is_hint(name: &OsStr) -> bool {
    [MARK, POSITION, GROUP_ID, HIGH_WATER].iter().any(|hint| name == *hint)
}
