//! `serve`: one server process, for an init system or a container.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use agora_launcher::program_of;
use agora_runtime::{ClusterConfig, allocator_setting};
use anyhow::{Context, bail};
use clap::Args;

#[derive(Debug, Args)]
pub(super) struct ServeArgs {
    /// The process's name in the cluster file, such as `product-2`, `buyer-1` or `financial`.
    name: String,
    /// The cluster file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

/// Replaces this process with the server, so it returns only on failure. The allocator reads its settings
/// before `main`, hence the `exec`.
pub(super) fn serve(ServeArgs { name, config }: &ServeArgs) -> anyhow::Result<ExitCode> {
    let file = ClusterConfig::read(config)?;
    let Some((role, ..)) = file.processes().find(|(_, known, _)| known == name) else {
        let known: Vec<&str> = file.processes().map(|(_, known, _)| known).collect();
        bail!("{} has no process named {name:?}; it has {}", config.display(), known.join(", "));
    };
    let (program, arguments) = program_of(role);
    let mut server = Command::new(std::env::current_exe().context("cannot find this program")?);
    server.arg0(program).args(arguments).args(["--name", name, "--config"]).arg(config);
    Err(server.envs(allocator_setting()).exec()).with_context(|| format!("cannot start {name}"))
}
