//! Argument parsing and dispatch, with a module for each command.

mod account;
mod backup;
mod books;
mod cert;
mod choose_copy;
mod console;
mod demo;
mod demo_web;
mod help;
mod init;
mod inspect;
mod logs;
mod progress;
mod recover;
mod recover_store;
mod request;
mod restore;
mod serve;
mod status;
mod support;
mod table;
mod target;
mod trace;
mod up;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use agora_admin::{INTERRUPTED, divert_notes, out};
use agora_launcher::Request;
use agora_net::HostPort;
use agora_net::faults::DELAY_MS_MAX;
use agora_proto::TimeUnit;
use agora_runtime::{Role, flush_log, log_to, queued_stderr};
use anyhow::Context;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use tracing::Level;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriter};

pub use help::with_grouped_help;
use request::send;
pub use status::health_of;
use target::DataArgs;

const HELP_COLUMNS_MAX: usize = 110;

/// Run, operate and benchmark an Agora cluster: five customer-database nodes, five product-database nodes,
/// four buyer frontends, four seller frontends and a financial service.
///
/// On Ctrl-C, SIGTERM or SIGHUP, a command gracefully shuts down the processes it started. A second Ctrl-C
/// kills them. A third exits immediately and may leave a temporary directory.
#[derive(Debug, Parser)]
#[command(name = "cluster", version, max_term_width = HELP_COLUMNS_MAX)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a cluster in the foreground; Ctrl-C or SIGTERM stops it, and a second one kills it.
    ///
    /// Processes that later exit with an error are restarted; killed processes are not.
    Up(up::UpArgs),
    /// Show each process of the running cluster: role, state, leader or sequencer, term or epoch, log
    /// position, disk use.
    Status(status::StatusArgs),
    /// Exit with 0 if all is ready, 1 if degraded but serving, 2 if a store or a whole tier can't serve.
    Health(status::HealthArgs),
    /// Serve a read-only web console for a running cluster.
    Console(console::ConsoleArgs),
    /// Record the messages, fsyncs and commits of a running cluster, as text, JSON or a picture.
    Trace(trace::TraceArgs),
    /// Print the end of a node's replicated log: each entry's index, term or epoch, and the names of its commands.
    Inspect(inspect::InspectArgs),
    /// Print the logs of a launcher's processes.
    Logs(logs::LogsArgs),
    /// Crash a process (SIGKILL).
    Kill(NameArgs),
    /// Freeze a process (SIGSTOP): its connections stay open, but it does not respond.
    Pause(NameArgs),
    /// Resume a paused process (SIGCONT).
    Resume(StoppedArgs),
    /// Restart a running or stopped process. Waits until it is ready, unless it is a database node whose
    /// group has no majority running, or that raises an alarm.
    Restart(StoppedArgs),
    /// Cut processes off: they reach each other, and no other process of the cluster.
    ///
    /// Clients and operator commands still reach all. Each use makes one more side, until `heal`.
    Partition(PartitionArgs),
    /// Delay what a process sends to the other processes, until `heal`.
    Delay(DelayArgs),
    /// End all partitions and delays, and the console's message loss.
    Heal(DataArgs),
    /// Replace a database node with an empty one, in place or at another address.
    ///
    /// Waits until the node has joined its group as a new member. The old data directory is renamed and kept.
    ///
    /// With --address, a customer node keeps its name, and its peers and the frontends discover the new
    /// address. If the address is on another machine, the command only stops the node and updates the cluster
    /// file: run `agora up` there with that file. If a launcher already runs there, `agora kill` the node on
    /// the old machine, then run this command on the new one.
    ///
    /// For a product or financial node, --address adds a new node at that address, which must be on this machine, then
    /// removes the old one.
    ///
    /// With --config and no launcher, the command starts and stops nothing, and the address may be on any machine.
    /// Stop a node that keeps its name first. The command says how to start the new one.
    ///
    /// Changes nothing if the group has no majority without the node.
    ReplaceNode(ReplaceNodeArgs),
    /// Add a node to a running group.
    ///
    /// The node joins as a learner; the command waits until it has caught up and is a voter. The limit is 9
    /// nodes.
    AddNode(AddNodeArgs),
    /// Remove a node from its running group.
    ///
    /// The node may be up or down. It is stopped, and its data is set aside. At least 3 nodes must remain.
    RemoveNode(NodeArgs),
    /// Rebuild a database from one node's data after permanently losing the majority.
    ///
    /// Creates new data directories for all nodes and prints the next steps. Writes that had not reached that
    /// node are lost. The node's directory is only read, and may be a copy.
    ///
    /// `recover financial`, without --into, instead adds the charges of the recorded purchases to a running ledger
    /// that has lost them. `recover customer --accept-loss`, or `product`, goes on with a running database that is
    /// empty or an old copy.
    Recover(recover::RecoverArgs),
    /// Back up the running cluster into one file, while it keeps serving.
    ///
    /// The file holds one consistent cut of both databases and the ledger, with everything acknowledged before the backup began, and
    /// the cluster's configuration.
    Backup(backup::BackupArgs),
    /// Create a data directory from a backup; `up --data DIR` then serves it.
    Restore(restore::RestoreArgs),
    /// Check stock, purchases, charges, refunds and owners across the running cluster's stores; exit 1 on a mismatch.
    Audit(books::AuditArgs),
    /// Write the items, accounts, purchases, charges or refunds of the running cluster, or of a backup, to standard output.
    Export(books::ExportArgs),
    /// Show one order: its lines, address, buyer, sellers and charge. Exit 1 if there is none.
    Order(support::OrderArgs),
    /// Show one account, with its latest purchases or sales. Exit 1 if there is none.
    Account(support::LookUpArgs),
    /// Pay an order or one of its lines back, whatever has become of its seller.
    ///
    /// A line is refunded once. The frontends finish a refund that is recorded, even if this command is interrupted.
    Refund(support::RefundArgs),
    /// Give an account a new password, and end its sessions.
    ///
    /// It asks for the password, or takes it from AGORA_NEW_PASSWORD or from a line of standard input. A disabled
    /// account stays disabled until `enable-account`.
    ResetPassword(account::AccountArgs),
    /// End an account's sessions and refuse its logins. A seller's items go off sale.
    DisableAccount(account::AccountArgs),
    /// Let a disabled account log in again. A seller's items go back on sale.
    EnableAccount(account::AccountArgs),
    /// Sign new JWTs with a new key. Earlier keys keep verifying for a while.
    RotateJwtKey(account::RotateArgs),
    /// Gracefully stop one process, or the whole cluster and its launcher, and wait for the exit.
    Stop(StopArgs),
    /// Start a temporary cluster, shop while processes are killed, and check every guarantee.
    Demo(demo::DemoArgs),
    /// Benchmark a temporary or running cluster.
    Bench(agora_bench::Bench),
    /// Print a starter cluster file for one or more machines.
    Init(init::InitArgs),
    /// Issue, renew or revoke certificates with the cluster's CA.
    Cert(cert::CertArgs),
    /// Run one server process of a cluster file in the foreground.
    Serve(serve::ServeArgs),
}

