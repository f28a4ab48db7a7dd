//! Tab completion of commands, options, enumerated values and recently shown ids.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustyline::completion::{Completer, Pair};
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};
use serde_json::Value;

pub(super) struct ShellHelper {
    pub words: Arc<Words>,
    pub ids: RecentIds,
}

/// The ids of the last list, and of single entries shown since.
#[derive(Clone, Default)]
pub(super) struct RecentIds {
    items: BTreeSet<String>,
    purchases: BTreeSet<String>,
}

impl RecentIds {
    /// Records the ids in a command's JSON output.
    pub fn note(&mut self, output: &Value) {
        for (field, recent) in [("item_id", &mut self.items), ("purchase_id", &mut self.purchases)] {
            let ids = values_of(field, output);
            let is_list = output.get(field).is_none() && !ids.is_empty();
            if is_list {
                recent.clear();
            }
            recent.extend(ids);
        }
    }
}

fn values_of(field: &str, output: &Value) -> Vec<String> {
    match output {
        Value::Array(entries) => entries.iter().flat_map(|entry| values_of(field, entry)).collect(),
        Value::Object(fields) => {
            let own = fields.get(field).and_then(Value::as_str).map(str::to_owned);
            own.into_iter().chain(fields.values().flat_map(|value| values_of(field, value))).collect()
        }
        _ => Vec::new(),
    }
}

/// The shell's commands and their arguments.
pub(super) struct Words {
    commands: Vec<Command>,
}

struct Command {
    name: String,
    options: Vec<Argument>,
    positionals: Vec<Argument>,
}

#[derive(Clone)]
struct Argument {
    /// With dashes, as in `--limit`. Empty for a positional argument.
    long: String,
    short: Option<String>,
    takes_value: bool,
    values: Values,
}

/// Completions for an argument's value.
#[derive(Clone)]
enum Values {
    /// Empty for free-form values.
    Words(Vec<String>),
    ItemId,
    PurchaseId,
}

impl Argument {
    fn of(argument: &clap::Arg) -> Self {
        let words = argument.get_possible_values().into_iter().map(|value| value.get_name().to_owned());
        Argument {
            long: argument.get_long().map(|long| format!("--{long}")).unwrap_or_default(),
            short: argument.get_short().map(|short| format!("-{short}")),
            takes_value: argument.get_action().takes_values(),
            values: match argument.get_id().as_str() {
                "item_id" => Values::ItemId,
                "purchase_id" => Values::PurchaseId,
                _ => Values::Words(words.collect()),
            },
        }
    }

    fn is_called(&self, word: &str) -> bool {
        self.long == word || self.short.as_deref() == Some(word)
    }

    fn values<'a>(&'a self, ids: &'a RecentIds) -> Vec<&'a str> {
        match &self.values {
            Values::Words(words) => words.iter().map(String::as_str).collect(),
            Values::ItemId => ids.items.iter().map(String::as_str).collect(),
            Values::PurchaseId => ids.purchases.iter().map(String::as_str).collect(),
        }
    }
}

impl Command {
    /// Returns the candidates for the word after `given`.
    fn next<'a>(&'a self, given: &[String], ids: &'a RecentIds) -> Vec<&'a str> {
        let mut positionals = self.positionals.iter();
        let mut open = None;
        for word in given {
            if open.take().is_some() {
                continue;
            }
            let option = self.options.iter().find(|option| option.is_called(word));
            open = option.filter(|option| option.takes_value);
            if !word.starts_with('-') {
                positionals.next();
            }
        }
        if let Some(option) = open {
            return option.values(ids);
        }
        let values = positionals.next().map(|positional| positional.values(ids)).unwrap_or_default();
        values.into_iter().chain(self.options.iter().map(|option| option.long.as_str())).collect()
    }
}

impl Words {
    pub fn of(command: &clap::Command) -> Self {
        let mut command = command.clone();
        // Propagates global options to the subcommands.
        command.build();
        let names = |command: &clap::Command| {
            std::iter::once(command.get_name())
                .chain(command.get_visible_aliases())
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        let commands = command.get_subcommands().flat_map(|command| {
            let shown = command.get_arguments().filter(|argument| !argument.is_hide_set());
            let (options, positionals): (Vec<_>, Vec<_>) =
                shown.map(Argument::of).partition(|argument| !argument.long.is_empty());
            names(command).into_iter().map(move |name| Command {
                name,
                options: options.clone(),
                positionals: positionals.clone(),
            })
        });
        Words { commands: commands.collect() }
    }

    /// Returns the offset of the last word of `text`, and its completions.
    fn candidates<'a>(&'a self, text: &str, ids: &'a RecentIds) -> (usize, Vec<&'a str>) {
        let start = text
            .rfind(char::is_whitespace)
            .map_or(0, |space| space + text[space..].chars().next().map_or(1, char::len_utf8));
        let (before, word) = text.split_at(start);
        // Nothing is completed inside an open quote.
        let before = before.replace(char::is_whitespace, " ");
        let Some(before) = shlex::split(&before) else { return (start, Vec::new()) };
        let candidates = match before.split_first() {
            None => self.commands.iter().map(|command| command.name.as_str()).collect(),
            Some((first, _)) if first == "help" => {
                self.commands.iter().map(|command| command.name.as_str()).collect()
            }
            Some((first, given)) => {
                let command = self.commands.iter().find(|command| command.name == *first);
                command.map(|command| command.next(given, ids)).unwrap_or_default()
            }
        };
        let candidates: Vec<&str> = candidates;
        (start, candidates.into_iter().filter(|candidate| candidate.starts_with(word)).collect())
    }
}

