//! Streams a cut into an archive, in constant memory. If a source fails, it starts over with a new cut.

use std::fs::File;
use std::io::{self, Seek};
use std::time::{Duration, Instant};

use agora_customer::ACCOUNTS;
use agora_proto::admin::Transfer;
use agora_runtime::ClusterConfig;
use anyhow::Context;
use backon::{BackoffBuilder, ExponentialBuilder};
use bytes::Bytes;
use tokio::sync::mpsc;

use crate::archive::{Section, Writer, config_section, encode_batch};
use crate::cut::{Coordinator, Cut};
use crate::export::Table;

const TRANSFERS_MAX: usize = 4;
const STALL_MAX: Duration = Duration::from_secs(15);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
const CHUNKS_QUEUED: usize = 8;
/// One large fsync at the end would stall the WAL of a node that shares the disk.
const SYNC_EVERY_BYTES: usize = 4 << 20;

/// Called with the section being transferred and the bytes written so far.
pub type Progress<'a> = &'a (dyn Fn(Section, u64) + Sync);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    File,
    /// Needs no fsync.
    Temporary,
    /// Can't be rewound, and so gets one transfer.
    Stream,
}

/// Returns the size of the archive. `rebuilt` is the group id of a ledger that is being rebuilt. With `only`, the
/// archive has just what that export needs.
pub(crate) async fn transfer(
    cluster: &ClusterConfig,
    rebuilt: Option<u64>,
    only: Option<Table>,
    file: &File,
    destination: Destination,
    timeout: Duration,
    progress: Progress<'_>,
) -> anyhow::Result<u64> {
    let mut archived = cluster.clone();
    if let Some(tls) = &mut archived.tls {
        tls.make_absolute()?;
    }
    let config = archived.to_toml()?;
    let mut transfers = 1;
    loop {
        let cut = take_cut(Coordinator::new(cluster, rebuilt, only)?, timeout).await?;
        let ((chunks, queued), file) = (mpsc::channel(CHUNKS_QUEUED), file.try_clone()?);
        let writer = tokio::task::spawn_blocking(move || write(&file, queued, destination));
        let downloaded =
            download(config_section(&config), cut, only, Sink { chunks, bytes: 0, progress }).await;
        let size = writer.await?.context("can't write the snapshot")?;
        match downloaded {
            Err(error) if transfers < TRANSFERS_MAX && destination != Destination::Stream => {
                tracing::warn!("starting over: {error:#}");
            }
            outcome => return outcome.map(|()| size),
        }
        transfers += 1;
    }
}

async fn take_cut(mut coordinator: Coordinator<'_>, timeout: Duration) -> anyhow::Result<Cut> {
    let backoff = ExponentialBuilder::new().with_min_delay(BACKOFF_MIN).with_max_delay(BACKOFF_MAX);
    let mut pauses = backoff.with_jitter().without_max_times().build();
    let started = Instant::now();
    loop {
        let survey = coordinator.survey().await?;
        match coordinator.attempt(&survey).await {
            Err(error) if started.elapsed() < timeout => tracing::debug!("retrying the cut: {error:#}"),
            outcome => {
                let timeout = humantime::format_duration(timeout);
                return outcome.with_context(|| format!("no consistent snapshot within {timeout}"));
            }
        }
        tokio::time::sleep(pauses.next().unwrap_or(BACKOFF_MAX)).await;
    }
}

struct Sink<'a> {
    chunks: mpsc::Sender<Option<(Section, Bytes)>>,
    bytes: u64,
    progress: Progress<'a>,
}

impl Sink<'_> {
    async fn put(&mut self, section: Section, chunk: Bytes) -> anyhow::Result<()> {
        self.bytes += chunk.len() as u64;
        (self.progress)(section, self.bytes);
        Ok(self.chunks.send(Some((section, chunk))).await?)
    }
}

async fn download(
    config: Bytes,
    mut cut: Cut,
    only: Option<Table>,
    mut sink: Sink<'_>,
) -> anyhow::Result<()> {
    let is_needed = |section| only.is_none_or(|table| table.section() == section);
    let transfer = Transfer { table: if only == Some(Table::Accounts) { ACCOUNTS.0.into() } else { 0 } };
    sink.put(Section::Config, config).await?;
    while is_needed(Section::Ledger)
        && let Some(chunk) = receive(Section::Ledger, cut.ledger.chunk()).await?
    {
        sink.put(Section::Ledger, chunk).await?;
    }
    for (section, mut pinned) in [(Section::Customer, cut.customer), (Section::Product, cut.product)] {
        while is_needed(section)
            && let Some(batch) = receive(section, pinned.next_batch(transfer)).await?
        {
            sink.put(section, encode_batch(&batch)).await?;
        }
    }
    Ok(sink.chunks.send(None).await?)
}

async fn receive<T, E: Into<anyhow::Error>>(
    section: Section,
    next: impl Future<Output = Result<T, E>>,
) -> anyhow::Result<T> {
    let next = tokio::time::timeout(STALL_MAX, next).await.ok();
    let next = next.with_context(|| format!("the transfer of the {section} stalled"))?;
    next.map_err(|error| error.into().context(format!("the transfer of the {section} failed")))
}

/// Only an explicit `None` writes the trailer, so that a broken transfer never has a valid checksum.
fn write(
    mut file: &File,
    mut chunks: mpsc::Receiver<Option<(Section, Bytes)>>,
    destination: Destination,
) -> io::Result<u64> {
    if destination != Destination::Stream {
        file.set_len(0)?;
        file.rewind()?;
    }
    let is_durable = destination != Destination::Temporary && file.metadata()?.is_file();
    let sync = || if is_durable { file.sync_data() } else { Ok(()) };
    let (mut writer, mut unsynced) = (Writer::new(file)?, 0);
    while let Some(next) = chunks.blocking_recv() {
        let Some((section, chunk)) = next else {
            let size = writer.finish()?;
            return sync().map(|()| size);
        };
        writer.append(section, &chunk)?;
        unsynced += chunk.len();
        if unsynced >= SYNC_EVERY_BYTES {
            sync()?;
            unsynced = 0;
        }
    }
    Ok(0)
}
