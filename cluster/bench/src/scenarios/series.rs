//! The append-only `runs.jsonl` behind `--resume`: a header, and then a line for each complete run. A crash
//! loses at most the run in progress.

use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use super::directory::RUNS;
use super::report::{Report, Run};
use super::scenario::Setting;
use crate::report::{About, Document};

/// What all runs of a report have in common.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Header {
    calls: usize,
    seed: u64,
    /// The fingerprint of the measured program.
    program: String,
    about: About,
}

impl Header {
    pub fn new(calls: usize, seed: u64, program: Option<&Path>, about: About) -> anyhow::Result<Self> {
        Ok(Header { calls, seed, program: fingerprint(program)?, about })
    }

    fn check_flags(&self, stored: &Header) -> anyhow::Result<()> {
        ensure!(self.calls == stored.calls, "they have --calls {}, not {}", stored.calls, self.calls);
        ensure!(self.seed == stored.seed, "they have --seed {}, not {}", stored.seed, self.seed);
        let (now, then) = (self.about.rtt_ms, stored.about.rtt_ms);
        ensure!(now == then, "they have --rtt {then}, not {now}");
        Ok(())
    }

    fn check_environment(&self, stored: &Header) -> anyhow::Result<()> {
        let (now, then) = (&self.about.version, &stored.about.version);
        let is_same = self.program == stored.program;
        ensure!(is_same, "they are from a different build (version {then}; this is version {now})");
        let (now, then) = (&self.about.machine, &stored.about.machine);
        ensure!(now == then, "they are from a different machine ({then}; this is {now})");
        Ok(())
    }
}

#[derive(Debug)]
pub struct Series {
    pub report: Report,
    folder: PathBuf,
    file: File,
    resumed_by: Option<String>,
}

impl Series {
    pub fn begin(folder: &Path, header: &Header) -> anyhow::Result<Self> {
        let path = folder.join(RUNS);
        let begin = || {
            let mut file = File::create(&path)?;
            write_line(&mut file, header)?;
            anyhow::Ok(file)
        };
        let file = begin().with_context(|| format!("can't write {}", path.display()))?;
        let report = Report { about: header.about.clone(), ..Report::default() };
        Ok(Series { report, folder: folder.to_owned(), file, resumed_by: None })
    }

    /// `None` if nothing is stored. Fails if the missing runs would not be comparable with the stored ones.
    pub fn resume(folder: &Path, header: &Header, wanted: &[Setting]) -> anyhow::Result<Option<Self>> {
        let path = folder.join(RUNS);
        let file = match File::options().read(true).append(true).open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("can't open {}", path.display())),
        };
        let stored = read(file).with_context(|| format!("{} can't be read", path.display()))?;
        let Some((stored, file, report)) = stored else { return Ok(None) };
        let resumed_by = Some(header.about.command.clone());
        let series = Series { report, folder: folder.to_owned(), file, resumed_by };
        let mut same = header.check_flags(&stored);
        // Regenerating the report works with any build on any machine.
        if !wanted.iter().all(|setting| series.has(setting)) {
            same = same.and_then(|()| header.check_environment(&stored));
        }
        same.with_context(|| {
            format!(
                "can't resume the runs in {}; omit --resume to archive them and start over",
                path.display()
            )
        })?;
        Ok(Some(series))
    }

    pub fn has(&self, setting: &Setting) -> bool {
        self.report.runs.iter().any(|run| {
            let is_same = run.scenario() == Some(setting.scenario) && run.clients == setting.clients;
            run.complete && is_same && run.run == setting.run
        })
    }

    pub fn add(&mut self, run: Run) -> anyhow::Result<()> {
        let run = Run { resumed_by: self.resumed_by.clone(), ..run };
        let stored = if run.report.complete { write_line(&mut self.file, &run) } else { Ok(()) };
        self.report.add(run);
        stored.with_context(|| format!("can't write {}", self.folder.join(RUNS).display()))
    }

    /// Without any run, removes the file instead.
    pub(crate) fn write_report(&self) -> anyhow::Result<()> {
        if self.report.runs.is_empty() {
            let path = self.folder.join(RUNS);
            return std::fs::remove_file(&path).with_context(|| format!("can't remove {}", path.display()));
        }
        self.report.save(&self.folder)
    }
}

/// Uses a single write, so that only the last line can be torn.
fn write_line(file: &mut File, value: &impl Serialize) -> anyhow::Result<()> {
    let line = serde_json::to_string(value)? + "\n";
    Ok(file.write_all(line.as_bytes())?)
}

const SERIES_MEBIBYTES: u64 = 64;

/// Loads the file and truncates a torn last line. `None` if the header is torn.
fn read(mut file: File) -> anyhow::Result<Option<(Header, File, Report)>> {
    let mut text = agora_runtime::read_text(&mut file, SERIES_MEBIBYTES)?;
    text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
    let invalid = |number, what| format!("line {number} is not a valid {what} for this version");
    let Some((header, runs)) = text.split_once('\n') else { return Ok(None) };
    let header: Header = serde_json::from_str(header).with_context(|| invalid(1, "header"))?;
    let mut report = Report { about: header.about.clone(), ..Report::default() };
    for (number, line) in (2..).zip(runs.lines()) {
        report.add(serde_json::from_str(line).with_context(|| invalid(number, "run"))?);
    }
    file.set_len(text.len() as u64)?;
    Ok(Some((header, file, report)))
}

