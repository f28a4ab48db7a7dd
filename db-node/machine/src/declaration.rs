//! The columns of a database's table of calls. Each database has that table in its `calls.rs`, as a `match` without a
//! wildcard, so a new call does not compile until it has a row.
//!
//! Logs are replayed by these rows. To change a command's, other than its sender, takes a new cluster version.

/// What a database declares about one command.
#[derive(Clone, Copy, Debug)]
pub struct CommandRow<Dedup> {
    /// The cluster version that it needs.
    pub since: u32,
    /// Who may send it.
    pub sender: Sender,
    /// Whether anybody would miss it if it were lost.
    pub effect: Effect,
    /// What it may read, apart from the deduplication table.
    pub reads: Reads,
    /// What becomes of it while the disks are nearly full.
    pub on_full_disk: OnFullDisk,
    /// Why a retry takes no second effect, in the database's own terms.
    pub dedup: Dedup,
}

/// What a database declares about one query.
#[derive(Clone, Copy, Debug)]
pub struct QueryRow {
    /// The cluster version that it needs.
    pub since: u32,
    /// Who may send it.
    pub sender: Sender,
    /// What it may read.
    pub reads: Reads,
}

/// Who may send a call over gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A frontend, or the operator.
    Frontend,
    /// The operator alone.
    Operator,
}

/// What a command means to the users. Copies of a store are compared by their writes alone.
///
/// A build counts a call that it does not know as a write. So a new command must be one too, or the replicas of a group
/// would record different last writes during its upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A user or an operator has asked for it, or it is a step of what they asked for.
    Write,
    /// The cluster sends it by itself, and would send it again if it were lost.
    Chore,
}

/// Where a call's data lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// Only in RAM, and for a query only the rows that it returns.
    Memory,
    /// In RAM, but it takes a search to find them.
    Index,
    /// Also in a history table. That can block, so the call must not run on a thread that sends heartbeats.
    History,
}

/// Full disks refuse new work, and let logins and running sagas go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFullDisk {
    /// It is always new work.
    Refused,
    /// It runs. A command that is new work only the first time, such as a purchase, then checks for itself.
    Runs,
}
