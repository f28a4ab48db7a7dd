//! Arguments shared by both roles: global options, account commands and the shell.

use std::path::PathBuf;
use std::time::Duration;

use agora_proto::TimeUnit::Seconds;
use clap::{Args, Command, Parser, Subcommand};

use super::program::Metadata;
use crate::{ClientOptions, Start};

/// Separates the global options from a command's own in the help.
const GLOBAL_HEADING: &str = "Options for all commands";

/// The whole command line.
#[derive(Parser)]
#[command(version)]
pub(super) struct Arguments<C: Subcommand> {
    #[command(flatten)]
    pub common: Common,
    #[command(subcommand)]
    pub command: Top<C>,
}

/// A line of the shell.
#[derive(Parser)]
#[command(no_binary_name = true, disable_version_flag = true, override_usage = "COMMAND [OPTIONS]")]
pub(super) struct Line<C: Subcommand> {
    #[command(flatten)]
    pub per_call: PerCall,
    #[command(subcommand)]
    pub command: InShell<C>,
}

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = GLOBAL_HEADING)]
pub(super) struct Common {
    /// Frontends, as in 127.0.0.1:8201, comma-separated or repeated; calls fail over between them
    #[arg(long = "server", value_name = "URL", value_delimiter = ',', global = true)]
    servers: Vec<String>,
    /// Verify https servers against the CAs in this PEM file [default: the system's roots]
    #[arg(long, value_name = "FILE", env = "AGORA_CA_CERT", global = true)]
    pub ca_cert: Option<PathBuf>,
    #[command(flatten)]
    pub per_call: PerCall,
    /// Where the session is stored
    #[arg(long, value_name = "FILE", global = true)]
    pub session_file: Option<PathBuf>,
    /// Deadline for a call, including retries
    #[arg(long, value_name = "TIME", default_value = "30s", global = true)]
    #[arg(value_parser = |text: &str| Seconds.parse(text, 0.001..=3600.0))]
    timeout: Duration,
    /// Log each attempt to standard error
    #[arg(long, short, global = true)]
    pub verbose: bool,
}

/// Options that each line of the shell can also set.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = GLOBAL_HEADING)]
pub(super) struct PerCall {
    /// Print one line of JSON instead of a table (errors too, on standard error)
    #[arg(long, global = true)]
    pub json: bool,
    /// Repeat an earlier call under its key: it takes effect once, however often it is sent
    #[arg(long, value_name = "KEY", global = true)]
    pub idempotency_key: Option<String>,
}

impl Common {
    /// From `--server`, else the environment, else the default ports of `agora up`.
    pub fn servers(&self, metadata: &Metadata) -> Vec<String> {
        if !self.servers.is_empty() {
            return self.servers.clone();
        }
        let named = std::env::var(metadata.servers_variable).unwrap_or_default();
        let named: Vec<String> =
            named.split([',', ' ']).filter(|server| !server.is_empty()).map(str::to_owned).collect();
        let scheme = if self.ca_cert.is_some() { "https:" } else { "http:" };
        let defaults = metadata.default_servers().into_iter().map(|url| url.replace("http:", scheme));
        if named.is_empty() { defaults.collect() } else { named }
    }

    /// A warning if a CA is given, but a server is reached without TLS.
    pub fn plaintext_warning(&self, metadata: &Metadata) -> Option<String> {
        let is_plain = |server: &String| server.trim_start().to_ascii_lowercase().starts_with("http://");
        let server = self.servers(metadata).into_iter().find(is_plain).filter(|_| self.ca_cert.is_some())?;
        Some(format!(
            "warning: {server} is not encrypted: --ca-cert and AGORA_CA_CERT apply only to https://"
        ))
    }

    pub fn options(&self) -> ClientOptions {
        ClientOptions { deadline: self.timeout, start: Start::Random, ..ClientOptions::default() }
    }
}

/// Parses `-1` as a value, so that the error is about the value and not about an unknown option.
pub(super) fn with_negative_numbers(command: Command) -> Command {
    let names: Vec<String> = command.get_subcommands().map(|command| command.get_name().to_owned()).collect();
    let command = command.mut_args(|argument| match argument.get_action().takes_values() {
        true => argument.allow_negative_numbers(true),
        false => argument,
    });
    names.into_iter().fold(command, |command, name| command.mut_subcommand(name, with_negative_numbers))
}

#[derive(Subcommand)]
pub(super) enum Top<C: Subcommand> {
    #[command(flatten)]
    Account(Account),
    #[command(flatten)]
    Call(C),
    /// An interactive shell: all commands, with history and completion
    ///
    /// Without a terminal it reads commands from standard input, one per line, runs all of them, and returns the exit
    /// code of the first that failed.
    Shell,
}

#[derive(Subcommand)]
pub(super) enum InShell<C: Subcommand> {
    #[command(flatten)]
    Account(Account),
    #[command(flatten)]
    Call(C),
    /// Leave the shell (Ctrl-D does too); the session stays open
    #[command(visible_alias = "quit")]
    Exit,
}

#[derive(Clone, Debug, Subcommand)]
pub(super) enum Account {
    /// Create an account
    #[command(name = "create-account")]
    Create {
        /// Unique, at most 32 characters
        username: String,
        /// The name that others see [default: the username]
        #[arg(long, value_name = "NAME")]
        display_name: Option<String>,
        /// The password [default: prompt]
        #[arg(long, env = "AGORA_PASSWORD", hide_env_values = true)]
        password: Option<String>,
    },
    /// Log in; later commands belong to this session
    Login {
        /// As given when the account was created
        username: String,
        /// The password [default: prompt]
        #[arg(long, env = "AGORA_PASSWORD", hide_env_values = true)]
        password: Option<String>,
    },
    /// Log out: ends the session at the marketplace, and forgets it here
    Logout {
        /// End all of this user's sessions
        #[arg(long)]
        everywhere: bool,
    },
    /// Change your password, and end your other sessions
    ChangePassword {
        /// The current password [default: prompt]
        #[arg(long, env = "AGORA_PASSWORD", hide_env_values = true)]
        password: Option<String>,
        /// The new password [default: prompt]
        #[arg(long, env = "AGORA_NEW_PASSWORD", hide_env_values = true)]
        new_password: Option<String>,
    },
    /// Close your account permanently; a seller's items go off sale
    #[command(name = "close-account")]
    Close {
        /// The password, as confirmation; never taken from the environment [default: prompt]
        #[arg(long)]
        password: Option<String>,
    },
    /// Show the user of the stored session, which may have expired
    Whoami,
}
