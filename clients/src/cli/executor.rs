//! Executes one command: prompts, the idempotency key, the stored session and Ctrl-C.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::net::ToSocketAddrs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::account;
use super::arguments::{Account, Common, PerCall};
use super::failure::{CliError, INTERRUPTED};
use super::last_call::{LastCall, LastFrontend};
use super::output::note;
use super::program::Program;
use super::session_file::{SessionFile, StoredSession};
use crate::client::KeyWatch;
use crate::{Client, Error, Failure};

const SLOW_NOTICE_AFTER: Duration = Duration::from_secs(2);

/// A command from the arguments or the shell.
pub(super) enum Invocation<C> {
    Account(Account),
    Call(C),
}

/// Where a call's idempotency key comes from.
enum Key<'a> {
    Given(&'a str),
    New,
    /// The command makes many calls, under keys of its own.
    Bulk,
}

pub(super) struct Executor<P: Program> {
    client: Client<P>,
    pub file: SessionFile,
    last_frontend: LastFrontend,
    runtime: Runtime,
    /// Set while a call is responsible for handling Ctrl-C.
    in_call: Arc<AtomicBool>,
}

impl<P: Program> Executor<P> {
    pub fn open(common: &Common) -> Result<Self, CliError> {
        let servers = common.servers(&P::METADATA);
        let client = Client::with_ca_cert(servers.clone(), common.options(), common.ca_cert.as_deref())?;
        look_up(&servers)?;
        let file = SessionFile::open(common.session_file.clone(), &P::METADATA)?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime =
            runtime.map_err(|error| CliError::Local(format!("can't start the async runtime: {error}")))?;
        let last_frontend = LastFrontend::beside(&file, &P::METADATA);
        if let Some(url) = last_frontend.url() {
            client.begin_at(&url);
        }
        Ok(Executor { client, file, last_frontend, runtime, in_call: Arc::default() })
    }

    /// Makes Ctrl-C exit the process between calls. A call in flight reports the interrupt itself.
    pub fn exit_on_interrupt(&self) -> Result<(), CliError> {
        let (in_call, _entered) = (Arc::clone(&self.in_call), self.runtime.enter());
        let interrupts = signal(SignalKind::interrupt());
        let mut interrupts =
            interrupts.map_err(|error| CliError::Local(format!("can't listen for Ctrl-C: {error}")))?;
        self.runtime.spawn(async move {
            while interrupts.recv().await.is_some() {
                if !in_call.load(Ordering::SeqCst) {
                    std::process::exit(INTERRUPTED.into());
                }
            }
        });
        Ok(())
    }

    /// Runs a command, prints its output, and returns the output as JSON.
    pub fn execute(&self, invocation: Invocation<P::Command>, per_call: &PerCall) -> Result<Value, CliError> {
        self.run(invocation, per_call).map_err(|error| match error {
            CliError::Call(error @ Error::Unavailable(Failure { code: None, .. }))
                if self.client.refused_certificate() =>
            {
                CliError::BadCertificate(error)
            }
            CliError::Call(error @ (Error::Unavailable(_) | Error::OutcomeUnknown(_)))
                if self.client.found_payments_down() =>
            {
                CliError::PaymentsDown(error)
            }
            error => error,
        })
    }

