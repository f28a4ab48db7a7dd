//! The command line: what can be asked for, and who does it.

mod bench;
mod demo;
mod init;
pub(crate) mod out;
mod recover;
mod serve;
mod status;
mod steer;
mod up;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use agora_process::{Role, Shutdown};
use anyhow::Context;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use tracing_subscriber::EnvFilter;

use crate::control::{self, Request};

/// As shells have it for a program that was ended by Ctrl-C.
const INTERRUPTED: u8 = 130;

/// Launches, watches, steers and measures an Agora cluster: five customer-database nodes, five product-database nodes, four
/// buyer frontends, four seller frontends and a financial service.
///
/// Ctrl-C, SIGTERM or the end of the terminal ends a command that has started processes in good order: nothing is left. If that
/// takes too long, a second Ctrl-C kills the processes; a third one gives up, and may leave a temporary directory.
#[derive(Debug, Parser)]
#[command(name = "cluster", version, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a cluster and stay; Ctrl-C or SIGTERM stops all of it, a second one by force.
    ///
    /// Processes that give up later are started again; those that were killed are not.
    Up(up::UpArgs),
    /// Show each process of the running cluster: role, state, leader or turn, term or epoch, position, disk use.
    Status(status::StatusArgs),
    /// End a process at once, as a crash would (SIGKILL).
    Kill(NameArgs),
    /// Make a process stand still (SIGSTOP): alive, holding its connections, and silent.
    Pause(NameArgs),
    /// Let a paused process go on.
    Resume(StoppedArgs),
    /// Start a process again, whether it runs or not. Waits until it is ready; for a database node only if a majority of its group runs.
    Restart(StoppedArgs),
    /// Start a database node with an empty data directory, here or at another address.
    ///
    /// Waits until its group has taken it in as a new member. What it had is set aside beside it.
    ///
    /// A customer node that is given another address keeps its name; the other nodes and the frontends follow it by themselves. If
    /// the address belongs to another machine, the node is only stopped and entered there in the cluster file, which that machine's
    /// `up` starts it by; if a launcher runs there, give the command to that one, after `kill` to the one where the node is. A
    /// product node goes, and a new one of the next number comes at the address, which must belong to this machine.
    ///
    /// Nothing is touched if the group has no majority without the node.
    ReplaceNode(ReplaceNodeArgs),
    /// Add a node to the product database while it runs.
    ///
    /// It learns what there is, and gets a vote when it has caught up. Waits for that. There may be 9. The customer database's nodes are
    /// fixed.
    AddNode(AddNodeArgs),
    /// Remove a node from the product database while it runs.
    ///
    /// It may be dead or alive; it is stopped, and its data is set aside. 3 nodes must be left.
    RemoveNode(NodeArgs),
    /// Begin a database anew from what one node has, when the majority of its nodes is lost for good.
    ///
    /// Makes new data directories for all of its nodes, and says what to do with them. What that node had not heard of is lost. With a copy
    /// of a stopped node's directory it brings back a backup in the same way.
    Recover(recover::RecoverArgs),
    /// Stop the running cluster and its launcher, and wait until they are gone.
    Stop(DataArgs),
    /// Start a cluster of its own, go shopping while processes are killed, and check every promise.
    Demo(demo::DemoArgs),
    /// Measure a cluster: one of its own, or the one that runs.
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Print a cluster file to start from, for one machine or for several.
    Init(init::InitArgs),
    /// Run one server process of a cluster file in the foreground.
    Serve(serve::ServeArgs),
}

#[derive(Debug, Args)]
struct DataArgs {
    /// The data directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = up::STANDARD_DATA)]
    data: PathBuf,
}

