//! What all commands share: output, shutdown signals and argument parsing.
//!
//! Unlike `println!`, the output ignores write errors, such as a closed pipe after `| head -1`.

use std::fs::{File, Permissions};
use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use agora_runtime::Shutdown;
use anyhow::Context;
use comfy_table::{Table, TableComponent, presets};

static NOTES: OnceLock<fn(&str)> = OnceLock::new();

/// Sends all later notes, warnings and errors to this function, in place of standard error.
pub fn divert_notes(to: fn(&str)) {
    NOTES.get_or_init(|| to);
}

/// Prints a line to standard output.
pub fn line(text: &str) {
    let mut out = std::io::stdout().lock();
    drop(writeln!(out, "{text}").and_then(|()| out.flush()));
}

/// Prints a line to standard error.
pub fn note(text: &str) {
    match NOTES.get() {
        Some(diverted) => diverted(text),
        None => drop(writeln!(std::io::stderr().lock(), "{text}")),
    }
}

/// Prints an error to standard error.
pub fn error(text: &str) {
    note(&format!("error: {text}"));
}

/// Prints a warning, if any, to standard error.
pub fn warning(text: Option<String>) {
    text.into_iter().for_each(|text| note(&format!("warning: {text}")));
}

/// Standard output, for the shop's data. If the shell has opened a file, only its owner may read that from now on.
pub fn private() -> std::io::Result<File> {
    let output = File::from(std::io::stdout().as_fd().try_clone_to_owned()?);
    if output.metadata()?.is_file() {
        let failed = output.set_permissions(Permissions::from_mode(0o600)).err();
        warning(failed.map(|error| format!("can't keep other users from reading the output file: {error}")));
    }
    Ok(output)
}

/// The width of `status` and `health`.
pub const COLUMNS: usize = 80;

/// Breaks a line to fit [`COLUMNS`], preferably between clauses, and indents what follows.
pub fn wrap(text: &str) -> String {
    let (mut wrapped, mut rest, mut width) = (String::new(), text, COLUMNS);
    while let Some((end, _)) = rest.char_indices().nth(width) {
        let fits = &rest[..end];
        // A command in backticks stays on one line if it can, so that it can be copied.
        let is_prose =
            |at: &usize| text[..text.len() - rest.len() + at].matches('`').count().is_multiple_of(2);
        let space = || fits.rmatch_indices(' ').map(|(at, _)| at).find(is_prose).or(fits.rfind(' '));
        let at = fits.rfind("; ").map(|at| at + 1).or_else(space).unwrap_or(end);
        wrapped.extend([&rest[..at], "\n  "]);
        (rest, width) = (rest[at..].trim_start(), COLUMNS - 2);
    }
    wrapped + rest
}

/// An empty table in the style of this program: lines above, below and under the header.
pub fn table() -> Table {
    let mut table = Table::new();
    table.load_preset(presets::UTF8_HORIZONTAL_ONLY);
    for component in [
        TableComponent::HorizontalLines,
        TableComponent::LeftBorderIntersections,
        TableComponent::RightBorderIntersections,
        TableComponent::MiddleIntersections,
    ] {
        table.remove_style(component);
    }
    table
}

/// Formats a size in binary units.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let (mut value, mut unit) = (count as f64, 0);
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    let digits = if unit == 0 || value >= 100.0 { 0 } else { 1 };
    format!("{value:.digits$} {}", UNITS.get(unit).unwrap_or(&""))
}

/// The conventional exit status after SIGINT.
pub const INTERRUPTED: u8 = 130;

/// Installs the handlers for the shutdown signals.
pub fn listen() -> anyhow::Result<Shutdown> {
    Shutdown::listen().context("can't listen for signals")
}

/// Parses a duration argument.
pub fn time(text: &str) -> Result<Duration, String> {
    agora_proto::parse_time(text).map_err(|error| error.to_string())
}

/// Reports an interrupted command, and returns its exit status.
pub fn interrupted() -> ExitCode {
    note("interrupted; all processes stopped");
    ExitCode::from(INTERRUPTED)
}

#[cfg(test)]
mod tests {
    use super::bytes;

    #[test]
    fn a_command_is_not_wrapped() {
        for words in 0..super::COLUMNS {
            assert!(
                super::wrap(&format!("{}`agora recover financial` now", "a ".repeat(words)))
                    .contains("`agora recover financial`")
            );
        }
    }

    #[test]
    fn bytes_are_shown_in_the_unit_that_fits() {
        assert_eq!(
            [0, 1023, 1024, 1536, 150 << 20, 3 << 40].map(bytes),
            ["0 B", "1023 B", "1.0 KiB", "1.5 KiB", "150 MiB", "3.0 TiB"]
        );
    }
}
