//! Terminal prompts, masked for secrets.

use std::borrow::Cow;
use std::io::{BufRead, IsTerminal, Read};

use rustyline::completion::Completer;
use rustyline::config::{Behavior, Builder, ColorMode, Config};
use rustyline::error::ReadlineError;
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::hint::Hinter;
use rustyline::history::DefaultHistory;
use rustyline::validate::Validator;
use rustyline::{Editor, Helper};

use super::failure::CliError;
use super::output::note;

const LINE_MEBIBYTES_MAX: u64 = 1;

/// Returns `given`, or prompts with masked input. Without a terminal, reads a line from standard input.
pub(super) fn secret(given: Option<String>, prompt: &str) -> Result<String, CliError> {
    match given {
        Some(given) => Ok(given),
        None if std::io::stdin().is_terminal() => ask_masked(prompt),
        None => next_line(prompt),
    }
}

/// Like [`secret`], but prompts twice to catch typos.
pub(super) fn new_secret(given: Option<String>, prompt: &str) -> Result<String, CliError> {
    if given.is_some() || !std::io::stdin().is_terminal() {
        return secret(given, prompt);
    }
    loop {
        let first = ask_masked(prompt)?;
        if ask_masked(&format!("{prompt} again"))? == first {
            return Ok(first);
        }
        note("The two entries do not match.");
    }
}

/// Prompts until the input passes `check`. Given or piped values are left to the server to validate.
pub(super) fn until_valid(
    given: Option<String>,
    prompt: &str,
    read: fn(Option<String>, &str) -> Result<String, CliError>,
    check: impl Fn(&str) -> Result<(), String>,
) -> Result<String, CliError> {
    if given.is_some() || !std::io::stdin().is_terminal() {
        return read(given, prompt);
    }
    loop {
        let answer = read(None, prompt)?;
        match check(&answer) {
            Ok(()) => return Ok(answer),
            Err(why) => note(&why),
        }
    }
}

/// Like [`secret`], but unmasked.
pub(super) fn ask_line(given: Option<String>, prompt: &str) -> Result<String, CliError> {
    match given {
        Some(given) => Ok(given),
        None if std::io::stdin().is_terminal() => {
            let editor = rustyline::DefaultEditor::with_config(terminal_config().build());
            into_input(editor.and_then(|mut editor| editor.readline(&format!("{prompt}: "))))
        }
        None => next_line(prompt),
    }
}

/// Editor settings that prompt on the terminal even when standard output is redirected.
pub(super) fn terminal_config() -> Builder {
    match std::io::stdout().is_terminal() {
        true => Config::builder(),
        false => Config::builder().behavior(Behavior::PreferTerm),
    }
}

/// A line of standard input, which could be endless. `None` at its end.
pub(super) fn piped_line() -> Result<Option<String>, CliError> {
    let (mut line, most) = (Vec::new(), LINE_MEBIBYTES_MAX << 20);
    let failed = |why: String| CliError::Local(format!("can't read standard input: {why}"));
    let read = std::io::stdin().lock().take(most + 1).read_until(b'\n', &mut line);
    if read.map_err(|error| failed(error.to_string()))? as u64 > most {
        return Err(failed(format!("a line exceeds the limit of {LINE_MEBIBYTES_MAX} MiB")));
    }
    let line = String::from_utf8(line).map_err(|_| failed("it is not UTF-8".into()))?;
    Ok((!line.is_empty()).then(|| line.trim_end_matches(['\r', '\n']).to_owned()))
}

fn next_line(prompt: &str) -> Result<String, CliError> {
    let missing = || format!("{prompt} is missing, and there is no terminal to prompt on. See --help.");
    piped_line()?.ok_or_else(|| CliError::Local(missing()))
}

fn ask_masked(prompt: &str) -> Result<String, CliError> {
    // rustyline can't mask input on these terminals.
    let term = std::env::var("TERM").unwrap_or_default();
    if matches!(term.as_str(), "" | "dumb" | "cons25" | "emacs") {
        return Err(CliError::Local(format!(
            "this terminal can't hide input. Give {prompt} as an option or in the environment; see --help."
        )));
    }
    let config = terminal_config().color_mode(ColorMode::Forced).build();
    let editor = Editor::<Mask, DefaultHistory>::with_config(config);
    into_input(editor.and_then(|mut editor| {
        editor.set_helper(Some(Mask));
        editor.readline(&format!("{prompt}: "))
    }))
}

fn into_input(line: rustyline::Result<String>) -> Result<String, CliError> {
    // Pasted text often ends with a line break.
    let line = line.map(|line| line.trim_end_matches(['\r', '\n']).to_owned());
    line.map_err(|error| match error {
        ReadlineError::Interrupted | ReadlineError::Eof => CliError::Interrupted { key: None },
        error => CliError::Local(format!("can't prompt on this terminal: {error}")),
    })
}

/// Shows a star for each character.
struct Mask;

impl Helper for Mask {}
impl Validator for Mask {}

impl Completer for Mask {
    type Candidate = String;
}

impl Hinter for Mask {
    type Hint = String;
}

impl Highlighter for Mask {
    fn highlight<'l>(&self, line: &'l str, _cursor: usize) -> Cow<'l, str> {
        Cow::Owned("*".repeat(line.chars().count()))
    }

    fn highlight_char(&self, _line: &str, _cursor: usize, _kind: CmdKind) -> bool {
        true
    }
}
