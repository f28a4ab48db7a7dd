//! `seller events`: prints the feed of order events as JSON lines.
//!
//! The cursor file moves past an event only after its line is written, so a kill repeats at most one event and
//! skips none.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tokio::sync::oneshot;

use super::cursor_file::{CursorFile, is_cursor};
use crate::cli::failure::CliError;
use crate::cli::output::{Output, note};
use crate::cli::reader::reader_gone;
use crate::cli::table::printable;
use crate::events::PAGE_EVENTS_MAX;
use crate::model::{Event, EventPage, EventStart};
use crate::{Error, SellerClient};

#[derive(Args)]
pub(in crate::cli) struct EventsArguments {
    /// Keep waiting for new events, through outages too, until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// Start after the event with this id, or at the end with `now` [default: the oldest event kept]
    #[arg(long, value_name = "CURSOR|now", value_parser = start)]
    cursor: Option<EventStart>,
    /// Keep the position in this file, and continue from it; if it exists, it overrides --cursor
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// Outages are reported as JSON too.
    #[arg(skip)]
    pub(super) is_json: bool,
}

fn start(text: &str) -> Result<EventStart, String> {
    match text {
        "now" => Ok(EventStart::Now),
        cursor if is_cursor(cursor) => Ok(EventStart::After(cursor.to_owned())),
        _ => Err("an event's id or `now` is needed".into()),
    }
}

impl EventsArguments {
    pub(super) async fn run(self, client: &SellerClient) -> Result<Output, CliError> {
        let mut file = self.cursor_file.as_deref().map(CursorFile::open).transpose()?;
        let saved = file.as_ref().and_then(CursorFile::saved).map(|it| EventStart::After(it.to_owned()));
        let start = saved.or_else(|| self.cursor.clone()).unwrap_or(EventStart::Oldest);
        let ended = match self.follow {
            true => self.keep_following(client, start, &mut file).await,
            false => catch_up(client, start, &mut file).await,
        };
        match ended {
            // As for other commands, a closed pipe (`| head`) is not an error.
            Err(CliError::NotWritten(error)) if error.kind() == ErrorKind::BrokenPipe => {}
            ended => ended?,
        }
        Ok(Output::NONE)
    }

    async fn keep_following(
        &self,
        client: &SellerClient,
        start: EventStart,
        file: &mut Option<CursorFile>,
    ) -> Result<(), CliError> {
        let mut stream = client.follow_events(start);
        let mut is_down = false;
        loop {
            // Only the poll is abandoned, so a line that was written has its cursor saved.
            let polled = tokio::select! {
                polled = stream.poll() => polled,
                () = reader_gone() => return Ok(()),
            };
            match polled {
                Ok(page) => {
                    if std::mem::take(&mut is_down) && !self.is_json {
                        note("following again; no event was missed");
                    }
                    deliver(&page, file).await?;
                }
                Err(Error::Unavailable(_)) if is_down => {}
                Err(error @ Error::Unavailable(_)) => {
                    is_down = true;
                    note(&match self.is_json {
                        true => CliError::Call(error).json().to_string(),
                        false => format!("warning: {}; retrying", printable(&error.to_string())),
                    });
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

async fn catch_up(
    client: &SellerClient,
    mut start: EventStart,
    file: &mut Option<CursorFile>,
) -> Result<(), CliError> {
    loop {
        let page = client.events(&start, Some(PAGE_EVENTS_MAX), Duration::ZERO).await?;
        deliver(&page, file).await?;
        if page.events.is_empty() {
            return Ok(());
        }
        start = EventStart::After(page.next_cursor);
    }
}

async fn deliver(page: &EventPage, file: &mut Option<CursorFile>) -> Result<(), CliError> {
    for event in &page.events {
        let stdout = print(event).await.map_err(CliError::NotWritten)?;
        if let Some(file) = file {
            // Otherwise a power failure could keep the cursor, and lose the line.
            if stdout.metadata().is_ok_and(|target| target.is_file()) {
                stdout.sync_data().map_err(CliError::NotWritten)?;
            }
            file.save(&event.id)?;
        }
    }
    // An empty page has a cursor too, such as the one that `now` resolves to.
    file.as_mut().map_or(Ok(()), |file| file.save(&page.next_cursor))
}

/// Writes the event's line unbuffered, and returns standard output.
///
/// A full pipe blocks the write, and Ctrl-C must still end the command. So it runs on a thread that nothing joins,
/// and on a duplicate of the descriptor, which holds no lock.
async fn print(event: &Event) -> io::Result<File> {
    let line = serde_json::to_string(event)? + "\n";
    let mut stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let (done, written) = oneshot::channel();
    let write = move || drop(done.send(stdout.write_all(line.as_bytes()).map(|()| stdout)));
    std::thread::Builder::new().spawn(write)?;
    written.await.map_err(io::Error::other)?
}
