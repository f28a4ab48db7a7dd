//! Stands in for `agora chaos` in a build without the feature `chaos`, and says how to get it.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

const HOW_TO_GET_IT: &str = "run `cargo build --release` and use target/release/agora";

pub fn command() -> clap::Command {
    clap::Command::new("chaos").about(format!("Not in this build: {HOW_TO_GET_IT}"))
}

pub fn run_from(_: impl Iterator<Item = OsString>) -> ExitCode {
    drop(writeln!(
        std::io::stderr(),
        "error: this build leaves out `agora chaos`. To get it, {HOW_TO_GET_IT}"
    ));
    // `chaos` exits with 1 for a violated guarantee, and with 2 if it could not run.
    ExitCode::from(2)
}
