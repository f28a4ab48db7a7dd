//! The interactive shell, with history and completion.

mod completion;

use std::collections::VecDeque;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{CommandFactory, FromArgMatches};
use rustyline::Editor;
use rustyline::config::CompletionType;
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;

use super::arguments::{InShell, Line, PerCall, with_negative_numbers};
use super::executor::{Executor, Invocation};
use super::failure::{CliError, DONE};
use super::output::note;
use super::program::Program;
use super::prompt::{piped_line, terminal_config};
use super::report;
use completion::{RecentIds, ShellHelper, Words};

const HISTORY_LINES: usize = 1_000;
const HISTORY_MEBIBYTES_MAX: u64 = 16;
/// Lines with these options are kept out of the history.
const SECRETS: [&str; 7] = [
    "--password",
    "--new-password",
    "--card-name",
    "--card-number",
    "--security-code",
    "--expiry",
    "--ship-",
];

/// Runs until `exit` or end of input. Returns 0 if interactive, and otherwise the exit code of the first
/// failed command.
pub(super) fn run<P: Program>(executor: &Executor<P>, defaults: &PerCall) -> Result<u8, CliError> {
    let interactive = std::io::stdin().is_terminal();
    if interactive && !defaults.json {
        note(&format!(
            "The marketplace's {} shell. `help` shows the commands, Tab completes, Ctrl-D leaves.",
            P::METADATA.name
        ));
    }
    if !interactive {
        executor.exit_on_interrupt()?;
    }
    let first_failure = run_lines(executor, defaults, interactive)?;
    Ok(if interactive { DONE } else { first_failure.unwrap_or(DONE) })
}

/// Returns the exit code of the first failed command.
fn run_lines<P: Program>(
    executor: &Executor<P>,
    defaults: &PerCall,
    interactive: bool,
) -> Result<Option<u8>, CliError> {
    let command = line_command::<P>();
    let mut lines = Lines {
        words: Arc::new(Words::of(&command)),
        ids: RecentIds::default(),
        pasted: VecDeque::new(),
        // History is for interactive use only, and best effort.
        history: match interactive {
            true => executor.file.beside(&format!("{}-history", P::METADATA.name)).ok(),
            false => None,
        },
    };
    let mut first_failure = None;
    loop {
        let line =
            if interactive { lines.next(&prompt(executor)) } else { piped_line()?.ok_or(ReadlineError::Eof) };
        let line = match line {
            Ok(line) => line,
            Err(ReadlineError::Interrupted | ReadlineError::Signal(_)) => continue,
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(CliError::Local(format!("can't read from this terminal: {error}"))),
        };
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        match parse::<P>(&line, &command, defaults.json) {
            Ok(parsed) => {
                let per_call = PerCall { json: defaults.json || parsed.per_call.json, ..parsed.per_call };
                let invocation = match parsed.command {
                    InShell::Account(account) => Invocation::Account(account),
                    InShell::Call(call) => Invocation::Call(call),
                    InShell::Exit => break,
                };
                match executor.execute(invocation, &per_call) {
                    Ok(output) => lines.ids.note(&output),
                    Err(error) => {
                        let code = report::error(&error, &P::METADATA, per_call.json);
                        if matches!(error, CliError::Interrupted { .. }) {
                            // Later lines may depend on the interrupted one.
                            if !interactive {
                                return Ok(Some(code));
                            }
                            lines.pasted.clear();
                        }
                        first_failure.get_or_insert(code);
                    }
                }
            }
            Err(code) if code == DONE => {}
            Err(code) => drop(first_failure.get_or_insert(code)),
        }
    }
    Ok(first_failure)
}

struct Lines {
    words: Arc<Words>,
    ids: RecentIds,
    /// The remaining lines of a multi-line paste.
    pasted: VecDeque<String>,
    history: Option<PathBuf>,
}

impl Lines {
    /// Creates an editor per line. A live editor captures signals, but Ctrl-C must reach the running command,
    /// and a password prompt needs to be the only editor.
    fn next(&mut self, prompt: &str) -> rustyline::Result<String> {
        if let Some(line) = self.pasted.pop_front() {
            // Echo the line as if it had been typed.
            note(&format!("{prompt}{}", super::table::printable(&line)));
            return Ok(line);
        }
        let config = terminal_config()
            .max_history_size(HISTORY_LINES)?
            .history_ignore_dups(true)?
            .history_ignore_space(true)
            .completion_type(CompletionType::List)
            .build();
        let mut editor = Editor::<ShellHelper, FileHistory>::with_config(config)?;
        editor.set_helper(Some(ShellHelper { words: Arc::clone(&self.words), ids: self.ids.clone() }));
        if let Some(history) = &self.history {
            if history
                .metadata()
                .is_ok_and(|file| !file.is_file() || file.len() > HISTORY_MEBIBYTES_MAX << 20)
            {
                note(&format!(
                    "{} is ignored: it must be a file of at most {HISTORY_MEBIBYTES_MAX} MiB.",
                    history.display()
                ));
                self.history = None;
                return self.next(prompt);
            }
            // The file does not exist on first use.
            drop(editor.load_history(history));
        }
        let line = editor.readline(prompt)?;
        // A multi-line paste may contain answers to secret prompts.
        let secret = line.trim_end().contains('\n') || SECRETS.iter().any(|secret| line.contains(secret));
        if let (Some(history), false) = (&self.history, secret) {
            drop(editor.add_history_entry(&line));
            // Append, because other shells share the file.
            drop(editor.append_history(history));
        }
        // rustyline returns a paste as a single line.
        self.pasted = line.lines().map(str::to_owned).collect();
        Ok(self.pasted.pop_front().unwrap_or_default())
    }
}

fn line_command<P: Program>() -> clap::Command {
    with_negative_numbers(Line::<P::Command>::command().name("").bin_name("").about(P::METADATA.about))
}

fn prompt<P: Program>(executor: &Executor<P>) -> String {
    let role = P::METADATA.name;
    match executor.file.current() {
        Some(session) => format!("{role} {}> ", super::table::printable(&session.username)),
        None => format!("{role} (not logged in)> "),
    }
}

/// Parses a line. On an error or `help`, prints the message and returns the exit code.
fn parse<P: Program>(line: &str, command: &clap::Command, json: bool) -> Result<Line<P::Command>, u8> {
    let Some(mut words) = shlex::split(line) else {
        let error = CliError::Local("a quotation mark is missing".into());
        return Err(report::error(&error, &P::METADATA, json));
    };
    // Accept the `agora buyer` prefix that help and hints show.
    let role_at = usize::from(words.first().is_some_and(|word| word == "agora"));
    if words.get(role_at).is_some_and(|word| word == P::METADATA.name) {
        words.drain(..=role_at);
    }
    let matches = command.clone().try_get_matches_from(&words);
    let parsed = matches.and_then(|matches| Line::from_arg_matches(&matches));
    parsed.map_err(|error| report::usage(&error, &P::METADATA, json || report::wants_json(&words)))
}
