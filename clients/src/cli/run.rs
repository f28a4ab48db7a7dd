//! From the arguments to the exit code: one command, or the shell.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches};
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::account;
use super::arguments::{Account, Arguments, Common, PerCall, Top, with_negative_numbers};
use super::failure::{CliError, DONE, INTERRUPTED};
use super::last_call::LastCall;
use super::last_frontend::LastFrontend;
use super::program::Program;
use super::servers;
use super::session_file::{Remembered, SessionFile};
use super::shell;
use super::shown::note;
use super::usage;
use crate::client::KeyWatch;
use crate::{Client, Error};

/// After so long without an answer a person wonders.
const TAKES_LONG: Duration = Duration::from_secs(2);

pub(super) fn command<P: Program>() -> clap::Command {
    let texts = P::TEXTS;
    let command = Arguments::<P::Command>::command().name(texts.name).about(texts.about);
    with_negative_numbers(command.after_help(texts.examples).after_long_help(long_help::<P>()))
}

pub(super) fn main<P: Program>(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let texts = P::TEXTS;
    let args: Vec<OsString> = args.into_iter().collect();
    let matches = command::<P>().try_get_matches_from(&args);
    let arguments = match matches.and_then(|matches| Arguments::<P::Command>::from_arg_matches(&matches)) {
        Ok(arguments) => arguments,
        Err(error) => return ExitCode::from(usage::tell(&error, &texts, usage::wants_json(&args))),
    };
    let json = arguments.common.per_call.json;
    match start::<P>(arguments) {
        Ok(code) => ExitCode::from(code),
        Err(error) => error.report(&texts, json),
    }
}

/// Gives the exit code of what told of its failures itself.
fn start<P: Program>(arguments: Arguments<P::Command>) -> Result<u8, CliError> {
    let common = arguments.common;
    log(common.verbose);
    let desk = Desk::<P>::open(&common)?;
    match arguments.command {
        Top::Account(account) => desk.serve(Ask::Account(account), &common.per_call).map(|_| DONE),
        Top::Call(command) => desk.serve(Ask::Call(command), &common.per_call).map(|_| DONE),
        Top::Shell => shell::run(&desk, &common.per_call),
    }
}

/// What was asked for, on the command line or in the shell.
pub(super) enum Ask<C> {
    Account(Account),
    Call(C),
}

/// Where a call's idempotency key comes from.
enum Key<'a> {
    Given(&'a str),
    New {
        suffix: String,
    },
    /// The command makes many calls, under keys of its own.
    Bulk,
}

impl Key<'_> {
    const NEW: Self = Key::New { suffix: String::new() };
}

/// Where commands are served: a client, and the session that is remembered.
pub(super) struct Desk<P: Program> {
    client: Client<P>,
    pub file: SessionFile,
    last_frontend: LastFrontend,
    runtime: Runtime,
    /// Whether a call is under way.
    calls: Arc<AtomicBool>,
}

impl<P: Program> Desk<P> {
    fn open(common: &Common) -> Result<Self, CliError> {
        let servers = common.servers(&P::TEXTS);
        let client = Client::with_ca_cert(servers.clone(), common.options(), common.ca_cert.as_deref())?;
        servers::look_up(&servers)?;
        let file = SessionFile::open(common.session_file.clone(), &P::TEXTS)?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime =
            runtime.map_err(|error| CliError::Local(format!("can't start the async runtime: {error}")))?;
        let last_frontend = LastFrontend::beside(&file, &P::TEXTS);
        if let Some(url) = last_frontend.url() {
            client.begin_at(&url);
        }
        Ok(Desk { client, file, last_frontend, runtime, calls: Arc::default() })
    }

    /// From now on Ctrl-C ends this program also between two calls. A call that is under way ends by itself then, and tells of it.
    pub fn end_when_interrupted(&self) -> Result<(), CliError> {
        let (calls, _entered) = (Arc::clone(&self.calls), self.runtime.enter());
        let interrupts = signal(SignalKind::interrupt());
        let mut interrupts =
            interrupts.map_err(|error| CliError::Local(format!("can't listen for Ctrl-C: {error}")))?;
        self.runtime.spawn(async move {
            while interrupts.recv().await.is_some() {
                if !calls.load(Ordering::SeqCst) {
                    std::process::exit(INTERRUPTED.into());
                }
            }
        });
        Ok(())
    }

