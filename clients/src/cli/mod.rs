//! The `buyer` and `seller` CLIs: arguments, tables, a stored session and an interactive shell.

mod account;
mod arguments;
mod buyer;
mod currency;
mod executor;
mod failure;
mod import;
mod items;
mod last_call;
mod orders;
mod output;
mod paging;
mod program;
mod prompt;
mod reader;
mod report;
mod run;
mod seller;
mod session_file;
mod shell;
mod table;

use std::ffi::OsString;
use std::process::ExitCode;

use crate::{Buyer, Seller};
pub use reader::reader_gone;
pub use table::printable;

/// Runs the `buyer` CLI. The first argument is the program name.
pub fn buyer_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    run::main::<Buyer>(args)
}

/// Runs the `seller` CLI. The first argument is the program name.
pub fn seller_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    run::main::<Seller>(args)
}

/// The definition of `buyer`'s command line, for help and completions.
#[must_use]
pub fn buyer_command() -> clap::Command {
    run::command::<Buyer>()
}

/// The definition of `seller`'s command line, for help and completions.
#[must_use]
pub fn seller_command() -> clap::Command {
    run::command::<Seller>()
}

/// The password for `agora reset-password`, from `AGORA_NEW_PASSWORD`, a prompt or standard input.
pub fn new_password() -> Result<String, impl std::error::Error + Send + Sync + 'static> {
    let given = std::env::var_os("AGORA_NEW_PASSWORD").map(OsString::into_string).transpose();
    let given = given.map_err(|_| failure::CliError::Local("AGORA_NEW_PASSWORD is not UTF-8".into()))?;
    prompt::new_secret(given, "new password")
}
