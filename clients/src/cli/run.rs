//! The entry point: parses the arguments, then runs one command or the shell.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};

use super::arguments::{Arguments, Top, with_negative_numbers};
use super::executor::{Executor, Invocation};
use super::failure::{CliError, DONE};
use super::output::note;
use super::program::Program;
use super::{report, shell};

pub(super) fn command<P: Program>() -> clap::Command {
    let metadata = P::METADATA;
    let command = Arguments::<P::Command>::command().name(metadata.name).about(metadata.about);
    with_negative_numbers(command.after_help(metadata.examples).after_long_help(long_help::<P>()))
}

pub(super) fn main<P: Program>(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let metadata = P::METADATA;
    let args: Vec<OsString> = args.into_iter().collect();
    let matches = command::<P>().try_get_matches_from(&args);
    let arguments = match matches.and_then(|matches| Arguments::<P::Command>::from_arg_matches(&matches)) {
        Ok(arguments) => arguments,
        Err(error) => return ExitCode::from(report::usage(&error, &metadata, report::wants_json(&args))),
    };
    let json = arguments.common.per_call.json;
    let mut warning = arguments.common.plaintext_warning(&metadata);
    // With --json, a failure's standard error is one JSON value, so only a success warns.
    warning.take_if(|_| !json).iter().for_each(|warning| note(warning));
    match start::<P>(arguments).inspect(|_| warning.iter().for_each(|warning| note(warning))) {
        Ok(code) => ExitCode::from(code),
        Err(error) => ExitCode::from(report::error(&error, &metadata, json)),
    }
}

/// Returns the exit code. The shell reports its own errors, so `Ok` may be nonzero.
fn start<P: Program>(arguments: Arguments<P::Command>) -> Result<u8, CliError> {
    let common = arguments.common;
    init_logging(common.verbose);
    let executor = Executor::<P>::open(&common)?;
    match arguments.command {
        Top::Account(account) => {
            executor.execute(Invocation::Account(account), &common.per_call).map(|_| DONE)
        }
        Top::Call(command) => executor.execute(Invocation::Call(command), &common.per_call).map(|_| DONE),
        Top::Shell => shell::run(&executor, &common.per_call),
    }
}

fn init_logging(verbose: bool) {
    if verbose {
        let lines =
            tracing_subscriber::fmt().with_writer(std::io::stderr).with_env_filter("agora_clients=debug");
        // Fails only if a subscriber is already installed.
        drop(lines.try_init());
    }
}

fn long_help<P: Program>() -> String {
    let metadata = P::METADATA;
    format!(
        "{}\n\nEnvironment:\n  {:22}  frontends, separated by commas [default: {}]\n  {:22}  the session file [default: in \
         $XDG_STATE_HOME/agora or ~/.local/state/agora]\n  {:22}  the password, for programs\n\nExit codes:\n  0    done\n  \
         1    refused\n  2    wrong usage\n  3    the marketplace can't be reached, or it is not known whether the call was done\n  \
         4    done, but the answer can't be written\n  130  interrupted",
        metadata.examples,
        metadata.servers_variable,
        metadata.default_servers().join(","),
        metadata.session_variable,
        "AGORA_PASSWORD",
    )
}
