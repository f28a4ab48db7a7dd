//! The report as a folder: JSON for programs, Markdown and HTML for people, and the charts as files of their own.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use super::html::page;
use super::markdown::markdown;
use super::{Report, charts, series};

/// What belongs to a report besides its charts: the runs that it is made of, too, and the report of another build.
const FILES: [&str; 5] = ["report.json", "report.md", "report.html", series::FILE, AGAINST];
/// The folder with the report of another build.
pub(crate) const AGAINST: &str = "against";
/// How the names of its charts begin.
const CHARTS: [&str; 5] = ["spread-", "response-times-", "around-the-failure-", "distribution-", "scaling."];
/// Where reports go that make room for others.
const EARLIER: &str = "earlier";

/// Writes all of it into a folder, which is made if it isn't there. What took hours comes first.
pub(super) fn write(report: &Report, folder: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder)
        .with_context(|| format!("can't create the directory {}", folder.display()))?;
    let file = |name: &str, text: &str| {
        let path = folder.join(name);
        std::fs::write(&path, text).with_context(|| format!("can't write {}", path.display()))
    };
    file("report.json", &(serde_json::to_string(report)? + "\n"))?;
    let charts = charts(report).context("can't draw the charts")?;
    for chart in &charts {
        file(&format!("{}.svg", chart.name), &chart.svg)?;
    }
    file("report.md", &markdown(report, &charts))?;
    file("report.html", &page(report, &charts))
}

/// Keeps all others who would write a report into this folder out of it, until the file is closed. Makes the folder if it isn't there.
pub(crate) fn hold(folder: &Path) -> anyhow::Result<File> {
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

/// Makes room for another report in this folder. Tells where the one that was there is now, if there was one.
pub(crate) fn put_aside(folder: &Path) -> anyhow::Result<Option<PathBuf>> {
    let Ok(entries) = std::fs::read_dir(folder) else { return Ok(None) };
    let names = entries.map(|entry| Ok(entry?.file_name())).collect::<std::io::Result<Vec<_>>>();
    let mut names = names.with_context(|| format!("can't read the directory {}", folder.display()))?;
    names.retain(|name| name.to_str().is_some_and(is_part));
    if names.is_empty() {
        return Ok(None);
    }
    let free = (1_u32..).map(|n| folder.join(EARLIER).join(n.to_string())).find(|place| !place.exists());
    let place = free.context("there are too many earlier reports")?;
    let moved = std::fs::create_dir_all(&place).and_then(|()| {
        names.iter().try_for_each(|name| std::fs::rename(folder.join(name), place.join(name)))
    });
    moved.with_context(|| format!("can't move the report in {} to {}", folder.display(), place.display()))?;
    Ok(Some(place))
}

/// Whether a file of this name is part of a report.
fn is_part(name: &str) -> bool {
    let is_chart = || name.ends_with(".svg") && CHARTS.iter().any(|chart| name.starts_with(chart));
    FILES.contains(&name) || is_chart()
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::{report, run};
    use super::super::{Report, Scenario};
    use super::*;

    #[test]
    fn what_is_written_can_be_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let report = report();
        write(&report, &folder.path().join("report")).unwrap();
        let text = std::fs::read_to_string(folder.path().join("report/report.json")).unwrap();
        let again: Report = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_value(&again).unwrap(), serde_json::to_value(&report).unwrap());
        for name in ["report.md", "report.html", "distribution-1.svg"] {
            assert!(folder.path().join("report").join(name).exists(), "{name}");
        }
    }

    #[test]
    fn one_at_a_time_writes_into_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/report");
        let held = hold(&path).unwrap();
        assert!(hold(&path).unwrap_err().to_string().contains("--report"));
        // A program that another test is just starting has the file open, too: to close it would not be enough.
        held.unlock().unwrap();
        hold(&path).unwrap();
    }

    #[test]
    fn a_report_is_put_aside_whole_and_what_is_none_stays() {
        let folder = tempfile::tempdir().unwrap();
        let names = |folder: &Path| {
            let entries = std::fs::read_dir(folder).unwrap();
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect::<Vec<_>>()
        };
        std::fs::write(folder.path().join("overload.svg"), "").unwrap();
        assert_eq!(put_aside(folder.path()).unwrap(), None);
        let mut report = report();
        let mut more = run(Scenario::NoFailure);
        more.report.clients = 10;
        report.add(more);
        for n in ["1", "2"] {
            write(&report, folder.path()).unwrap();
            let place = put_aside(folder.path()).unwrap().unwrap();
            assert_eq!(place, folder.path().join("earlier").join(n));
            assert_eq!(names(&place).len(), 3 + 2 * 4 + 1, "{:?}", names(&place));
            assert_eq!(names(folder.path()).len(), 2, "{:?}", names(folder.path()));
        }
    }
}
