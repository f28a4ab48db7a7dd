//! What can go wrong with a cluster, said so that the reader knows what to do next.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use agora_net::Address;
use agora_process::{ClusterFileError, Role};

/// Why something could not be done with a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The cluster file is of no use.
    #[error(transparent)]
    File(#[from] ClusterFileError),
    /// The operating system refused something.
    #[error("can't {what} {path}: {error}")]
    Io {
        /// What was tried, as in "create".
        what: &'static str,
        /// On which file or directory.
        path: PathBuf,
        /// Why not.
        error: io::Error,
    },
    /// Addresses that the cluster needs can't be listened on.
    #[error("{}; nothing was started", list(taken))]
    AddressTaken {
        /// All of them.
        taken: Vec<Taken>,
    },
    /// There are no free ports left.
    #[error("found no free ports on 127.0.0.1: {0}")]
    NoFreePorts(io::Error),
    /// The base port leaves no room.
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
    /// The launcher's socket can't lie there.
    #[error(
        "the path of the data directory, {0}, is too long for a socket in it; choose a shorter one (--data, TMPDIR)"
    )]
    PathTooLong(PathBuf),
    /// None of the cluster file's processes has an address of this machine.
    #[error(
        "none of the addresses in the cluster file belongs to this machine, so there is nothing to start"
    )]
    NothingLocal,
    /// A process could not be started at all.
    #[error("can't start {name}: {error}")]
    Spawn {
        /// The process.
        name: String,
        /// Why not.
        error: io::Error,
    },
    /// A process ended before it was ready.
    #[error("{name} exited during startup ({how}); the end of its log {log}:\n{tail}")]
    DiedAtStart {
        /// The process.
        name: String,
        /// How it ended.
        how: String,
        /// Its log file.
        log: PathBuf,
        /// The last lines of it.
        tail: String,
    },
    /// Processes live but were not ready in time.
    #[error("not ready after {}: {}", humantime::format_duration(*waited), missing.join("; "))]
    NotReady {
        /// How long they were given.
        waited: Duration,
        /// Which, and what each says.
        missing: Vec<String>,
    },
    /// The caller wanted no more of it.
    #[error("interrupted: the cluster is being stopped")]
    Interrupted,
    /// No process has that name.
    #[error("unknown process \"{name}\"; expected one of {known}")]
    NoSuchProcess {
        /// What was asked for.
        name: String,
        /// What there is.
        known: String,
    },
    /// An alias such as `product-leader` means no process at the moment.
    #[error("no process is currently \"{alias}\": {why}")]
    Unresolved {
        /// The alias.
        alias: &'static str,
        /// Why nobody is.
        why: String,
    },
    /// It keeps no data that a group could bring back.
    #[error("{name} is not a database node, so it has no replicated data")]
    NotADatabase {
        /// The process.
        name: String,
    },
    /// Without this node its group has no majority.
    #[error(
        "{name} can't be replaced now: of its group's {members} nodes only {ready} others are ready, so \
         no majority would be left"
    )]
    GroupNeedsIt {
        /// The node.
        name: String,
        /// How many others are ready.
        ready: usize,
        /// How many there are.
        members: usize,
    },
    /// A node's data directory is a whole disk.
    #[error(
        "{} is a mount point and can't be renamed: stop the node, then move the contents away or mount \
         an empty disk there",
        path.display()
    )]
    MountPoint {
        /// The directory.
        path: PathBuf,
    },
    /// Nobody could find a node there.
    #[error("{at} is not an address that peers can connect to: give a specific host and port", at = Address(*address))]
    NoAddress {
        /// The address.
        address: SocketAddr,
    },
    /// It is where it shall go.
    #[error("{name} is already at {at}; omit --address to replace it in place", at = Address(*address))]
    AlreadyThere {
        /// The node.
        name: String,
        /// Where it is.
        address: SocketAddr,
    },
    /// The address is that of another product node, which an earlier attempt may have added.
    #[error(
        "{at} is the address of {other}. If that node replaces {name}, finish with `agora \
         remove-node {name}`; otherwise choose another address",
        at = Address(*address)
    )]
    AddressOfPeer {
        /// The node that was to go there.
        name: String,
        /// The address.
        address: SocketAddr,
        /// Whose it is.
        other: String,
    },
    /// The address is that of another process.
    #[error("{at} is the address of {other}; choose another one for {name}", at = Address(*address))]
    AddressOfAnother {
        /// The node that was to go there.
        name: String,
        /// The address.
        address: SocketAddr,
        /// Whose it is.
        other: String,
    },
    /// It is no process of this launcher, and lives.
    #[error(
        "{name} still runs at {at}, outside this launcher: stop it there first with `agora kill \
         {name}`; nothing was changed",
        at = Address(*address)
    )]
    StillRuns {
        /// The node.
        name: String,
        /// Where it is.
        address: SocketAddr,
    },
    /// A product node is started by the launcher that moves it.
    #[error(
        "{at} is not on this machine: to move a product node, run this command on the destination \
         machine. (Its launcher needs a cluster file with at least one local process, such as a frontend)",
        at = Address(*address)
    )]
    NotOnThisMachine {
        /// Where it shall go.
        address: SocketAddr,
    },
    /// The group would not let it go.
    #[error(
        "{name} can't be moved: a product group of {count} is too small, since tolerating one failure \
         takes 3 nodes. Add nodes first with `agora add-node`"
    )]
    TooFewToMove {
        /// The node.
        name: String,
        /// How many there are.
        count: usize,
    },
    /// The node that is to take the place of another is a member, and not yet all that it has to be.
    #[error(
        "{why}. {old} is still a member: once the new node is a voter, finish with `agora remove-node {old}`"
    )]
    MoveBegun {
        /// The one that is to go.
        old: String,
        /// What the new one lacks.
        why: Box<ClusterError>,
    },
    /// There is a new node, and the old one is there, too.
    #[error(
        "{new} was added to replace {old}, but {old} could not be removed: {why}. Finish with `agora \
         remove-node {old}`"
    )]
    HalfMoved {
        /// The node that was to go.
        old: String,
        /// The one that has come.
        new: String,
        /// Why it did not go.
        why: Box<ClusterError>,
    },
    /// Only the product group's members can be changed.
    #[error(
        "the {role} group's members are fixed: its atomic broadcast uses a fixed set of member ids. Only \
         the product database can add and remove nodes; `agora replace-node` replaces or moves a node of \
         either"
    )]
    FixedMembers {
        /// Which group.
        role: Role,
    },
    /// There is room for no more.
    #[error(
        "the {role} database already has the maximum of {count} nodes: a larger quorum slows every write"
    )]
    GroupFull {
        /// Which group.
        role: Role,
        /// How many it has.
        count: usize,
    },
    /// One change of the members at a time.
    #[error("another membership change is in progress; retry when it has finished")]
    ChangeUnderWay,
    /// The data directory has another cluster, of which something would be forgotten.
    #[error(
        "{path} belongs to the cluster \"{kept}\" and records membership changes; for \"{given}\" choose \
         another --data directory, or move this one aside"
    )]
    AnotherCluster {
        /// The data directory's own file.
        path: PathBuf,
        /// The cluster that is kept there.
        kept: String,
        /// The one that was to be started.
        given: String,
    },
    /// Two files tell different stories of a cluster.
    #[error(
        "the given cluster file and {path} have diverged: both record product membership changes, but \
         not the same {changes} changes. Use only the file that matches the group (`agora status` shows \
         its members)"
    )]
    ChangedApart {
        /// The data directory's own file.
        path: PathBuf,
        /// How many there were.
        changes: u64,
    },
    /// The group said no.
    #[error("{name} can't be {what} its group: {why}")]
    GroupRefuses {
        /// The node.
        name: String,
        /// What was to be done, as in "added to".
        what: &'static str,
        /// Why not.
        why: String,
    },
    /// The group did not say.
    #[error(
        "{name} was not {what} its group within {}: {why}. The change may still commit; repeat the \
         command with the name {name} to find out",
        humantime::format_duration(*waited)
    )]
    Undecided {
        /// The node.
        name: String,
        /// What was to be done, as in "added to".
        what: &'static str,
        /// For how long.
        waited: Duration,
        /// What was said last.
        why: String,
    },
    /// A new node is a member, and the cluster's file does not say so.
    #[error(
        "{name} was added and is running, but {why}. Once that is fixed, the next membership change \
         records it. If the cluster restarts before then, it omits {name}: `agora add-node product \
         --name {name}` restores it with its data"
    )]
    NotWrittenDown {
        /// The node.
        name: String,
        /// What went wrong.
        why: Box<ClusterError>,
    },
    /// A new node is a member, and has no vote yet.
    #[error(
        "{name} was added, but is still a learner after {}: {says}. `agora status` shows when it has \
         caught up; `agora remove-node {name}` removes it",
        humantime::format_duration(*waited)
    )]
    StillLearning {
        /// The node.
        name: String,
        /// For how long it was waited.
        waited: Duration,
        /// What it says.
        says: String,
    },
    /// There is no port for a new node.
    #[error("none of the {tried} ports above {at} is free", at = Address(*address))]
    NoPortAbove {
        /// The address of the last node.
        address: SocketAddr,
        /// How many were tried.
        tried: u16,
    },
    /// The process must run for this, and doesn't.
    #[error("{name} is not running")]
    NotRunning {
        /// The process.
        name: String,
    },
    /// The process goes on already.
    #[error("{name} is not paused")]
    NotPaused {
        /// The process.
        name: String,
    },
    /// No process stands still that was paused by the name of a part.
    #[error("no process that was paused as \"{alias}\" is still paused; {}", paused_now(paused))]
    NobodyPausedAs {
        /// The part.
        alias: &'static str,
        /// Who is paused.
        paused: Vec<String>,
    },
    /// The process runs on another machine.
    #[error("{name} is not a process of this launcher: its address {at} is elsewhere", at = Address(*address))]
    Elsewhere {
        /// The process.
        name: String,
        /// Where it is.
        address: SocketAddr,
    },
    /// A signal could not be sent.
    #[error("can't signal {name}: {error}")]
    Signal {
        /// The process.
        name: String,
        /// Why not.
        error: io::Error,
    },
}

