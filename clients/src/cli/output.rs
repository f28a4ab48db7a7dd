//! A command's output, as text and as JSON.

use agora_proto::{Cents, Currency};
use serde::Serialize;
use serde_json::Value;

use super::failure::CliError;

#[derive(Debug)]
pub(super) struct Output {
    pub human: String,
    pub json: Value,
}

impl Output {
    /// For a command that prints as it goes.
    pub const NONE: Output = Output { human: String::new(), json: Value::Null };

    pub fn new(human: impl Into<String>, json: &impl Serialize) -> Result<Self, CliError> {
        let json = serde_json::to_value(json);
        let json = json.map_err(|error| CliError::Local(format!("this can't be shown as JSON: {error}")))?;
        Ok(Output { human: human.into(), json })
    }

    /// Prints to standard output. A closed pipe (`| head`) is not an error.
    pub fn print(&self, json: bool) -> Result<(), CliError> {
        use std::io::{ErrorKind, Write};
        if self.human.is_empty() && self.json.is_null() {
            return Ok(());
        }
        let text = if json { self.json.to_string() } else { self.human.clone() };
        match writeln!(std::io::stdout(), "{}", text.trim_end()) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(CliError::NotWritten(error)),
            _ => Ok(()),
        }
    }
}

/// An amount for people: `12.34 EUR`. Amounts in USD stay bare, since scripts may read them.
pub(super) fn money(amount: Cents, currency: Currency) -> String {
    if currency == Currency::default() { amount.to_string() } else { format!("{amount} {currency}") }
}

/// Like `eprintln!`, but does not panic if standard error is closed.
pub(super) fn note(text: &str) {
    use std::io::Write;
    drop(writeln!(std::io::stderr(), "{text}"));
}
