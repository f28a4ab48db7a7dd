//! A run's report, as text, JSON and HTML.

mod availability;
mod picture;
mod program;
mod render;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::time::Duration;

use agora_checker::check::Check;
use agora_checker::readings::Readings;
use serde::Serialize;

use crate::faults::{Bar, CustomerNodes, Entry, Plan};

pub use availability::{Availability, Counts, Course, FaultGap, Gap};
pub(crate) use availability::{is_customer_write, is_product_write};
pub use program::Program;
pub use render::print;
pub(crate) use render::print_checks;

/// A run's verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Ending {
    /// Every guarantee was checked and held.
    Held,
    /// A guarantee was violated.
    Violation,
    /// No violation was found, but a check was undecided.
    Undecided,
    /// The run was interrupted. The completed checks found no violation.
    Interrupted,
    /// All checks held, but the run had no fault, no success, or a check with nothing to examine.
    Vacuous,
    /// The chaos tool failed. The completed checks found no violation.
    Failed,
}

impl Ending {
    /// Derives the verdict. `was_read` says whether the final state was read; for the other arguments, see
    /// [`Report`].
    #[must_use]
    pub fn of(checks: &[Check], failure: Option<&String>, was_read: bool, doubts: &[String]) -> Self {
        if checks.iter().any(Check::broken) {
            Ending::Violation
        } else if failure.is_some() {
            Ending::Failed
        } else if !was_read {
            Ending::Interrupted
        } else if !checks.iter().all(Check::held) {
            Ending::Undecided
        } else if doubts.is_empty() {
            Ending::Held
        } else {
            Ending::Vacuous
        }
    }

    /// A one-line summary.
    #[must_use]
    pub fn tell(self) -> &'static str {
        match self {
            Ending::Held => "All guarantees held",
            Ending::Violation => "A guarantee was violated",
            Ending::Undecided => "Not everything could be checked; the completed checks passed",
            Ending::Interrupted => "Interrupted: not everything could be checked",
            Ending::Vacuous => "Inconclusive",
            Ending::Failed => "The chaos tool failed: the run and its checks are incomplete",
        }
    }

    /// The process exit code for this verdict.
    #[must_use]
    pub fn exit_code(self) -> u8 {
        match self {
            Ending::Held => 0,
            Ending::Violation => 1,
            Ending::Undecided | Ending::Interrupted | Ending::Vacuous | Ending::Failed => 2,
        }
    }
}

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The verdict.
    pub ending: Ending,
    /// The chaos tool's own failure, if any.
    pub failure: Option<String>,
    /// Reasons why passing checks would be inconclusive.
    pub doubts: Vec<String>,
    /// The build that ran.
    pub program: Program,
    /// The command that repeats the fault plan. Process timing is not reproducible.
    pub again: String,
    /// The fault plan and its seed.
    pub plan: Plan,
    /// Unsupported faults of the plan, and the reason.
    pub limits: Option<String>,
    /// Why the run ended early, if it did.
    pub cut_short: Option<String>,
    /// Whether customer nodes were killed.
    pub customer_nodes: CustomerNodes,
    /// How long the workload ran, in seconds.
    pub seconds: f64,
    /// The number of clients.
    pub clients: usize,
    /// Faults and cluster events.
    pub timeline: Vec<Entry>,
    /// The fault intervals.
    pub bars: Vec<Bar>,
    /// Operation outcomes over time.
    pub course: Course,
    /// Availability during the faults.
    pub availability: Availability,
    /// Counts of calls without a response by error kind, including those that were then retried.
    pub call_errors: BTreeMap<String, u64>,
    /// The results of the checks.
    pub checks: Vec<Check>,
    /// The final state, if it could be read.
    pub readings: Option<Readings>,
}

impl Report {
    /// Writes it as JSON.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn write(&self, file: &File) -> std::io::Result<()> {
        let mut file = BufWriter::new(file);
        serde_json::to_writer(&mut file, self)?;
        file.flush()
    }

    /// Writes it as a self-contained HTML page.
    ///
    /// # Errors
    /// The file can't be written.
    pub(crate) fn write_page(&self, mut file: &File) -> std::io::Result<()> {
        file.write_all(render::page(self).as_bytes())
    }

    /// Notes on what the run skipped or could not establish.
    pub(crate) fn caveats(&self) -> impl Iterator<Item = String> {
        let doubts = (!self.doubts.is_empty()).then(|| format!("inconclusive: {}", self.doubts.join("; ")));
        let unread = self.readings.iter().flat_map(|readings| &readings.unread);
        let unread = unread.map(|unread| format!("{} could not be read: {}", unread.part, unread.why));
        let failure = self.failure.iter().map(|failure| format!("the chaos tool failed: {failure}"));
        let others = [self.limits.clone(), self.cut_short.clone(), doubts];
        others.into_iter().flatten().chain(unread).chain(failure)
    }

    /// How long the workload ran.
    #[must_use]
    pub fn length(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }
}

/// Reasons why a pass would be vacuous.
pub(crate) fn doubts(checks: &[Check], faults: usize, successes: u64) -> Vec<String> {
    let nothing = checks.iter().filter(|check| check.examined == 0);
    let no_fault = (faults == 0).then(|| "no fault was injected while clients were running".to_owned());
    let no_success = (successes == 0).then(|| "no operation succeeded".to_owned());
    let nothing = nothing.map(|check| format!("there was nothing to check for \"{}\"", check.name));
    no_fault.into_iter().chain(no_success).chain(nothing).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fully_decided_run_holds() {
        let held = || Check::told("a", "", 1, &[]);
        let broken = || Check::told("b", "", 1, &["wrong".into()]);
        let undecided = || Check { undecided: vec!["1-7".into()], ..held() };
        let failure = "no launcher".to_owned();
        let doubt = vec!["no fault".to_owned()];
        for (checks, failure, was_read, ending, status) in [
            (vec![held(), held()], None, true, Ending::Held, 0),
            (vec![held(), undecided()], None, true, Ending::Undecided, 2),
            (vec![undecided(), broken()], None, true, Ending::Violation, 1),
            (vec![held()], None, false, Ending::Interrupted, 2),
            (vec![held()], Some(&failure), true, Ending::Failed, 2),
            (vec![held()], Some(&failure), false, Ending::Failed, 2),
            (vec![broken()], Some(&failure), false, Ending::Violation, 1),
        ] {
            let found = Ending::of(&checks, failure, was_read, &[]);
            assert_eq!((found, found.exit_code()), (ending, status));
            let doubted = Ending::of(&checks, failure, was_read, &doubt);
            assert_eq!(doubted, if ending == Ending::Held { Ending::Vacuous } else { ending });
        }
        assert_eq!(Ending::Vacuous.exit_code(), 2);
    }

    #[test]
    fn run_without_faults_successes_or_examined_data_is_vacuous() {
        let held = || Check::told("a", "", 1, &[]);
        assert_eq!(doubts(&[held()], 1, 1), [""; 0]);
        assert_eq!(doubts(&[held()], 0, 1).len(), 1);
        assert_eq!(doubts(&[held()], 1, 0).len(), 1);
        let found = doubts(&[held(), Check::new("b", "")], 1, 1);
        assert_eq!(found, ["there was nothing to check for \"b\""]);
    }
}