impl Helper for ShellHelper {}
impl Highlighter for ShellHelper {}
impl Validator for ShellHelper {}

impl Hinter for ShellHelper {
    type Hint = String;
}

impl Completer for ShellHelper {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let (start, candidates) = self.words.candidates(line.get(..position).unwrap_or(line), &self.ids);
        let pair =
            |candidate: &str| Pair { display: candidate.to_owned(), replacement: format!("{candidate} ") };
        Ok((start, candidates.into_iter().map(pair).collect()))
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, ArgAction, Command};
    use serde_json::json;

    use super::*;

    fn words() -> Words {
        let search = Command::new("search")
            .arg(Arg::new("keywords").num_args(0..))
            .arg(Arg::new("category").long("category").short('c'))
            .arg(Arg::new("condition").long("condition").value_parser(["new", "used"]))
            .arg(Arg::new("all").long("all").action(ArgAction::SetTrue))
            .disable_help_flag(true);
        let feedback = Command::new("feedback")
            .arg(Arg::new("item_id"))
            .arg(Arg::new("vote").value_parser(["up", "down"]))
            .disable_help_flag(true);
        Words::of(&Command::new("shop").subcommands([search, feedback, Command::new("save")]))
    }

    fn candidates(text: &str) -> (usize, Vec<String>) {
        let mut items = RecentIds::default();
        items.note(&json!({"items": [{"item_id": "3-1"}, {"item_id": "4-2"}]}));
        let words = words();
        let (start, candidates) = words.candidates(text, &items);
        (start, candidates.into_iter().map(str::to_owned).collect())
    }

    #[track_caller]
    fn completes(text: &str, start: usize, candidates: &[&str]) {
        assert_eq!(self::candidates(text), (start, candidates.iter().map(|&it| it.to_owned()).collect()));
    }

    #[test]
    fn completes_commands_then_their_options() {
        completes("s", 0, &["search", "save"]);
        completes("sea", 0, &["search"]);
        completes("search --ca", 7, &["--category"]);
        completes("help sa", 5, &["save"]);
        completes("nonsense --", 9, &[]);
        completes("search\u{3000}--ca", 9, &["--category"]);
    }

    #[test]
    fn completes_enumerated_values_by_position() {
        completes("feedback 3-1 u", 13, &["up"]);
        completes("feedback 3-1 ", 13, &["up", "down"]);
        completes("feedback u", 9, &[]);
        completes("search --condition ", 19, &["new", "used"]);
        completes("search \"a lamp\" -c 3 --all --condition u", 39, &["used"]);
        completes("search --category n", 18, &[]);
        completes("search \"a lamp --condition u", 27, &[]);
    }

    #[test]
    fn completes_recent_item_ids() {
        completes("feedback ", 9, &["3-1", "4-2"]);
        completes("feedback 4", 9, &["4-2"]);
        completes("search 4", 7, &[]);
    }

    #[test]
    fn completes_the_line_of_a_recent_purchase() {
        let cancel = Command::new("cancel").args([Arg::new("purchase_id"), Arg::new("item_id")]);
        let words = Words::of(&Command::new("shop").subcommand(cancel.disable_help_flag(true)));
        let mut ids = RecentIds::default();
        ids.note(&json!({"purchases": [{"purchase_id": "ab-12", "lines": [{"item_id": "9-1"}]}]}));
        assert_eq!(words.candidates("cancel ", &ids).1, ["ab-12"]);
        assert_eq!(words.candidates("cancel ab-12 ", &ids).1, ["9-1"]);
    }

    #[test]
    fn list_replaces_recent_ids_and_single_item_extends_them() {
        let mut items = RecentIds::default();
        let mut noted = |output: Value| {
            items.note(&output);
            items.items.iter().cloned().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(noted(json!({"lines": [{"item_id": "3-1", "price": "1.00"}], "total": "1.00"})), "3-1");
        assert_eq!(noted(json!({"item_id": "5-7", "quantity": 2})), "3-1 5-7");
        assert_eq!(noted(json!({"username": "ada"})), "3-1 5-7");
        assert_eq!(noted(json!({"purchases": [{"lines": [{"item_id": "9-1"}]}]})), "9-1");
    }
}