    /// Carries out a command and prints what came of it; gives it, too.
    pub fn serve(&self, ask: Ask<P::Command>, per_call: &PerCall) -> Result<Value, CliError> {
        let given = per_call.idempotency_key.as_deref();
        // Who is not logged in is logged out, and needs no session to log in.
        let needs_session = matches!(ask, Ask::Call(_));
        let (shown, changes) = match ask {
            Ask::Account(account) => {
                let prompts = account.prompts_for_new_password();
                let mut call = account.asked()?;
                let changes = call.changes();
                loop {
                    let run = async |client| account::run(&client, call.clone(), &self.file).await;
                    match self.call(run, given.map_or(Key::NEW, Key::Given), changes) {
                        Err(error) if prompts && call.corrected(&error)? => {}
                        shown => break (shown, changes),
                    }
                }
            }
            Ask::Call(mut command) => {
                let key = match given {
                    // A repeat is about what was in the cart then.
                    Some(key) => {
                        P::repeat(&mut command, key);
                        Key::Given(key)
                    }
                    None => {
                        self.show_before_asking(&mut command)?;
                        Key::New { suffix: P::key_suffix(&command) }
                    }
                };
                if per_call.json {
                    P::for_json(&mut command);
                }
                let key = if P::is_bulk(&command) { Key::Bulk } else { key };
                let command = P::prepare(command)?;
                let changes = P::changes(&command);
                (self.call(async |client| P::run(&client, command).await, key, changes), changes)
            }
        };
        if matches!(shown, Ok(_) | Err(CliError::Call(Error::Refused { .. }))) {
            self.last_frontend.remember(self.client.server());
        }
        // That a repeat has done nothing says nothing of the call that it repeats.
        let shown = shown.map_err(|error| match error {
            CliError::Call(Error::Unavailable(failure)) if given.is_some() && failure.key.is_some() => {
                CliError::Call(Error::OutcomeUnknown(failure))
            }
            CliError::Call(Error::Refused { status, code, detail, field, repeated: None })
                if changes && code == "invalid_session" =>
            {
                let repeated = given.map(str::to_owned);
                CliError::Call(Error::Refused { status, code, detail, field, repeated })
            }
            // Nor does it that nobody is logged in any more.
            CliError::NotLoggedIn if changes && needs_session && given.is_some() => {
                CliError::Call(Error::Refused {
                    status: 401,
                    code: "missing_token".into(),
                    detail: error.to_string(),
                    field: None,
                    repeated: given.map(str::to_owned),
                })
            }
            error => error,
        })?;
        shown.print(per_call.json)?;
        Ok(shown.json)
    }

    fn show_before_asking(&self, command: &mut P::Command) -> Result<(), CliError> {
        if std::io::stdin().is_terminal() {
            let first = async |client| P::before_asking(&client, command).await;
            if let Some(shown) = self.call(first, Key::NEW, false)? {
                note(&shown.human);
            }
        }
        Ok(())
    }

    fn call<T>(
        &self,
        call: impl AsyncFnOnce(Client<P>) -> Result<T, CliError>,
        key: Key<'_>,
        changes: bool,
    ) -> Result<T, CliError> {
        self.client.set_token(self.file.current().map(|session| session.token));
        let last_call = LastCall::beside(&self.file, &P::TEXTS);
        let sessions = changes.then(|| last_call.take()).flatten().unwrap_or_default();
        let is_bulk = matches!(key, Key::Bulk);
        let (client, watch) = match key {
            Key::Bulk => (self.client.clone(), KeyWatch::default()),
            Key::Given(key) => (
                self.client.with_key(key),
                KeyWatch { current: Some(key.to_owned()).into(), ..KeyWatch::default() },
            ),
            Key::New { suffix } => (self.client.clone(), KeyWatch { suffix, ..KeyWatch::default() }),
        };
        let watch = Arc::new(watch);
        let client = client.with_sessions(sessions.clone(), Arc::clone(&watch));
        self.calls.store(true, Ordering::SeqCst);
        let outcome = self.runtime.block_on(async {
            tokio::select! {
                // In this order: nothing is sent before an interrupt is listened for, or it could end us without a word on what was sent.
                biased;
                _ = tokio::signal::ctrl_c() => Err(CliError::Interrupted { key: watch.current.lock().take().filter(|_| changes) }),
                outcome = call(client) => outcome,
                never = tell_that_it_takes_long(), if !is_bulk => match never {},
            }
        });
        last_call.save(&sessions);
        // An interrupted call is still to be told of, and whoever ends this program at an interrupt may hear of
        // this one only now.
        self.calls.store(matches!(outcome, Err(CliError::Interrupted { .. })), Ordering::SeqCst);
        let is_its_own = |session: Remembered| session.is_of(self.client.server());
        if outcome.as_ref().is_err_and(ended) && self.file.current().is_some_and(is_its_own) {
            // What the call came to matters more than a file that stays: the next call finds out again that its session has ended.
            drop(self.file.forget());
        }
        outcome.map_err(in_our_words)
    }
}

/// Tells whoever watches that nothing hangs. Goes on for ever.
async fn tell_that_it_takes_long() -> Infallible {
    tokio::time::sleep(TAKES_LONG).await;
    if std::io::stderr().is_terminal() {
        note("no answer yet: retrying until --timeout (--verbose shows each attempt)");
    }
    std::future::pending().await
}

/// What a frontend says of HTTP headers does not help anyone who types commands.
fn in_our_words(error: CliError) -> CliError {
    match error {
        CliError::Call(error) if error.code() == Some("missing_token") => CliError::NotLoggedIn,
        error => error,
    }
}

/// The frontend knows no such session, or no more.
fn ended(error: &CliError) -> bool {
    matches!(error, CliError::Call(error) if error.code() == Some("invalid_session"))
}

fn log(verbose: bool) {
    if verbose {
        let lines =
            tracing_subscriber::fmt().with_writer(std::io::stderr).with_env_filter("agora_clients=debug");
        // Nobody else has set up logging in these programs.
        drop(lines.try_init());
    }
}

fn long_help<P: Program>() -> String {
    let texts = P::TEXTS;
    format!(
        "{}\n\nEnvironment:\n  {:22}  frontends, separated by commas [default: {}]\n  {:22}  the session file [default: in \
         $XDG_STATE_HOME/agora or ~/.local/state/agora]\n  {:22}  the password, for programs\n\nExit codes:\n  0  done\n  \
         1  refused\n  2  wrong usage\n  3  the marketplace can't be reached, or it is not known whether the call was done\n  \
         4  done, but the answer can't be written",
        texts.examples,
        texts.servers_variable,
        texts.default_servers().join(","),
        texts.session_variable,
        "AGORA_PASSWORD",
    )
}
