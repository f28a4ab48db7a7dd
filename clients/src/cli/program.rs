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

/// What follows the unique part of a generated idempotency key.
#[derive(Default)]
pub(super) struct KeySuffix {
    pub sent: String,
    /// This follows it in the key that the user is told to retry with.
    pub only_shown: String,
}

/// A role that has a CLI.
pub(super) trait Program: Role {
    /// The role's own commands. Account commands are shared.
    type Command: Subcommand;
    const METADATA: Metadata;

    /// Fetches output to show before prompting, and may make the command conditional on it.
    async fn preview(
        _client: &Client<Self>,
        _command: &mut Self::Command,
    ) -> Result<Option<Output>, CliError> {
        Ok(None)
    }
    /// The suffix for a generated idempotency key.
    fn key_suffix(_command: &Self::Command) -> KeySuffix {
        KeySuffix::default()
    }
    /// Restores the arguments that [`Self::key_suffix`] encoded, for a retry. Returns the key to send.
    fn restore_from_key<'a>(_command: &mut Self::Command, key: &'a str) -> Result<&'a str, CliError> {
        Ok(key)
    }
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
