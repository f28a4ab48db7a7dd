//! The error type of the operator's commands and the launcher. Messages say what to do next.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use agora_net::{AddressError, HostPort};
use agora_runtime::{ClusterFileError, Role};

/// A failed cluster operation.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The cluster file is unreadable or invalid.
    #[error(transparent)]
    File(#[from] ClusterFileError),
    /// A file operation failed.
    #[error("can't {what} {path}: {error}")]
    Io {
        /// The operation, such as "create".
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// Required addresses can't be bound.
    #[error("{}; nothing was started", list(taken))]
    AddressTaken {
        /// All of them.
        taken: Vec<Taken>,
    },
    /// There are no free ports left.
    #[error("found no free ports on 127.0.0.1: {0}")]
    NoFreePorts(io::Error),
    /// The base port is too high.
    #[error("base port {0} is too high: ports up to {1} are needed, and 65535 is the last one")]
    BasePort(u16, u32),
    /// Another launcher runs a cluster on this data.
    #[error(
        "a cluster runs on {path} already; stop it first, or choose another --data directory (and --base-port)"
    )]
    DataInUse {
        /// The data directory.
        path: PathBuf,
    },
    /// The data directory's path is too long for the control socket.
    #[error(
        "the path of the data directory, {0}, is too long for a socket in it; choose a shorter one (--data, TMPDIR)"
    )]
    PathTooLong(PathBuf),
    /// The cluster file has no local process.
    #[error(
        "none of the addresses in the cluster file belongs to this machine, so there is nothing to start"
    )]
    NothingLocal,
    /// A process could not be spawned.
    #[error("can't start {name}: {error}")]
    Spawn {
        /// The process.
        name: String,
        /// The cause.
        error: io::Error,
    },
    /// A process exited before it was ready.
    #[error("{name} exited during startup ({how}); the end of its log {log}:\n{tail}")]
    DiedAtStart {
        /// The process.
        name: String,
        /// Its exit status.
        how: String,
        /// Its log file.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// Processes are running but were not ready in time.
    #[error("not ready after {}: {}", humantime::format_duration(*waited), missing.join("; "))]
    NotReady {
        /// The time waited.
        waited: Duration,
        /// Each process, with its reason.
        missing: Vec<String>,
    },
    /// Shutdown was requested.
    #[error("interrupted: the cluster is being stopped")]
    Interrupted,
    /// No process has that name.
    #[error("unknown process \"{name}\"; expected one of {known}")]
    NoSuchProcess {
        /// The requested name.
        name: String,
        /// The valid names.
        known: String,
    },
    /// No process holds the role of an alias such as `product-leader`.
    #[error("no process is currently \"{alias}\": {why}")]
    Unresolved {
        /// The alias.
        alias: &'static str,
        /// The reason.
        why: String,
    },
    /// The process is not a database node.
    #[error("{name} is not a database node, so it has no replicated data")]
    NotADatabase {
        /// The process.
        name: String,
    },
    /// Without this node its group has no majority.
    #[error("{name} can't be replaced now: {}", needed_because(*ready, *members))]
    GroupNeedsIt {
        /// The node.
        name: String,
        /// How many others are ready.
        ready: usize,
        /// The size of the group.
        members: usize,
    },
    /// The node has writes that its group lacks.
    #[error(
        "{name} can't be replaced: {path} has writes that its group lacks. `agora health` gives the next step. To give \
         them up, first move that directory out of the data directory"
    )]
    HasMissedWrites {
        /// The node.
        name: String,
        /// Its data directory.
        path: String,
    },
    /// A node's data directory is a mount point.
    #[error(
        "{} is a mount point and can't be renamed: stop the node, then move the contents away or mount \
         an empty disk there",
        path.display()
    )]
    MountPoint {
        /// The directory.
        path: PathBuf,
    },
    /// Peers could not connect to this address.
    #[error("{address} is not an address that peers can connect to: give a specific host and port")]
    NoAddress {
        /// The address.
        address: HostPort,
    },
    /// The node already has the requested address.
    #[error("{name} is already at {address}; omit --address to replace it in place")]
    AlreadyThere {
        /// The node.
        name: String,
        /// Its address.
        address: HostPort,
    },
    /// The address is that of another node of the group, which an earlier attempt may have added.
    #[error(
        "{address} is the address of {other}. If that node replaces {name}, finish with `agora \
         remove-node {name}`; otherwise choose another address"
    )]
    AddressOfPeer {
        /// The node to move.
        name: String,
        /// The address.
        address: HostPort,
        /// The node that has the address.
        other: String,
    },
    /// The address is that of another process.
    #[error("{address} is the address of {other}; choose another one for {name}")]
    AddressOfAnother {
        /// The node to move.
        name: String,
        /// The address.
        address: HostPort,
        /// The process that has the address.
        other: String,
    },
    /// The node is still running outside this launcher.
    #[error(
        "{name} still runs at {address}, outside this launcher: stop it there first with `agora kill \
         {name}`; nothing was changed"
    )]
    StillRuns {
        /// The node.
        name: String,
        /// Its address.
        address: HostPort,
    },
    /// A member of a Raft group must be moved by the launcher at its destination.
    #[error(
        "{address} is not on this machine: to move a product or financial node, run this command on the destination \
         machine. (Its launcher needs a cluster file with at least one local process, such as a frontend)"
    )]
    NotOnThisMachine {
        /// The destination.
        address: HostPort,
    },
    /// The group is too small to remove a node.
    #[error(
        "{name} can't be moved: a group of {count} is too small, since tolerating one failure \
         takes 3 nodes. Add nodes first with `agora add-node`"
    )]
    TooFewToMove {
        /// The node.
        name: String,
        /// The size of the group.
        count: usize,
    },
    /// The replacement has joined, but is still a learner or is not recorded in the cluster file.
    #[error(
        "{why}. {old} is still a member: once the new node is a voter, finish with `agora remove-node {old}`"
    )]
    MoveBegun {
        /// The node to remove.
        old: String,
        /// The replacement's problem.
        why: Box<ClusterError>,
    },
    /// The replacement was added, but the old node was not removed.
    #[error(
        "{new} was added to replace {old}, but {old} could not be removed: {why}. Finish with `agora \
         remove-node {old}`"
    )]
    HalfMoved {
        /// The node to remove.
        old: String,
        /// The added node.
        new: String,
        /// Why the removal failed.
        why: Box<ClusterError>,
    },
    /// The members of this role can't be changed.
    #[error("{role} frontends are not a group: edit the cluster file to add or remove one")]
    FixedMembers {
        /// The role.
        role: Role,
    },
    /// The group has its maximum size.
    #[error(
        "the {role} database already has the maximum of {count} nodes: a larger quorum slows every write"
    )]
    GroupFull {
        /// The group.
        role: Role,
        /// Its size.
        count: usize,
    },
    /// Another membership change is in progress.
    #[error("another membership change is in progress; retry when it has finished")]
    ChangeInFlight,
    /// The data directory records membership changes of another cluster, which would be lost.
    #[error(
        "{path} belongs to the cluster \"{kept}\" and records membership changes; for \"{given}\" choose \
         another --data directory, or move this one aside"
    )]
    AnotherCluster {
        /// The data directory's own file.
        path: PathBuf,
        /// The cluster in the data directory.
        kept: String,
        /// The requested cluster.
        given: String,
    },
    /// Two cluster files record different membership changes.
    #[error(
        "the given cluster file and {path} have diverged: both record membership changes, but \
         not the same {changes} changes. Use only the file that matches the group (`agora status` shows \
         its members)"
    )]
    ChangedApart {
        /// The data directory's own file.
        path: PathBuf,
        /// The number of changes in each.
        changes: u64,
    },
    /// The group refused a membership change.
    #[error("{name} can't be {what} its group: {why}")]
    GroupRefuses {
        /// The node.
        name: String,
        /// The change, such as "added to".
        what: &'static str,
        /// The reason.
        why: String,
    },
    /// The outcome of a membership change is unknown.
    #[error(
        "{name} was not {what} its group within {}: {why}. The change may still commit; repeat the \
         command with the name {name} to find out",
        humantime::format_duration(*waited)
    )]
    Undecided {
        /// The node.
        name: String,
        /// The change, such as "added to".
        what: &'static str,
        /// The time waited.
        waited: Duration,
        /// The last error.
        why: String,
    },
    /// A node was added, but the cluster file could not be updated.
    #[error(
        "{name} was added and is running, but {why}. Once that is fixed, the next membership change \
         records it. If the cluster restarts before then, it omits {name}: `agora add-node product \
         --name {name}`, or the same for its own group, restores it with its data"
    )]
    NotWrittenDown {
        /// The node.
        name: String,
        /// The cause.
        why: Box<ClusterError>,
    },
    /// A node was added, but is still a learner.
    #[error(
        "{name} was added, but is still a learner after {}: {says}. `agora status` shows when it has \
         caught up; `agora remove-node {name}` removes it",
        humantime::format_duration(*waited)
    )]
    StillLearning {
        /// The node.
        name: String,
        /// The time waited.
        waited: Duration,
        /// Why it is not ready.
        says: String,
    },
    /// There is no port for a new node.
    #[error("none of the {tried} ports above {address} is free")]
    NoPortAbove {
        /// The address of the last node.
        address: HostPort,
        /// How many were tried.
        tried: u16,
    },
    /// The process is not running.
    #[error("{name} is not running")]
    NotRunning {
        /// The process.
        name: String,
    },
    /// The process is not paused.
    #[error("{name} is not paused")]
    NotPaused {
        /// The process.
        name: String,
    },
    /// No process that was paused under this alias is still paused.
    #[error("no process that was paused as \"{alias}\" is still paused; {}", paused_now(paused))]
    NobodyPausedAs {
        /// The alias.
        alias: &'static str,
        /// The paused processes.
        paused: Vec<String>,
    },
    /// The process runs on another machine.
    #[error("{name} is not a process of this launcher: its address {address} is elsewhere")]
    Elsewhere {
        /// The process.
        name: String,
        /// Its address.
        address: HostPort,
    },
    /// A signal could not be sent.
    #[error("can't signal {name}: {error}")]
    Signal {
        /// The process.
        name: String,
        /// The cause.
        error: io::Error,
    },
}

