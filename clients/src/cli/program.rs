//! The role-specific parts of a CLI.

use clap::Subcommand;

use super::failure::CliError;
use super::output::Output;
use crate::{Client, Role};

/// A CLI's names, help texts and defaults.
pub(super) struct Metadata {
    /// `buyer` or `seller`.
    pub name: &'static str,
    pub about: &'static str,
    pub examples: &'static str,
    /// The environment variable with the servers, separated by commas.
    pub servers_variable: &'static str,
    /// The environment variable with the session file.
    pub session_variable: &'static str,
    /// The default port of this role's first frontend under `agora up`.
    pub first_port: u16,
}

impl Metadata {
    pub fn default_servers(&self) -> Vec<String> {
        (self.first_port..self.first_port + 4).map(|port| format!("http://127.0.0.1:{port}")).collect()
    }
}

/// A role that has a CLI.
pub(super) trait Program: Role {
    /// The role's own commands. Account commands are shared.
    type Command: Subcommand;
    const METADATA: Metadata;

    /// What a login says besides who is logged in.
    async fn after_login(_client: &Client<Self>) -> String {
        String::new()
    }
    /// Fetches output to show before prompting.
    async fn preview(_client: &Client<Self>, _command: &Self::Command) -> Result<Option<Output>, CliError> {
        Ok(None)
    }
    /// Adapts the command to `--idempotency-key`.
    fn for_retry(_command: &mut Self::Command) {}
    /// Prompts for or reads missing input, so that [`Self::run`] waits only for servers.
    fn prepare(command: Self::Command) -> Result<Self::Command, CliError> {
        Ok(command)
    }
    /// Adapts the command to `--json`.
    fn for_json(_command: &mut Self::Command) {}

    /// Whether the command makes many calls, and so is expected to be slow.
    fn is_bulk(_command: &Self::Command) -> bool {
        false
    }

    /// Whether the command writes, and so can have an unknown outcome.
    fn is_write(command: &Self::Command) -> bool;
    async fn run(client: &Client<Self>, command: Self::Command) -> Result<Output, CliError>;
}
