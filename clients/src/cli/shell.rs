//! The interactive shell: the same commands, with history, completion, and a prompt that says who is logged in.

mod completion;

use std::collections::VecDeque;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{CommandFactory, FromArgMatches};
use rustyline::Editor;
use rustyline::config::{CompletionType, Config};
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;

use super::arguments::{InShell, Line, PerCall, with_negative_numbers};
use super::failure::{CliError, DONE};
use super::password::at_terminal;
use super::program::Program;
use super::run::{Ask, Desk};
use super::shown::note;
use super::usage;
use completion::{Assistant, ItemIds, Words};

const HISTORY_LINES: usize = 1_000;
/// Options whose values are nobody's business, also not the history's.
const SECRETS: [&str; 6] =
    ["--password", "--new-password", "--card-name", "--card-number", "--security-code", "--expiry"];

/// Runs until `exit`, Ctrl-D or the end of the input. People have seen how each command ended; for programs, which write the
/// commands into a pipe, the exit code is that of the first that failed.
pub(super) fn run<P: Program>(desk: &Desk<P>, defaults: &PerCall) -> Result<u8, CliError> {
    let for_people = std::io::stdin().is_terminal();
    if for_people && !defaults.json {
        note(&format!(
            "The marketplace's {} shell. `help` shows the commands, Tab completes, Ctrl-D leaves.",
            P::TEXTS.name
        ));
    }
    if !for_people {
        desk.end_when_interrupted()?;
    }
    let first_failure = serve_lines(desk, defaults, for_people)?;
    Ok(if for_people { DONE } else { first_failure.unwrap_or(DONE) })
}

/// Gives the exit code of the first command that failed, if any did.
fn serve_lines<P: Program>(
    desk: &Desk<P>,
    defaults: &PerCall,
    for_people: bool,
) -> Result<Option<u8>, CliError> {
    let command = line_command::<P>();
    let mut lines = Lines {
        words: Arc::new(Words::of(&command)),
        items: ItemIds::default(),
        pasted: VecDeque::new(),
        for_people,
        // What programs write into a pipe is no history of what people typed. One that can't be kept is no reason not to work.
        history: match for_people {
            true => desk.file.beside(&format!("{}-history", P::TEXTS.name)).ok(),
            false => None,
        },
    };
    let mut first_failure = None;
    loop {
        // Standard output is for the answers alone where programs read them.
        let prompt = if for_people { prompt(desk) } else { String::new() };
        let line = match lines.next(&prompt) {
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
                let ask = match parsed.command {
                    InShell::Account(account) => Ask::Account(account),
                    InShell::Call(call) => Ask::Call(call),
                    InShell::Exit => break,
                };
                match desk.serve(ask, &per_call) {
                    Ok(shown) => lines.items.note(&shown),
                    Err(error) => {
                        error.tell(&P::TEXTS, per_call.json);
                        if matches!(error, CliError::Interrupted { .. }) {
                            // What follows in a script counts on what came before.
                            if !for_people {
                                return Ok(Some(error.exit_code()));
                            }
                            lines.pasted.clear();
                        }
                        first_failure.get_or_insert(error.exit_code());
                    }
                }
            }
            Err(code) if code == DONE => {}
            Err(code) => drop(first_failure.get_or_insert(code)),
        }
    }
    Ok(first_failure)
}

/// Where lines come from.
struct Lines {
    words: Arc<Words>,
    items: ItemIds,
    /// Lines that came with the last one.
    pasted: VecDeque<String>,
    for_people: bool,
    history: Option<PathBuf>,
}

impl Lines {
    /// The next line. Each has an editor of its own: an editor takes over the process's signals while it lives, and while a
    /// command runs, Ctrl-C must reach the command; nor may two editors be there, when a command asks for a password.
    fn next(&mut self, prompt: &str) -> rustyline::Result<String> {
        if let Some(line) = self.pasted.pop_front() {
            // As it would look if it had been typed.
            note(&format!("{prompt}{}", super::table::printable(&line)));
            return Ok(line);
        }
        let config = if self.for_people { at_terminal() } else { Config::builder() }
            .max_history_size(HISTORY_LINES)?
            .history_ignore_dups(true)?
            .history_ignore_space(true)
            .completion_type(CompletionType::List)
            .build();
        let mut editor = Editor::<Assistant, FileHistory>::with_config(config)?;
        editor.set_helper(Some(Assistant { words: Arc::clone(&self.words), items: self.items.clone() }));
        if let Some(history) = &self.history {
            // There is none before the first time.
            drop(editor.load_history(history));
        }
        let line = editor.readline(prompt)?;
        // Among pasted lines there may be what a command is to ask for.
        let secret = line.trim_end().contains('\n') || SECRETS.iter().any(|secret| line.contains(secret));
        if let (Some(history), false) = (&self.history, secret) {
            drop(editor.add_history_entry(&line));
            // Other shells write there as well.
            drop(editor.append_history(history));
        }
        // The editor takes what is pasted for one line.
        self.pasted = line.lines().map(str::to_owned).collect();
        Ok(self.pasted.pop_front().unwrap_or_default())
    }
}

fn line_command<P: Program>() -> clap::Command {
    with_negative_numbers(Line::<P::Command>::command().name("").bin_name("").about(P::TEXTS.about))
}

fn prompt<P: Program>(desk: &Desk<P>) -> String {
    let role = P::TEXTS.name;
    match desk.file.current() {
        Some(session) => format!("{role} {}> ", super::table::printable(&session.username)),
        None => format!("{role} (not logged in)> "),
    }
}

/// Understands a line, or tells what it wants instead and gives the exit code for that: `help` comes here, too.
fn parse<P: Program>(line: &str, command: &clap::Command, json: bool) -> Result<Line<P::Command>, u8> {
    let Some(mut words) = shlex::split(line) else {
        let error = CliError::Local("a quotation mark is missing".into());
        error.tell(&P::TEXTS, json);
        return Err(error.exit_code());
    };
    // Help and hints name commands as they are typed outside.
    let role_at = usize::from(words.first().is_some_and(|word| word == "agora"));
    if words.get(role_at).is_some_and(|word| word == P::TEXTS.name) {
        words.drain(..=role_at);
    }
    let matches = command.clone().try_get_matches_from(&words);
    let parsed = matches.and_then(|matches| Line::from_arg_matches(&matches));
    parsed.map_err(|error| usage::tell(&error, &P::TEXTS, json || usage::wants_json(&words)))
}
