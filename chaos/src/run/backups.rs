//! The `backup` plan's own part: backs up during the faults, audits every backup, and restores one into a smaller cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use agora_admin::Ports;
use agora_backup::{Archive, Audit, Books, backup, restore, snapshot};
use agora_checker::check::Check;
use agora_checker::history::{Answer, Event, Recorder};
use agora_launcher::{Cluster, StartOptions};
use agora_runtime::{ClusterConfig, Shutdown};
use anyhow::Context;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::arguments::RunArguments;

/// The maximum number of backups in a run.
const BACKUPS: u32 = 12;
/// Longer than any fault keeps a store down.
const CUT_WITHIN: Duration = Duration::from_secs(90);
/// Longer than the lease on a purchase and the hold on its stock together.
const SETTLE_WITHIN: Duration = Duration::from_secs(120);
const POLL_EVERY: Duration = Duration::from_secs(1);
const RESTORED_GROUP_SIZE: usize = 3;

/// The backups of a run, and what was found in them.
pub(super) struct Backups {
    directory: TempDir,
    /// When each began, and its file.
    taken: Vec<(u64, PathBuf)>,
    findings: Vec<Finding>,
    failures: Vec<String>,
    note: Option<String>,
}

/// The books of a backup or of the restored cluster.
struct Finding {
    name: String,
    began_ns: u64,
    audit: Audit,
    completed: BTreeSet<String>,
}

impl Finding {
    fn read(name: String, began_ns: u64, mut archive: Archive) -> anyhow::Result<Finding> {
        let books = Books::read(&mut archive)?;
        Ok(Finding {
            name,
            began_ns,
            audit: books.audit(),
            completed: books.completed().map(Into::into).collect(),
        })
    }
}

impl Backups {
    pub fn new() -> anyhow::Result<Backups> {
        let directory =
            TempDir::with_prefix("agora-backups-").context("can't create a directory for backups")?;
        Ok(Backups { directory, taken: Vec::new(), findings: Vec::new(), failures: Vec::new(), note: None })
    }

    /// Takes backups at even intervals for `length`, or until the workload has ended.
    pub async fn take(&mut self, cluster: &ClusterConfig, length: Duration, recorder: &Recorder) {
        let started = Instant::now();
        for number in 1..=BACKUPS {
            let due = (length / (BACKUPS + 1) * number).saturating_sub(started.elapsed());
            recorder.full().run_until_cancelled(sleep(due)).await;
            let (began_ns, path) =
                (recorder.now_ns(), self.directory.path().join(format!("backup-{number}")));
            match backup(cluster, &path, CUT_WITHIN, &|_, _| {}).await {
                Ok(_) => self.taken.push((began_ns, path)),
                Err(error) => self.failures.push(format!("backup {number} failed: {error:#}")),
            }
            if started.elapsed() >= length || recorder.full().is_cancelled() {
                break;
            }
        }
    }

    /// Audits all backups, and restores the one with the most purchases and refunds in flight.
    pub async fn verify(&mut self, arguments: &RunArguments, shutdown: &Shutdown) {
        if let Err(error) = self.try_verify(arguments, shutdown).await
            && !shutdown.stop.is_cancelled()
        {
            self.failures.push(format!("{error:#}"));
        }
    }

    async fn try_verify(&mut self, arguments: &RunArguments, shutdown: &Shutdown) -> anyhow::Result<()> {
        for (began_ns, path) in &self.taken {
            anyhow::ensure!(!shutdown.stop.is_cancelled(), "interrupted");
            self.findings.push(Finding::read(path.display().to_string(), *began_ns, Archive::open(path)?)?);
        }
        let busiest = self.taken.iter().zip(&self.findings).max_by_key(|(_, found)| found.audit.in_flight);
        let Some(((began_ns, path), found)) = busiest else { return Ok(()) };
        let which = format!(
            "1 of {} backups, with {} purchases and refunds in flight",
            self.taken.len(),
            found.audit.in_flight
        );
        say!("Restoring {which}");
        let cluster = start_restored(path, arguments, shutdown).await?;
        let settled = shutdown.stop.run_until_cancelled(settle(&cluster.config(), *began_ns)).await;
        cluster.stop().await;
        self.findings.push(settled.context("interrupted")??);
        self.note = Some(format!("restored {which}"));
        Ok(())
    }

    /// The verdict. If it is bad, the files are kept as evidence.
    pub fn check(self, history: &[Event]) -> Check {
        let mut wrong = self.failures;
        for Finding { name, began_ns, audit, completed } in &self.findings {
            wrong.extend(audit.mismatches.iter().map(|mismatch| format!("{name}: {mismatch}")));
            for event in history.iter().filter(|event| event.end_ns.is_some_and(|end| end < *began_ns)) {
                if let Answer::Purchase(purchase) = &event.answer
                    && !completed.contains(&purchase.purchase_id)
                {
                    wrong.push(format!("{name} lacks the acknowledged purchase {}", purchase.purchase_id));
                }
            }
        }
        if !wrong.is_empty() {
            say!("The backups are kept in {}", self.directory.keep().display());
        }
        let guarantee =
            "a backup has every purchase acknowledged before it, and its books balance, also once restored";
        // Without the restore the check is incomplete, and must not count as passed.
        let examined = if self.note.is_some() { self.findings.len() as u64 } else { 0 };
        Check { note: self.note, ..Check::told("backups", guarantee, examined, &wrong) }
    }
}

async fn start_restored(
    path: &Path,
    arguments: &RunArguments,
    shutdown: &Shutdown,
) -> anyhow::Result<Cluster> {
    let mut options = StartOptions::standard(path.with_extension("restored"), Ports::Free)?;
    options.ready_within = options.ready_within.max(arguments.ready_within());
    options.shutdown = shutdown.clone();
    options.config.customer.truncate(RESTORED_GROUP_SIZE);
    options.config.product.truncate(RESTORED_GROUP_SIZE);
    if arguments.tls {
        options.enable_tls(&path.with_extension("tls"))?;
    }
    restore(Archive::open(path)?, &options.config, &shutdown.stop).await?;
    options.start().await.context("can't start the restored cluster")
}

/// The books once no purchase or refund is in flight, or as soon as they do not balance.
async fn settle(cluster: &ClusterConfig, began_ns: u64) -> anyhow::Result<Finding> {
    let started = Instant::now();
    loop {
        let archive = snapshot(cluster, None, CUT_WITHIN).await?;
        let found = Finding::read("the restored cluster".into(), began_ns, archive)?;
        let in_flight = found.audit.in_flight;
        if in_flight == 0 || !found.audit.balanced {
            return Ok(found);
        }
        anyhow::ensure!(
            started.elapsed() < SETTLE_WITHIN,
            "the restored cluster leaves {in_flight} purchases and refunds unfinished"
        );
        sleep(POLL_EVERY).await;
    }
}