#[derive(Debug, Args)]
struct StopArgs {
    /// A process or its current role, as for `kill`; `restart` brings it back [default: everything]
    name: Option<String>,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct NameArgs {
    /// A process, like `product-2` or `buyer-1`, or its current role: `product-leader`, `product-follower`,
    /// `customer-sequencer`.
    name: String,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct PartitionArgs {
    /// Processes or their current roles, as for `kill`.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct DelayArgs {
    /// A process or its current role, as for `kill`.
    name: String,
    /// Like 200ms or 2s, up to a minute; 0 ends this delay.
    #[arg(value_name = "TIME", value_parser = |text: &str| TimeUnit::Milliseconds.count(text, 0..=DELAY_MS_MAX as u32))]
    ms: u32,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct StoppedArgs {
    /// A process, like `product-2` or `buyer-1`, or the role under which it was paused or killed:
    /// `product-leader`, `product-follower`, `customer-sequencer`.
    name: String,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct NodeArgs {
    /// A node, like `product-2` or `financial-3`, or its current role: `product-leader`,
    /// `product-follower`.
    name: String,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct ReplaceNodeArgs {
    /// A database node, like `customer-2`, its current role, or the role under which it was paused or killed:
    /// `product-leader`, `product-follower`, `customer-sequencer`.
    name: String,
    /// The node's new address, like 10.0.0.7:7102 [default: unchanged]
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<HostPort>,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Debug, Args)]
struct AddNodeArgs {
    /// Which group.
    database: Database,
    /// Name of the new node [default: the next number, as in `product-6`]
    #[arg(long)]
    name: Option<String>,
    /// Its address, without a launcher [default: that of --name in the cluster file]
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<HostPort>,
    #[command(flatten)]
    data: DataArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Database {
    /// Accounts, carts, purchases.
    Customer,
    /// Items, stock, feedback.
    Product,
    /// The ledger of payments.
    Financial,
}

impl From<Database> for Role {
    fn from(database: Database) -> Role {
        match database {
            Database::Customer => Role::Customer,
            Database::Product => Role::Product,
            Database::Financial => Role::Financial,
        }
    }
}

/// Runs the command line of this program.
pub fn run() -> ExitCode {
    run_matches(&with_grouped_help(command()).get_matches())
}

/// The cluster commands, for a program that adds its own.
#[must_use]
pub fn command() -> clap::Command {
    Cli::command()
}

/// Runs what [`command`] has parsed.
pub fn run_matches(matches: &ArgMatches) -> ExitCode {
    let cli = Cli::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
    if let Command::Up(_) = cli.command {
        // A launcher must keep supervising, and obey signals, while nobody reads its standard error.
        divert_notes(|text| drop(queued_stderr().make_writer().write_all(format!("{text}\n").as_bytes())));
        log_to(queued_stderr(), Level::WARN);
    } else {
        // Only warnings, since standard error also carries messages for the user.
        log_to(BoxMakeWriter::new(std::io::stderr), Level::WARN);
    }
    // Each benchmark client opens its own connections.
    agora_runtime::raise_open_files();
    let runtime = match cli.command {
        // More workers would take CPU from the cluster without generating more load.
        Command::Bench(ref bench) if bench.is_colocated_load() => agora_runtime::colocated_runtime(),
        _ => Runtime::new(),
    };
    let code = run_on(runtime, execute(cli.command));
    flush_log();
    code
}

/// Runs `audit` for a launcher's console, and stops if the launcher exits. It parses no other command, so that a program
/// that only starts clusters does not link them.
pub(crate) fn audit_main(args: Vec<OsString>) -> ExitCode {
    #[derive(Parser)]
    enum Only {
        Audit(books::AuditArgs),
    }
    let Only::Audit(args) = Only::parse_from(args);
    let orphaned = CancellationToken::new();
    agora_runtime::watch_lifeline(orphaned.clone());
    let audit = orphaned.run_until_cancelled(books::audit(args));
    run_on(Runtime::new(), async { audit.await.unwrap_or(Ok(ExitCode::from(INTERRUPTED))) })
}

fn run_on(
    runtime: std::io::Result<Runtime>,
    command: impl Future<Output = anyhow::Result<ExitCode>>,
) -> ExitCode {
    let outcome = runtime.context("can't start").and_then(|runtime| {
        let outcome = runtime.block_on(command);
        runtime.shutdown_background();
        outcome
    });
    outcome.unwrap_or_else(|error| {
        out::error(&format!("{error:#}"));
        ExitCode::FAILURE
    })
}

async fn execute(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Up(args) => up::up(args).await,
        Command::Status(args) => status::status(args).await,
        Command::Kill(NameArgs { name, data }) => send(&data, Request::Kill { name }, "killed").await,
        Command::Pause(NameArgs { name, data }) => send(&data, Request::Pause { name }, "paused").await,
        Command::Resume(StoppedArgs { name, data }) => send(&data, Request::Resume { name }, "resumed").await,
        Command::Restart(StoppedArgs { name, data }) => {
            send(&data, Request::Restart { name }, "restarted").await
        }
        Command::Partition(PartitionArgs { names, data }) => {
            send(&data, Request::Partition { names }, "").await
        }
        Command::Delay(DelayArgs { name, ms, data }) => {
            send(&data, Request::Delay { name, ms: ms.into() }, "").await
        }
        Command::Heal(data) => send(&data, Request::Heal, "").await,
        Command::Inspect(args) => inspect::inspect(args).await,
        Command::ReplaceNode(ReplaceNodeArgs { name, address, data }) => {
            if let Some(mut members) = data.without_launcher().await? {
                return members.replace(&name, address).await.map(|()| ExitCode::SUCCESS);
            }
            let request = Request::ReplaceNode { name, address };
            request::send_with_progress(&data.launcher().await?, request, "replaced and rejoined").await
        }
        Command::AddNode(AddNodeArgs { database, name, address, data }) => {
            if let Some(mut members) = data.without_launcher().await? {
                return members.add(database.into(), name, address).await.map(|()| ExitCode::SUCCESS);
            }
            anyhow::ensure!(address.is_none(), "--address needs --config and no launcher");
            let request = Request::AddNode { database: database.into(), name };
            request::send_with_progress(&data.launcher().await?, request, "added as a voter").await
        }
        Command::RemoveNode(NodeArgs { name, data }) => {
            if let Some(mut members) = data.without_launcher().await? {
                return members.remove(&name).await.map(|()| ExitCode::SUCCESS);
            }
            let removed = "removed and stopped; its data is set aside";
            request::send_with_progress(&data.launcher().await?, Request::RemoveNode { name }, removed).await
        }
        Command::Recover(args) => recover::recover(args).await,
        Command::Backup(args) => backup::backup(args).await,
        Command::Restore(args) => restore::restore(args).await,
        Command::ResetPassword(args) => account::reset(args).await,
        Command::DisableAccount(args) => account::set_disabled(args, true).await,
        Command::EnableAccount(args) => account::set_disabled(args, false).await,
        Command::RotateJwtKey(args) => account::rotate(args).await,
        Command::Audit(args) => books::audit(args).await,
        Command::Export(args) => books::export(args).await,
        Command::Order(args) => support::order(args).await,
        Command::Account(args) => support::account(args).await,
        Command::Refund(args) => support::refund(args).await,
        Command::Health(args) => status::health(args).await,
        Command::Console(args) => console::console(args).await,
        Command::Trace(args) => trace::trace(args).await,
        Command::Logs(args) => logs::logs(args).await,
        Command::Cert(args) => cert::cert(args),
        Command::Stop(StopArgs { name: Some(name), data }) => {
            send(&data, Request::Terminate { name }, "stopped").await
        }
        Command::Stop(StopArgs { name: None, data }) => {
            let name = agora_launcher::stop(&data.launcher().await?).await?;
            out::line(&format!("{name}: stopped"));
            Ok(ExitCode::SUCCESS)
        }
        Command::Demo(args) => demo::demo(args).await,
        Command::Bench(bench) => bench.run(option_env!("AGORA_COMMIT")).await,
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