/// Hashes the executable. A commit would not do: the sources may differ from it, and the program from them.
fn fingerprint(program: Option<&Path>) -> anyhow::Result<String> {
    let program = match program {
        Some(program) => program.to_owned(),
        None => std::env::current_exe().context("can't find this program")?,
    };
    let bytes = std::fs::read(&program).with_context(|| format!("can't read {}", program.display()))?;
    let mut hasher = DefaultHasher::new();
    hasher.write(&bytes);
    Ok(format!("{:016x}", hasher.finish()))
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::run;
    use super::super::scenario::Scenario;
    use super::*;

    const WANTED: Setting =
        Setting { scenario: Scenario::ProductLeader, clients: 1, run: 1, calls: 2, seed: 0 };

    fn header() -> Header {
        Header { calls: 2, seed: 1, program: "a".into(), about: About::default() }
    }

    /// A folder with one run.
    fn stored() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        let mut series = Series::begin(folder.path(), &header()).unwrap();
        series.add(run(Scenario::ProductLeader)).unwrap();
        let mut interrupted = run(Scenario::NoFailure);
        interrupted.report.complete = false;
        series.add(interrupted).unwrap();
        folder
    }

    #[test]
    fn resuming_restores_complete_runs_with_their_histograms() {
        let folder = stored();
        let series = Series::resume(folder.path(), &header(), &[]).unwrap().unwrap();
        assert!(series.has(&WANTED) && !series.has(&Setting { run: 2, ..WANTED }));
        assert!(!series.has(&Setting { scenario: Scenario::NoFailure, ..WANTED }));
        let mut once = Report::default();
        once.add(run(Scenario::ProductLeader));
        assert_eq!(super::super::render::text(&series.report), super::super::render::text(&once));
    }

    #[test]
    fn the_report_names_each_command_that_added_runs() {
        let folder = tempfile::tempdir().unwrap();
        let by = |command: &str| Header {
            about: About { command: command.into(), ..About::default() },
            ..header()
        };
        Series::begin(folder.path(), &by("first")).unwrap().add(run(Scenario::NoFailure)).unwrap();
        let mut series = Series::resume(folder.path(), &by("second"), &[]).unwrap().unwrap();
        series.add(run(Scenario::ProductLeader)).unwrap();
        series.add(run(Scenario::NoFailure)).unwrap();
        let regenerated = Series::resume(folder.path(), &by("third"), &[]).unwrap().unwrap();
        assert_eq!([series.report.about.command, regenerated.report.about.command], ["first\nsecond"; 2]);
    }

    #[test]
    fn a_torn_line_is_overwritten() {
        let folder = stored();
        let path = folder.path().join(RUNS);
        let whole = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, whole.clone() + "{\"run\":{\"scen").unwrap();
        let mut series = Series::resume(folder.path(), &header(), &[]).unwrap().unwrap();
        series.add(run(Scenario::NoFailure)).unwrap();
        let again = Series::resume(folder.path(), &header(), &[]).unwrap().unwrap();
        assert_eq!(again.report.runs.len(), 2);
        std::fs::write(&path, "{\"calls\"").unwrap();
        assert!(Series::resume(folder.path(), &header(), &[]).unwrap().is_none(), "nothing was begun");
        std::fs::write(&path, whole + "{}\n").unwrap();
        let error = format!("{:#}", Series::resume(folder.path(), &header(), &[]).unwrap_err());
        assert!(error.contains("line 3 is not a valid run"), "{error}");
    }

    #[test]
    fn incomparable_runs_are_not_resumed() {
        let folder = stored();
        let refused = |header: Header, wanted| {
            Series::resume(folder.path(), &header, &[wanted]).err().map(|error| format!("{error:#}"))
        };
        let missing = Setting { run: 2, ..WANTED };
        assert_eq!(refused(header(), missing), None);
        let calls = refused(Header { calls: 60, ..header() }, WANTED).unwrap();
        assert!(calls.contains("--calls 2, not 60") && calls.contains("omit --resume"), "{calls}");
        assert!(refused(Header { seed: 7, ..header() }, WANTED).unwrap().contains("--seed 1, not 7"));
        let about = About { rtt_ms: "10".parse().unwrap(), ..About::default() };
        assert!(refused(Header { about, ..header() }, WANTED).unwrap().contains("--rtt 0, not 10"));
        let other_build = Header { program: "b".into(), ..header() };
        assert!(refused(other_build.clone(), missing).unwrap().contains("different build"));
        assert_eq!(refused(other_build, WANTED), None, "there is nothing to run");
        let about = About { machine: "another".into(), ..About::default() };
        assert!(refused(Header { about, ..header() }, missing).unwrap().contains("different machine"));
    }
}
