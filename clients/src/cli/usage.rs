//! Reports argument errors as text or JSON.

use std::ffi::OsStr;

use super::failure::{CliError, DONE, USAGE};
use super::program::Metadata;

/// Looks for `--json` in arguments that failed to parse.
pub(super) fn wants_json(args: &[impl AsRef<OsStr>]) -> bool {
    args.iter().map(AsRef::as_ref).take_while(|arg| *arg != "--").any(|arg| arg == "--json")
}

/// Prints the error or the requested help, and returns the exit code.
pub(super) fn tell(error: &clap::Error, metadata: &Metadata, json: bool) -> u8 {
    let is_help = !error.use_stderr();
    if json && !is_help {
        CliError::Local(in_one_line(error)).tell(metadata, json);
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