#[derive(Debug, Args)]
struct NameArgs {
    /// A process, like `product-2` or `buyer-1`, or the part that it plays at the moment: `product-leader`,
    /// `product-follower`, `customer-sequencer`.
    name: String,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct StoppedArgs {
    /// A process, like `product-2` or `buyer-1`, or the part by whose name it was paused or killed: `product-leader`,
    /// `product-follower`, `customer-sequencer`.
    name: String,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct NodeArgs {
    /// A node of the product database, like `product-2`, or the part that it plays: `product-leader`, `product-follower`.
    name: String,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct ReplaceNodeArgs {
    /// A database node, like `customer-2`, or the part that it plays, or as which it was paused or killed: `product-leader`,
    /// `product-follower`, `customer-sequencer`.
    name: String,
    /// Where it is to be from then on, as in 10.0.0.7:7102 [default: where it is]
    #[arg(long, value_name = "IP:PORT")]
    address: Option<SocketAddr>,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct AddNodeArgs {
    /// Which database.
    database: Database,
    /// What the node is to be called [default: the next number, as in `product-6`]
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    data: DataArgs,
}

/// The databases.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Database {
    /// Accounts, carts, purchases.
    Customer,
    /// Items, stock, feedback.
    Product,
}

impl From<Database> for Role {
    fn from(database: Database) -> Role {
        match database {
            Database::Customer => Role::Customer,
            Database::Product => Role::Product,
        }
    }
}

/// What a command that starts processes is told while it runs.
fn listen() -> anyhow::Result<Shutdown> {
    Shutdown::listen().context("can't listen for signals")
}

/// Reads a length of time.
fn time(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text).map_err(|_| "a number with a unit is needed, like 90s or 5m".to_owned())
}

/// How a command ends that was told to stop before it was done.
fn interrupted() -> ExitCode {
    out::note("interrupted; everything is stopped again");
    ExitCode::from(INTERRUPTED)
}

/// Runs the command line of this program.
pub fn run() -> ExitCode {
    run_matches(&command().get_matches())
}

/// The cluster commands, for a program that adds its own.
#[must_use]
pub fn command() -> clap::Command {
    Cli::command()
}

/// Runs what [`command`] has parsed.
pub fn run_matches(matches: &ArgMatches) -> ExitCode {
    let cli = Cli::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
    init_logging();
    // Each client of a benchmark has connections of its own.
    agora_process::raise_open_files();
    let runtime = match cli.command {
        // More workers would take from what is measured, and make no more calls.
        Command::Bench(bench::BenchCommand::Load(ref load)) if load.is_beside_its_cluster() => {
            agora_process::runtime()
        }
        _ => tokio::runtime::Builder::new_multi_thread().enable_all().build(),
    };
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            out::error(&format!("can't start: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let outcome = runtime.block_on(execute(cli.command));
    runtime.shutdown_background();
    match outcome {
        Ok(code) => code,
        Err(error) => {
            out::error(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Warnings only, unless `AGORA_LOG` says otherwise: standard error is for people here.
fn init_logging() {
    let filter = std::env::var("AGORA_LOG").ok().and_then(|text| EnvFilter::try_new(text).ok());
    let filter = filter.unwrap_or_else(|| EnvFilter::new("warn"));
    // That nobody reads the lines any more, because a terminal is gone, is no reason to panic.
    let lines = tracing_subscriber::fmt().log_internal_errors(false);
    let lines = lines.with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false);
    // Somebody else's logging, started earlier, is as good.
    drop(lines.try_init());
}

async fn execute(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Up(args) => up::up(args).await,
        Command::Status(args) => status::status(args).await,
        Command::Kill(NameArgs { name, data }) => {
            steer::steer(&data.data, Request::Kill { name }, "killed").await
        }
        Command::Pause(NameArgs { name, data }) => {
            steer::steer(&data.data, Request::Pause { name }, "paused").await
        }
        Command::Resume(StoppedArgs { name, data }) => {
            steer::steer(&data.data, Request::Resume { name }, "resumed").await
        }
        Command::Restart(StoppedArgs { name, data }) => {
            steer::steer(&data.data, Request::Restart { name }, "restarted").await
        }
        Command::ReplaceNode(ReplaceNodeArgs { name, address, data }) => {
            let request = Request::ReplaceNode { name, address };
            steer::steer_and_tell(&data.data, request, "replaced, and taken in").await
        }
        Command::AddNode(AddNodeArgs { database, name, data }) => {
            let request = Request::AddNode { database: database.into(), name };
            steer::steer_and_tell(&data.data, request, "added, and votes").await
        }
        Command::RemoveNode(NodeArgs { name, data }) => {
            let removed = "removed, and stopped; its data is set aside";
            steer::steer_and_tell(&data.data, Request::RemoveNode { name }, removed).await
        }
        Command::Recover(args) => recover::recover(args).await,
        Command::Stop(data) => {
            let name = control::stop(&data.data).await?;
            out::line(&format!("{name}: stopped"));
            Ok(ExitCode::SUCCESS)
        }
        Command::Demo(args) => demo::demo(args).await,
        Command::Bench(command) => bench::bench(command).await,
        Command::Init(args) => init::init(&args),
        Command::Serve(args) => serve::serve(&args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
