//! Prints errors to standard error, as text or JSON.

use std::ffi::OsStr;

use super::failure::{CliError, DONE, USAGE};
use super::hints::hint;
use super::output::note;
use super::program::Metadata;
use super::table::printable;

/// Prints the error, and returns its exit code.
pub(super) fn error(error: &CliError, metadata: &Metadata, json: bool) -> u8 {
    if json {
        note(&error.json().to_string());
    } else {
        note(&format!("error: {}", printable(&error.to_string())));
        if let Some(hint) = hint(error, metadata) {
            note(&format!("  {hint}"));
        }
    }
    error.exit_code()
}

/// Looks for `--json` in arguments that failed to parse.
pub(super) fn wants_json(args: &[impl AsRef<OsStr>]) -> bool {
    args.iter().map(AsRef::as_ref).take_while(|arg| *arg != "--").any(|arg| arg == "--json")
}

/// Prints an argument error or the requested help, and returns the exit code.
pub(super) fn usage(error: &clap::Error, metadata: &Metadata, json: bool) -> u8 {
    let is_help = !error.use_stderr();
    if json && !is_help {
        self::error(&CliError::Local(in_one_line(error)), metadata, json);
    } else {
        // There is nowhere left to report a failure to print.
        drop(error.print());
    }
    if is_help { DONE } else { USAGE }
}

/// The message without clap's usage and help footer.
fn in_one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let rest = ["\n\nUsage:", "\n\nFor more information"].iter().filter_map(|rest| text.find(rest));
    let wrong = text.get(..rest.min().unwrap_or(text.len())).unwrap_or(&text);
    wrong.trim_start_matches("error: ").split_whitespace().collect::<Vec<_>>().join(" ")
}