    fn run(&self, invocation: Invocation<P::Command>, per_call: &PerCall) -> Result<Value, CliError> {
        let given = per_call.idempotency_key.as_deref();
        // Login needs no session, and a logout without one has reached its goal.
        let needs_session = matches!(invocation, Invocation::Call(_));
        let (output, is_write) = match invocation {
            Invocation::Account(account) => {
                let prompts = account.prompts_for_new_password();
                let mut call = account.prompt()?;
                let is_write = call.is_write();
                loop {
                    let run = async |client| account::run(&client, call.clone(), &self.file).await;
                    match self.call(run, given.map_or(Key::New, Key::Given), is_write) {
                        Err(error) if prompts && call.prompt_again(&error)? => {}
                        output => break (output, is_write),
                    }
                }
            }
            Invocation::Call(mut command) => {
                match given {
                    // No preview: a retry refers to the cart of the original call.
                    Some(_) => P::for_retry(&mut command),
                    None => self.show_preview(&command)?,
                }
                if per_call.json {
                    P::for_json(&mut command);
                }
                let key = if P::is_bulk(&command) { Key::Bulk } else { given.map_or(Key::New, Key::Given) };
                let command = P::prepare(command)?;
                let is_write = P::is_write(&command);
                (self.call(async |client| P::run(&client, command).await, key, is_write), is_write)
            }
        };
        if matches!(output, Ok(_) | Err(CliError::Call(Error::Refused { .. }))) {
            self.last_frontend.save(self.client.server());
        }
        // A retry that had no effect leaves the original call's outcome unknown.
        let output = output.map_err(|error| match error {
            CliError::Call(Error::Unavailable(failure)) if is_write && given.is_some() => {
                CliError::Call(Error::OutcomeUnknown(Failure { key: given.map(str::to_owned), ..failure }))
            }
            CliError::Call(Error::Refused { status, code, detail, field, repeated: None })
                if is_write && code == "invalid_session" =>
            {
                let repeated = given.map(str::to_owned);
                CliError::Call(Error::Refused { status, code, detail, field, repeated })
            }
            // So does a retry after the session is gone.
            CliError::NotLoggedIn(_) if is_write && needs_session && given.is_some() => {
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
        output.print(per_call.json)?;
        Ok(output.json)
    }

    fn show_preview(&self, command: &P::Command) -> Result<(), CliError> {
        if std::io::stdin().is_terminal() {
            let first = async |client| P::preview(&client, command).await;
            if let Some(output) = self.call(first, Key::New, false)? {
                note(&output.human);
            }
        }
        Ok(())
    }

    fn call<T>(
        &self,
        call: impl AsyncFnOnce(Client<P>) -> Result<T, CliError>,
        key: Key<'_>,
        is_write: bool,
    ) -> Result<T, CliError> {
        let session = self.file.current();
        let stranger =
            |it: &StoredSession| self.client.servers().find(|url| !it.servers.iter().any(|own| own == url));
        let stranger = session.as_ref().and_then(stranger);
        let (token, quote) = session.filter(|_| stranger.is_none()).map(|it| (it.token, it.quote)).unzip();
        self.client.set_token(token);
        *self.client.quote.lock() = quote.flatten().map(|quote| quote.parse().unwrap_or_default());
        let last_call = LastCall::beside(&self.file, &P::METADATA);
        let sessions = is_write.then(|| last_call.take()).flatten().unwrap_or_default();
        let is_bulk = matches!(key, Key::Bulk);
        let (client, watch) = match key {
            Key::Given(key) => (self.client.with_key(key), KeyWatch::new(Some(key.to_owned()))),
            Key::New | Key::Bulk => (self.client.clone(), KeyWatch::default()),
        };
        let watch = Arc::new(watch);
        let client = client.with_sessions(sessions.clone(), Arc::clone(&watch));
        self.in_call.store(true, Ordering::SeqCst);
        let outcome = self.runtime.block_on(async {
            tokio::select! {
                // Install the Ctrl-C handler before sending, or the process could die without printing the
                // key.
                biased;
                _ = tokio::signal::ctrl_c() => Err(CliError::Interrupted { key: watch.lock().take().filter(|_| is_write) }),
                outcome = call(client) => outcome,
                never = notify_if_slow(), if !is_bulk => match never {},
            }
        });
        last_call.save(&sessions);
        // If the file keeps an older quote, a purchase is refused. That must not mask this call's outcome.
        drop(self.file.note_quote(self.client.token(), self.client.quote.lock().map(|it| it.to_string())));
        // Stays set after an interrupt: the `exit_on_interrupt` task may see the signal late, and must not
        // exit before the error is printed.
        self.in_call.store(matches!(outcome, Err(CliError::Interrupted { .. })), Ordering::SeqCst);
        if outcome.as_ref().is_err_and(is_invalid_session) {
            // Do not mask the call's error. If the file stays, the next call tries again.
            drop(self.file.forget());
        }
        outcome.map_err(|error| map_missing_token(error, stranger))
    }
}

/// Tells an interactive user that the call is still being retried.
async fn notify_if_slow() -> Infallible {
    tokio::time::sleep(SLOW_NOTICE_AFTER).await;
    if std::io::stderr().is_terminal() {
        note("no answer yet: retrying until --timeout (--verbose shows each attempt)");
    }
    std::future::pending().await
}

/// The server's message is about HTTP headers, which mean nothing to a CLI user.
fn map_missing_token(error: CliError, stranger: Option<&str>) -> CliError {
    match error {
        CliError::Call(error) if error.code() == Some("missing_token") => {
            CliError::NotLoggedIn(stranger.map(str::to_owned))
        }
        error => error,
    }
}

fn is_invalid_session(error: &CliError) -> bool {
    matches!(error, CliError::Call(error) if error.code() == Some("invalid_session"))
}

/// Succeeds if at least one server's host resolves. Thus a typo fails at once instead of at the deadline.
fn look_up(servers: &[String]) -> Result<(), CliError> {
    let mut unknown = Vec::new();
    for server in servers {
        let url = if server.contains("://") { server.clone() } else { format!("http://{server}") };
        let Ok(url) = reqwest::Url::parse(&url) else { continue };
        let (Some(host), Some(port)) = (url.host_str(), url.port_or_known_default()) else { continue };
        match (host.trim_matches(['[', ']']), port).to_socket_addrs() {
            Ok(_) => return Ok(()),
            Err(error) => unknown.push(format!("can't resolve server \"{server}\": {error}")),
        }
    }
    Err(CliError::Local(unknown.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fails_only_if_no_host_resolves() {
        let unknown = "nobody.invalid:8201".to_owned();
        let error = look_up(std::slice::from_ref(&unknown)).unwrap_err();
        assert!(error.exit_code() == 2 && error.to_string().contains("nobody.invalid"), "{error}");
        look_up(&[unknown, "http://127.0.0.1:8201".into()]).unwrap();
        look_up(&["[::1]:8201".into()]).unwrap();
    }
}