/// An address that can't be bound.
#[derive(Debug)]
pub struct Taken {
    /// The process that needs it.
    pub name: String,
    /// The address.
    pub address: HostPort,
    /// The error from `bind`.
    pub error: io::Error,
}

impl std::fmt::Display for Taken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Taken { name, address, error } = self;
        match error.kind() {
            io::ErrorKind::AddrInUse => {
                write!(f, "port {} is taken, and {name} needs it ({address})", address.port())
            }
            _ => write!(f, "{name} can't listen on {address}: {error}"),
        }
    }
}

/// Abbreviated, because a conflict with another cluster involves every address.
fn list(taken: &[Taken]) -> String {
    const SHOWN: usize = 3;
    let mut shown: Vec<String> = taken.iter().take(SHOWN).map(Taken::to_string).collect();
    if taken.len() > SHOWN {
        shown.push(format!("and {} more (another --base-port shifts them all)", taken.len() - SHOWN));
    }
    shown.join("; ")
}

fn needed_because(ready: usize, members: usize) -> String {
    match members {
        1 => "it is its group's only member, so no other node has its data. If the group has grown, use the current \
              cluster file. Otherwise try `agora backup` while it still runs, and `agora restore` the latest backup. Or \
              move its directory aside, start it, and run `agora recover financial` for a ledger, or `agora recover \
              customer|product --accept-loss` to go on without the data"
            .into(),
        _ => format!(
            "of its group's {members} nodes only {ready} others are ready, so no majority would be left; \
             `agora health` says what to do"
        ),
    }
}

fn paused_now(paused: &[String]) -> String {
    match paused {
        [] => "no process is paused".into(),
        paused => format!("paused now: {}", paused.join(", ")),
    }
}

impl From<AddressError> for ClusterError {
    fn from(error: AddressError) -> Self {
        ClusterFileError::Invalid(error.to_string()).into()
    }
}

impl ClusterError {
    /// Wraps an I/O error, for `map_err`.
    pub fn io(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |error| ClusterError::Io { what, path, error }
    }
}
