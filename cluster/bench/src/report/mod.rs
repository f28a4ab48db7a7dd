//! How every benchmark presents its result: text for a terminal, JSON, and Markdown with charts.

pub mod stats;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use agora_admin::out;
use agora_workload::Block;
use agora_workload::report::Chart;
use anyhow::{Context, Result};
use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::{Deserialize, Serialize};

use crate::host;
use crate::runner::Rtt;

#[derive(Debug, Default, clap::Args)]
pub struct Output {
    /// Also write the result as JSON to this file (- for standard output).
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

impl Output {
    /// Prints to standard output, or to standard error if the JSON goes there.
    pub fn print(&self, text: &dyn Display) {
        let print = if is_stdout(self.json.as_deref()) { out::note } else { out::line };
        print(&text.to_string());
    }

    /// Prints a result, and writes its JSON if requested.
    pub fn publish(&self, report: &(impl Display + Serialize)) -> Result<()> {
        self.print(report);
        write_json(self.json.as_deref(), report)
    }
}

pub fn is_stdout(path: Option<&Path>) -> bool {
    path.is_some_and(|path| path.as_os_str() == "-")
}

pub fn write_json(path: Option<&Path>, value: &impl Serialize) -> Result<()> {
    match path {
        Some(_) if is_stdout(path) => out::line(&serde_json::to_string(value)?),
        Some(path) => write(path, &(serde_json::to_string(value)? + "\n"))?,
        None => {}
    }
    Ok(())
}

pub fn write(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text).with_context(|| format!("can't write {}", path.display()))
}

/// A result that `--report` saves as a directory.
pub trait Document: Serialize + Sized {
    /// The stem of its file names.
    const NAME: &str;

    fn charts(&self) -> Result<Vec<Chart>>;

    /// Each page with its file extension.
    fn pages(&self, charts: &[Chart]) -> Vec<(&'static str, String)>;

    /// Writes the JSON first, so that a failure to draw loses no measurement.
    fn save(&self, folder: &Path) -> Result<()> {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("can't create the directory {}", folder.display()))?;
        let path = |stem: &str, extension: &str| folder.join(format!("{stem}.{extension}"));
        write_json(Some(&path(Self::NAME, "json")), self)?;
        let charts = self.charts().context("can't draw the charts")?;
        charts.iter().try_for_each(|chart| write(&path(&chart.name, "svg"), &chart.svg))?;
        self.pages(&charts).iter().try_for_each(|(extension, page)| write(&path(Self::NAME, extension), page))
    }
}

/// A bar on standard error that disappears when dropped.
pub fn progress_bar(length: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length).with_style(style).with_finish(ProgressFinish::AndClear)
}

/// A flag's value as it is typed.
pub fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

pub fn ms(us: u64, decimals: usize) -> String {
    format!("{:.decimals$} ms", us as f64 / 1e3)
}

/// A suffix for a line of figures. Empty if steal time is negligible.
pub fn steal(percent: Option<f64>) -> String {
    percent.filter(|it| *it >= 1.0).map(|it| format!("   steal {it:.0} %")).unwrap_or_default()
}

/// The provenance of a report: when, where and by which program it was made.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct About {
    /// RFC 3339, to the second, UTC.
    pub date: String,
    /// CPUs, memory, operating system.
    pub machine: String,
    /// The version of the measured program, or its path if it is another build.
    pub version: String,
    pub command: String,
    #[serde(default, skip_serializing_if = "Rtt::is_zero")]
    pub rtt_ms: Rtt,
}

impl About {
    pub fn here(commit: Option<&str>) -> Self {
        let commit = commit.map(|commit| format!(", commit {commit}")).unwrap_or_default();
        let profile = if agora_workload::IS_OPTIMIZED { "" } else { ", a development build" };
        About {
            date: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
            machine: host::description(),
            version: format!("{}{commit}{profile}", env!("CARGO_PKG_VERSION")),
            command: std::env::args().skip(1).fold("agora".to_owned(), |line, word| line + " " + &word),
            rtt_ms: Rtt::default(),
        }
    }

    pub fn blocks(&self) -> [Block; 2] {
        let About { date, machine, version, command, .. } = self;
        [Block::Remark(format!("{date} · {machine} · version {version}")), Block::Code(command.clone())]
    }
}
