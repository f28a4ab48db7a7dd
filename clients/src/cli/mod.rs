//! The command lines `buyer` and `seller`. They use the library as anyone would, and add what people need: arguments,
//! tables, a remembered session, and an interactive shell.

mod account;
mod arguments;
mod buyer;
mod failure;
mod hints;
mod import;
mod items;
mod key_values;
mod last_call;
mod last_frontend;
mod paging;
mod password;
mod program;
mod run;
mod seller;
mod servers;
mod session_file;
mod shell;
mod shown;
mod table;
mod usage;

use std::ffi::OsString;
use std::process::ExitCode;

use crate::{Buyer, Seller};

/// The whole of the program `buyer`.
pub fn buyer_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    run::main::<Buyer>(args)
}

/// The whole of the program `seller`.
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
