//! A run in the background, and its verdict.

use std::path::PathBuf;

use serde_json::Value;

use crate::cpu::Permit;
use crate::tool::Tool;

pub struct Run {
    pub tool: Tool,
    directory: tempfile::TempDir,
    _permit: Permit,
}

impl Run {
    pub fn start(arguments: &str, seed: u64, sabotage: Option<&str>) -> Run {
        let _permit = Permit::for_run(&Vec::from_iter(arguments.split(' ')));
        let (mut command, directory) = (crate::chaos_run(), tempfile::tempdir().unwrap());
        command.current_dir(&directory).env("AGORA_SABOTAGE", sabotage.unwrap_or_default());
        command.args(["--data", "data", "--json", "report.json", "--seed", &seed.to_string()]);
        command.args(arguments.split(' ')).envs(crate::HISTORY_ON_DISK);
        Run { tool: Tool::start(command), directory, _permit }
    }

    /// A run of at least `seconds` that gave every check something to examine, and passed. Also returns its report.
    pub fn holds(arguments: &str, seconds: u64, seed: u64, sabotage: Option<&str>) -> (Run, Value) {
        crate::until_enough(seconds, |seconds| {
            let mut run = Run::start(&format!("{arguments} --seconds {seconds}"), seed, sabotage);
            run.tool.wait_for_clean_exit();
            if run.tool.output().contains("Inconclusive") {
                return None;
            }
            let report = run.ends_with(0);
            Some((run, report))
        })
    }

    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Waits for this exit code, and returns the report. With another one, the logs are kept.
    pub fn ends_with(&mut self, code: i32) -> Value {
        let ended = self.tool.wait_for_clean_exit();
        println!("{}", self.tool.output());
        self.directory.disable_cleanup(ended != Some(code));
        assert_eq!(ended, Some(code), "see {}", self.data().display());
        serde_json::from_slice(&std::fs::read(self.directory.path().join("report.json")).unwrap()).unwrap()
    }
}

/// Each violation as "check: what".
#[cfg(feature = "sabotage")]
pub fn violations(report: &Value) -> Vec<String> {
    let mut all = Vec::new();
    for check in report["checks"].as_array().unwrap() {
        for violation in check["violations"].as_array().unwrap() {
            all.push(format!("{}: {}", check["name"].as_str().unwrap(), violation["what"].as_str().unwrap()));
        }
    }
    all
}
