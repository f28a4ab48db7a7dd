//! The report directory: its files, its lock, and the archive of earlier reports.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use agora_workload::report::Chart;
use anyhow::{Context, bail};

use super::charts::charts;
use super::means;
use super::render::{markdown, page};
use super::report::Report;
use crate::report::Document;

pub const RUNS: &str = "runs.jsonl";
/// The entries of a report other than charts.
const FILES: [&str; 7] =
    ["report.json", "report.md", "report.html", "report.sellers.csv", "report.buyers.csv", RUNS, AGAINST];
/// The subdirectory for the other build's report.
pub const AGAINST: &str = "against";
/// Prefixes of the charts' file names.
const CHARTS: [&str; 5] = ["spread-", "response-times-", "around-the-failure-", "distribution-", "scaling."];
const EARLIER: &str = "earlier";

impl Document for Report {
    const NAME: &str = "report";

    fn charts(&self) -> anyhow::Result<Vec<Chart>> {
        charts(self)
    }

    fn pages(&self, charts: &[Chart]) -> Vec<(&'static str, String)> {
        let tables = means::SIDES.into_iter().zip(means::tables(self));
        let tables = tables.map(|((_, extension), table)| (extension, means::csv(&table)));
        [("md", markdown(self, charts)), ("html", page(self, charts))].into_iter().chain(tables).collect()
    }
}

/// Creates the directory and locks it until the file is closed.
pub fn lock(folder: &Path) -> anyhow::Result<File> {
    let opened = std::fs::create_dir_all(folder).and_then(|()| File::open(folder));
    let file = opened.with_context(|| format!("can't create the directory {}", folder.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            bail!(
                "another benchmark is writing its report to {}: choose another directory with --report",
                folder.display()
            )
        }
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("can't lock the directory {}", folder.display()))
        }
    }
}

/// Moves any existing report to `earlier/N`, and returns that path.
pub fn archive(folder: &Path) -> anyhow::Result<Option<PathBuf>> {
    let Ok(entries) = std::fs::read_dir(folder) else { return Ok(None) };
    let names = entries.map(|entry| Ok(entry?.file_name())).collect::<std::io::Result<Vec<_>>>();
    let mut names = names.with_context(|| format!("can't read the directory {}", folder.display()))?;
    names.retain(|name| name.to_str().is_some_and(belongs_to_report));
    if names.is_empty() {
        return Ok(None);
    }
    let free =
        (1_u32..).map(|n| folder.join(EARLIER).join(n.to_string())).find(|destination| !destination.exists());
    let destination = free.context("there are too many earlier reports")?;
    let moved = std::fs::create_dir_all(&destination).and_then(|()| {
        names.iter().try_for_each(|name| std::fs::rename(folder.join(name), destination.join(name)))
    });
    moved.with_context(|| {
        format!("can't move the report in {} to {}", folder.display(), destination.display())
    })?;
    Ok(Some(destination))
}

fn belongs_to_report(name: &str) -> bool {
    let is_chart = || name.ends_with(".svg") && CHARTS.iter().any(|chart| name.starts_with(chart));
    FILES.contains(&name) || is_chart()
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::{report, run};
    use super::super::scenario::Scenario;
    use super::*;

    #[test]
    fn a_saved_report_round_trips() {
        let folder = tempfile::tempdir().unwrap();
        let report = report();
        report.save(&folder.path().join("report")).unwrap();
        let text = std::fs::read_to_string(folder.path().join("report/report.json")).unwrap();
        let again: Report = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_value(&again).unwrap(), serde_json::to_value(&report).unwrap());
        for name in ["report.md", "report.html", "report.buyers.csv", "distribution-1.svg"] {
            assert!(folder.path().join("report").join(name).exists(), "{name}");
        }
    }

    #[test]
    fn the_lock_is_exclusive() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/report");
        let held = lock(&path).unwrap();
        assert!(lock(&path).unwrap_err().to_string().contains("--report"));
        // Closing is not enough: a child that another test is spawning may have inherited the descriptor.
        held.unlock().unwrap();
        lock(&path).unwrap();
    }

    #[test]
    fn archiving_moves_the_whole_report_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let names = |folder: &Path| {
            let entries = std::fs::read_dir(folder).unwrap();
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect::<Vec<_>>()
        };
        std::fs::write(folder.path().join("overload.svg"), "").unwrap();
        assert_eq!(archive(folder.path()).unwrap(), None);
        let mut report = report();
        let mut more = run(Scenario::NoFailure);
        more.report.clients = 10;
        report.add(more);
        for n in ["1", "2"] {
            report.save(folder.path()).unwrap();
            let destination = archive(folder.path()).unwrap().unwrap();
            assert_eq!(destination, folder.path().join("earlier").join(n));
            assert_eq!(names(&destination).len(), 5 + 2 * 4 + 1, "{:?}", names(&destination));
            assert_eq!(names(folder.path()).len(), 2, "{:?}", names(folder.path()));
        }
    }
}
