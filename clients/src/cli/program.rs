//! What the two programs have in common: what the command line needs to know of a role.

use clap::Subcommand;

use super::failure::CliError;
use super::shown::Shown;
use crate::{Client, Role};

/// The fixed texts of a program.
pub(super) struct Texts {
    /// `buyer` or `seller`: the command, and the role that it plays.
    pub name: &'static str,
    pub about: &'static str,
    pub examples: &'static str,
    /// The environment variable with the servers, separated by commas.
    pub servers_variable: &'static str,
    /// The environment variable with the session file.
    pub session_variable: &'static str,
    /// The servers when none are named: where `cluster up` puts them.
    pub first_port: u16,
}

impl Texts {
    pub fn default_servers(&self) -> Vec<String> {
        (self.first_port..self.first_port + 4).map(|port| format!("http://127.0.0.1:{port}")).collect()
    }
}

/// A role that can be played from the command line.
pub(super) trait Program: Role {
    /// What only this role can do; accounts and sessions are common to both.
    type Command: Subcommand;
    const TEXTS: Texts;

    /// What people are shown before they are asked for what the command still needs. The command then counts on it.
    async fn before_asking(
        _client: &Client<Self>,
        _command: &mut Self::Command,
    ) -> Result<Option<Shown>, CliError> {
        Ok(None)
    }
    /// What the idempotency key of a new call ends with.
    fn key_suffix(_command: &Self::Command) -> String {
        String::new()
    }
    /// Has the command ask for what it asked for when it was given this key.
    fn repeat(_command: &mut Self::Command, _key: &str) {}
    /// Asks for what the command still needs, so that later nobody is waited for but servers.
    fn prepare(command: Self::Command) -> Result<Self::Command, CliError> {
        Ok(command)
    }
    /// Tells the command that its output goes to a program.
    fn for_json(_command: &mut Self::Command) {}

    /// Whether it makes many calls, so that taking long is no sign of trouble.
    fn is_bulk(_command: &Self::Command) -> bool {
        false
    }

    /// Whether it changes anything: then its outcome can be in doubt.
    fn changes(command: &Self::Command) -> bool;
    async fn run(client: &Client<Self>, command: Self::Command) -> Result<Shown, CliError>;
}