/// An address that can't be listened on, and who needs it.
#[derive(Debug)]
pub struct Taken {
    /// The process that needs it.
    pub name: String,
    /// The address.
    pub address: SocketAddr,
    /// What the operating system says.
    pub error: io::Error,
}

impl std::fmt::Display for Taken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Taken { name, address, error } = self;
        let address = Address(*address);
        match error.kind() {
            io::ErrorKind::AddrInUse => {
                write!(f, "port {} is taken, and {name} needs it ({address})", address.0.port())
            }
            _ => write!(f, "{name} can't listen on {address}: {error}"),
        }
    }
}

/// The first few, and how many more there are: when another cluster runs, it is all of them.
fn list(taken: &[Taken]) -> String {
    const SHOWN: usize = 3;
    let mut shown: Vec<String> = taken.iter().take(SHOWN).map(Taken::to_string).collect();
    if taken.len() > SHOWN {
        shown.push(format!("and {} more (another --base-port shifts them all)", taken.len() - SHOWN));
    }
    shown.join("; ")
}

fn paused_now(paused: &[String]) -> String {
    match paused {
        [] => "no process is paused".into(),
        paused => format!("paused now: {}", paused.join(", ")),
    }
}

impl ClusterError {
    pub(crate) fn io(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |error| ClusterError::Io { what, path, error }
    }
}
