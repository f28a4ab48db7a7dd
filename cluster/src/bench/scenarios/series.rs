//! The runs of one report, made in one sitting or in several. Each one that is complete is kept at once, as a line of `runs.jsonl` in
//! the report's folder, so that no end, however sudden, costs more than the run that is under way. The first line says what all
//! runs have in common.

use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use super::about::fingerprint;
use super::{About, Report, Run, Setting, written};
use crate::bench::rtt::Rtt;

/// In which the runs are kept.
pub(super) const FILE: &str = "runs.jsonl";

/// What all runs of a report have in common.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Terms {
    /// Calls of each client.
    calls: usize,
    seed: u64,
    /// The fingerprint of the program whose cluster is measured.
    program: String,
    about: About,
}

impl Terms {
    /// Those of runs that begin now, with a cluster of this program or of another one.
    pub fn new(calls: usize, seed: u64, rtt: Rtt, program: Option<&Path>) -> anyhow::Result<Self> {
        let mut about = About { rtt_ms: rtt, ..About::here() };
        if let Some(program) = program {
            about.version = program.display().to_string();
        }
        Ok(Terms { calls, seed, program: fingerprint(program)?, about })
    }

    /// Fails if runs of these terms are others than those.
    fn same_runs(&self, kept: &Terms) -> anyhow::Result<()> {
        ensure!(self.calls == kept.calls, "they have --calls {}, not {}", kept.calls, self.calls);
        ensure!(self.seed == kept.seed, "they have --seed {}, not {}", kept.seed, self.seed);
        let (now, then) = (self.about.rtt_ms, kept.about.rtt_ms);
        ensure!(now == then, "they have --rtt {then}, not {now}");
        Ok(())
    }

    /// Fails if they would be made with something else.
    fn same_means(&self, kept: &Terms) -> anyhow::Result<()> {
        let (now, then) = (&self.about, &kept.about);
        ensure!(
            self.program == kept.program,
            "they are from a different build (version {}; this is version {})",
            then.version,
            now.version
        );
        ensure!(
            now.machine == then.machine,
            "they are from a different machine ({}; this is {})",
            then.machine,
            now.machine
        );
        Ok(())
    }
}

/// The runs so far.
#[derive(Debug)]
pub(crate) struct Series {
    pub report: Report,
    folder: PathBuf,
    file: File,
}

impl Series {
    /// Begins with none, in a folder that is made if it isn't there.
    pub fn begin(folder: &Path, terms: &Terms) -> anyhow::Result<Self> {
        let path = folder.join(FILE);
        let begin = || {
            std::fs::create_dir_all(folder)?;
            let mut file = File::create(&path)?;
            write_line(&mut file, terms)?;
            anyhow::Ok(file)
        };
        let file = begin().with_context(|| format!("can't write {}", path.display()))?;
        let report = Report { about: terms.about.clone(), ..Report::default() };
        Ok(Series { report, folder: folder.to_owned(), file })
    }

    /// Goes on with those that are kept in the folder; none if there are none. Fails if the runs that are wanted and missing would not
    /// be comparable with them.
    pub fn resume(folder: &Path, terms: &Terms, wanted: &[Setting]) -> anyhow::Result<Option<Self>> {
        let path = folder.join(FILE);
        let file = match File::options().read(true).write(true).open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("can't open {}", path.display())),
        };
        let kept = read(file).with_context(|| format!("{} can't be read", path.display()))?;
        let Some((kept, file, report)) = kept else { return Ok(None) };
        let series = Series { report, folder: folder.to_owned(), file };
        let mut same = terms.same_runs(&kept);
        // Who only wants to see the report again may do so anywhere.
        if !wanted.iter().all(|setting| series.has(setting)) {
            same = same.and_then(|()| terms.same_means(&kept));
        }
        same.with_context(|| {
            format!(
                "can't resume the runs in {}; omit --resume to archive them and start over",
                path.display()
            )
        })?;
        Ok(Some(series))
    }

    /// Whether this run is there and complete.
    pub fn has(&self, setting: &Setting) -> bool {
        self.report.runs.iter().any(|run| {
            let is_same = run.scenario() == Some(setting.scenario) && run.clients == setting.clients;
            run.complete && is_same && run.run == setting.run
        })
    }

    /// Takes in a run, and keeps it if it is complete.
    pub fn add(&mut self, run: Run) -> anyhow::Result<()> {
        let kept = if run.report.complete { write_line(&mut self.file, &run) } else { Ok(()) };
        self.report.add(run);
        kept.with_context(|| format!("can't write {}", self.folder.join(FILE).display()))
    }

    /// Writes the report of what there is. Without any run nothing is left of it.
    pub fn write_report(&self) -> anyhow::Result<()> {
        if self.report.runs.is_empty() {
            let path = self.folder.join(FILE);
            return std::fs::remove_file(&path).with_context(|| format!("can't remove {}", path.display()));
        }
        written::write(&self.report, &self.folder)
    }
}

