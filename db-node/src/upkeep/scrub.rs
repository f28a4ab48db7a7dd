//! The daily scrub. It reads all stored data from the disk, so that corruption is found while good copies exist. It
//! also replaces every file that may hold data that was erased before it began.

use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use agora_customer::PERSONAL_HISTORY;
use agora_group::{StoreStep, wall_clock_ms};
use anyhow::{Context, ensure};
use metrics::{counter, gauge};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::Upkeep;
use super::schedule::Schedule;
use crate::args::Kind;

/// The file that holds when the next scrub is due. It is written only once a scrub is complete.
const DUE: &str = "scrub-due";
const CLOCK_POLL: Duration = Duration::from_secs(60);
const PURGE_POLL: Duration = Duration::from_millis(100);
const PURGE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_MIN: Duration = Duration::from_secs(1);
/// After working for `WORK_SLICE`, a scrub pauses for `PAUSE_FACTOR` times as long as it has worked.
const WORK_SLICE: Duration = Duration::from_millis(2);
const PAUSE_FACTOR: u32 = 19;
const PAUSE_MAX: Duration = Duration::from_millis(500);

type Pace<'a> = &'a mut dyn FnMut() -> bool;
type Step = Box<dyn FnOnce(&Upkeep, Pace<'_>) -> anyhow::Result<()> + Send>;

pub(super) async fn run(node: Upkeep, schedule: Schedule) {
    let [done, failed] =
        ["done", "failed"].map(|outcome| counter!("agora_scrubs_total", "outcome" => outcome));
    let overdue = gauge!("agora_scrub_overdue_seconds");
    let path = node.directory.path().join(DUE);
    let stored = tokio::task::spawn_blocking(move || read_due(&path)).await.ok().flatten();
    let (mut due_ms, scrub) =
        (stored.unwrap_or_else(|| schedule.next(wall_clock_ms())), Scrub { node, schedule });
    loop {
        overdue.set(0);
        scrub.store_due(due_ms).await;
        // Whichever clock gets there first counts: one can be set back, and the other stops while a machine sleeps.
        let left = || schedule.wait(due_ms, wall_clock_ms());
        let by_wall_clock = async {
            while !left().is_zero() {
                sleep(left().min(CLOCK_POLL)).await;
            }
        };
        let _ = tokio::time::timeout(left(), by_wall_clock).await;
        let since_ms = due_ms.min(wall_clock_ms());
        let report = async {
            loop {
                sleep(CLOCK_POLL).await;
                overdue.set(Duration::from_millis(wall_clock_ms().saturating_sub(since_ms)));
            }
        };
        let attempts = async {
            let (mut begun_ms, mut progress) = (wall_clock_ms(), Progress::default());
            while let Err(error) = scrub.attempt(&mut progress).await {
                failed.increment(1);
                tracing::warn!(%error, "the scrub is incomplete, and its failed steps will be repeated");
                let warning = format!("its scrub has failed, so erased data may stay in its files: {error}");
                scrub.node.scrub_warning.send_replace(Some(warning));
                sleep(schedule.gap().max(RETRY_MIN)).await;
                // A step that keeps failing must not keep the others from their next turn.
                if schedule.wait(schedule.next(begun_ms), wall_clock_ms()).is_zero() {
                    (begun_ms, progress) = (wall_clock_ms(), Progress::default());
                }
            }
            scrub.node.scrub_warning.send_replace(None);
            begun_ms
        };
        due_ms = schedule.next(tokio::select! { begun_ms = attempts => begun_ms, never = report => never });
        done.increment(1);
        tracing::info!("scrubbed the data directory");
    }
}

/// `None` if the directory has no schedule yet. An unreadable one is due at once.
fn read_due(path: &Path) -> Option<u64> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        text => Some(text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or_else(wall_clock_ms)),
    }
}

/// Which steps of a scrub have succeeded.
#[derive(Default)]
struct Progress {
    history: bool,
    state: bool,
    log: bool,
    erased: [bool; PERSONAL_HISTORY.len()],
}

struct Scrub {
    node: Upkeep,
    schedule: Schedule,
}

impl Scrub {
    async fn store_due(&self, due_ms: u64) {
        let store = self.step(Box::new(move |node, _| {
            let path = node.directory.path().join(DUE);
            if read_due(&path) != Some(due_ms) {
                std::fs::write(path, format!("{due_ms}\n"))?;
            }
            Ok(())
        }));
        if let Err(error) = store.await {
            tracing::warn!(%error, "can't record when the next scrub is due");
        }
    }

    /// Takes all steps that are left, since a failure in one file is no reason to keep erased data in another.
    async fn attempt(&self, progress: &mut Progress) -> anyhow::Result<()> {
        let log = (!progress.log).then(|| self.node.directory.log());
        let sealed = tokio::task::spawn_blocking(move || log.map(|log| log.seal())).await?;
        let mut outcome = self.once(&mut progress.history, StoreStep::VerifyHistory).await;
        outcome = outcome.and(self.once(&mut progress.state, StoreStep::ReplaceState).await);
        if let Some(sealed) = sealed {
            let verified = self.step(Box::new(|node, pace| Ok(node.directory.log().verify(pace)?))).await;
            let purged = async { self.purge(sealed?).await }.await;
            progress.log = purged.is_ok();
            outcome = outcome.and(verified).and(purged);
        }
        if matches!(self.node.kind, Kind::Customer) {
            for (table, is_done) in PERSONAL_HISTORY.into_iter().zip(&mut progress.erased) {
                outcome = outcome.and(self.once(is_done, StoreStep::Erase(table)).await);
            }
        }
        outcome
    }

    async fn once(&self, is_done: &mut bool, step: StoreStep) -> anyhow::Result<()> {
        if !*is_done {
            let stores = self.node.group.stores().context("it has no stores")?;
            self.step(Box::new(move |_, pace| stores.scrub(step, pace).map_err(anyhow::Error::msg))).await?;
            *is_done = true;
        }
        Ok(())
    }

    /// Deletes the WAL's segments up to the position `last`. The protocol first gives absent members some time, since
    /// they need a snapshot afterwards.
    async fn purge(&self, last: Option<u64>) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.schedule.gap() + PURGE_TIMEOUT;
        if let Some(last) = last {
            self.node.group.purge_log(last, self.schedule.gap());
        }
        self.step(Box::new(move |node, pace| {
            let log = node.directory.log();
            while log.first().is_some_and(|first| Some(first) <= last) {
                ensure!(pace() && Instant::now() < deadline, "the WAL has entries that are not applied yet");
                std::thread::sleep(PURGE_POLL);
            }
            Ok(log.remove_purged()?)
        }))
        .await
    }

    /// Runs on a thread of its own, because the runtime would wait for a pooled one at shutdown.
    async fn step(&self, step: Step) -> anyhow::Result<()> {
        let (node, pause_max) = (self.node.clone(), PAUSE_MAX.min(self.schedule.gap()));
        let run = move || {
            ensure!(!node.directory.is_deleted(), "the directory was deleted");
            let mut resumed = Instant::now();
            step(&node, &mut || {
                if resumed.elapsed() >= WORK_SLICE {
                    std::thread::sleep((resumed.elapsed() * PAUSE_FACTOR).min(pause_max));
                    resumed = Instant::now();
                }
                !node.stop.is_cancelled()
            })
        };
        let (done, outcome) = oneshot::channel();
        std::thread::Builder::new().name("scrub".into()).spawn(move || done.send(run()))?;
        outcome.await?
    }
}