/// In one piece, so that what is not whole is the end of the file.
fn write_line(file: &mut File, value: &impl Serialize) -> anyhow::Result<()> {
    let line = serde_json::to_string(value)? + "\n";
    Ok(file.write_all(line.as_bytes())?)
}

/// All that is kept, and the file, ready for the next line. None if not even its first line is whole.
fn read(file: File) -> anyhow::Result<Option<(Terms, File, Report)>> {
    let mut lines = BufReader::new(file);
    let mut kept: Option<(Terms, Report)> = None;
    let (mut line, mut end) = (String::new(), 0);
    for number in 1.. {
        line.clear();
        let length = lines.read_line(&mut line)?;
        // What was being written when the program or the machine died is not whole.
        if !line.ends_with('\n') {
            break;
        }
        let is_no = |what: &str| format!("line {number} is not a valid {what} for this version");
        match &mut kept {
            Some((_, report)) => report.add(serde_json::from_str(&line).with_context(|| is_no("run"))?),
            None => {
                let terms: Terms = serde_json::from_str(&line).with_context(|| is_no("beginning"))?;
                let report = Report { about: terms.about.clone(), ..Report::default() };
                kept = Some((terms, report));
            }
        }
        end += length as u64;
    }
    let Some((terms, report)) = kept else { return Ok(None) };
    let mut file = lines.into_inner();
    file.set_len(end)?;
    file.seek(SeekFrom::Start(end))?;
    Ok(Some((terms, file, report)))
}

#[cfg(test)]
mod tests {
    use super::super::Scenario;
    use super::super::report::tests::run;
    use super::*;

    const WANTED: Setting =
        Setting { scenario: Scenario::ProductLeader, clients: 1, run: 1, calls: 2, seed: 0 };

    fn terms() -> Terms {
        Terms { calls: 2, seed: 1, program: "a".into(), about: About::default() }
    }

    /// A folder with one run.
    fn kept() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        let mut series = Series::begin(folder.path(), &terms()).unwrap();
        series.add(run(Scenario::ProductLeader)).unwrap();
        let mut interrupted = run(Scenario::NoFailure);
        interrupted.report.complete = false;
        series.add(interrupted).unwrap();
        folder
    }

    #[test]
    fn runs_that_are_complete_are_there_in_the_next_sitting_with_all_their_times() {
        let folder = kept();
        let series = Series::resume(folder.path(), &terms(), &[]).unwrap().unwrap();
        assert!(series.has(&WANTED) && !series.has(&Setting { run: 2, ..WANTED }));
        assert!(!series.has(&Setting { scenario: Scenario::NoFailure, ..WANTED }));
        let mut once = Report::default();
        once.add(run(Scenario::ProductLeader));
        assert_eq!(super::super::tables(&series.report), super::super::tables(&once));
    }

    #[test]
    fn a_line_that_is_not_whole_is_overwritten() {
        let folder = kept();
        let path = folder.path().join(FILE);
        let whole = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, whole.clone() + "{\"run\":{\"scen").unwrap();
        let mut series = Series::resume(folder.path(), &terms(), &[]).unwrap().unwrap();
        series.add(run(Scenario::NoFailure)).unwrap();
        let again = Series::resume(folder.path(), &terms(), &[]).unwrap().unwrap();
        assert_eq!(again.report.runs.len(), 2);
        std::fs::write(&path, "{\"calls\"").unwrap();
        assert!(Series::resume(folder.path(), &terms(), &[]).unwrap().is_none(), "nothing was begun");
        std::fs::write(&path, whole + "{}\n").unwrap();
        let error = format!("{:#}", Series::resume(folder.path(), &terms(), &[]).unwrap_err());
        assert!(error.contains("line 3 is not a valid run"), "{error}");
    }

    #[test]
    fn other_runs_are_not_mixed_with_those_that_are_there() {
        let folder = kept();
        let refused = |terms: Terms, wanted| {
            Series::resume(folder.path(), &terms, &[wanted]).err().map(|error| format!("{error:#}"))
        };
        let missing = Setting { run: 2, ..WANTED };
        assert_eq!(refused(terms(), missing), None);
        let calls = refused(Terms { calls: 60, ..terms() }, WANTED).unwrap();
        assert!(calls.contains("--calls 2, not 60") && calls.contains("omit --resume"), "{calls}");
        assert!(refused(Terms { seed: 7, ..terms() }, WANTED).unwrap().contains("--seed 1, not 7"));
        let about = About { rtt_ms: "10".parse().unwrap(), ..About::default() };
        assert!(refused(Terms { about, ..terms() }, WANTED).unwrap().contains("--rtt 0, not 10"));
        let other_build = Terms { program: "b".into(), ..terms() };
        assert!(refused(other_build.clone(), missing).unwrap().contains("different build"));
        assert_eq!(refused(other_build, WANTED), None, "there is nothing to run");
        let about = About { machine: "another".into(), ..About::default() };
        assert!(refused(Terms { about, ..terms() }, missing).unwrap().contains("different machine"));
    }
}
