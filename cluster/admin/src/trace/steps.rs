//! A trace, and its forms as text and as JSON lines.

use std::io::{self, Write};

use agora_proto::trace::Label;
use agora_runtime::Role;
use serde::Serialize;

/// A line of the diagram.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub name: String,
    /// `None` for the one that stands for all callers outside the trace.
    pub role: Option<Role>,
    /// The id by which the records know a member of a group.
    pub member: Option<u32>,
}

/// What happened in a cluster. No message is received before it is sent.
#[derive(Debug, Default)]
pub struct Trace {
    pub(crate) processes: Vec<Process>,
    /// Ascending by time.
    pub steps: Vec<Step>,
    /// What is missing, and why.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Step {
    /// Since the trace began.
    pub at_us: i64,
    pub(crate) process: usize,
    pub label: Label,
    pub what: What,
    /// Empty unless its sender dropped it.
    pub(crate) why_dropped: String,
    pub(crate) key: u64,
    /// The key of the call that its process was serving.
    pub(crate) parent: u64,
    pub(crate) is_waited_for: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// `received_us` is `None` if it was lost.
    Message { to: usize, received_us: Option<i64> },
    /// An fsync, which has ended by `at_us` and takes time, or a commit, which takes none.
    Local { took_us: u64 },
    /// The tracer's own observation, or a change of the network.
    Fault(Fault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Down,
    Silent,
    Unrecorded,
    Overflow,
    Impaired,
    Healed,
}

#[derive(Serialize)]
struct Line<'a> {
    from: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<&'a str>,
    kind: &'a str,
    summary: &'a str,
    #[serde(flatten)]
    times: Times,
    #[serde(skip_serializing_if = "str::is_empty")]
    why_dropped: &'a str,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Times {
    Message { sent_us: i64, received_us: Option<i64> },
    Event { at_us: i64, took_us: u64 },
}

pub(crate) fn ms(micros: i64) -> String {
    format!("{:.2} ms", micros as f64 / 1e3)
}

impl Step {
    pub(crate) fn new(at_us: i64, process: usize, label: Label, what: What) -> Step {
        Step {
            at_us,
            process,
            label,
            what,
            why_dropped: String::new(),
            key: 0,
            parent: 0,
            is_waited_for: false,
        }
    }

    /// When a message arrived, or a local step ended, at this process.
    pub(crate) fn ended_at(&self, process: usize) -> Option<i64> {
        match self.what {
            What::Message { to, received_us } => received_us.filter(|_| to == process),
            What::Local { .. } => (self.process == process).then_some(self.at_us),
            What::Fault(_) => None,
        }
    }

    pub fn is_lost(&self) -> bool {
        matches!(self.what, What::Message { received_us: None, .. })
    }
}

impl Trace {
    /// Keeps the steps in this span, and counts time from its start.
    pub fn cut(&mut self, from_us: i64, until_us: i64) {
        self.steps.retain(|step| (from_us..=until_us).contains(&step.at_us));
        for step in &mut self.steps {
            step.at_us -= from_us;
            if let What::Message { received_us: Some(received_us), .. } = &mut step.what {
                *received_us -= from_us;
            }
        }
    }

    /// Drops the steps of this role's processes, and the messages to them.
    pub fn leave_out(&mut self, role: Role) {
        let has_role = |process: usize| self.processes[process].role == Some(role);
        self.steps.retain(|step| {
            !has_role(step.process) && !matches!(step.what, What::Message { to, .. } if has_role(to))
        });
    }

    /// Moves the news of a process's death to when it is known to have happened, but not before its last step.
    pub fn date_back_fault(&mut self, name: &str, mut at_us: i64) {
        for step in self.steps.iter_mut().filter(|step| self.processes[step.process].name == name) {
            match step.what {
                What::Fault(Fault::Down) => step.at_us = at_us,
                _ => at_us = at_us.max(step.at_us + 1),
            }
        }
        self.steps.sort_by_key(|step| step.at_us);
    }

    /// The process that took a step.
    pub fn name(&self, step: &Step) -> &str {
        &self.processes[step.process].name
    }

    /// The process that a message was meant for.
    pub fn addressee(&self, step: &Step) -> Option<&str> {
        let What::Message { to, .. } = step.what else { return None };
        Some(&self.processes[to].name)
    }

    /// A step in one line, without its time.
    pub(crate) fn line(&self, step: &Step) -> String {
        let (from, summary) = (self.name(step), &step.label.summary);
        match step.what {
            What::Message { to, received_us } => {
                let fate = match (received_us, &*step.why_dropped) {
                    (Some(at_us), _) => ms(at_us - step.at_us),
                    (None, "") => "lost".to_owned(),
                    (None, why) => format!("lost: {why}"),
                };
                format!("{from} → {}: {summary} ({fate})", self.processes[to].name)
            }
            What::Local { took_us: took_us @ 1.. } => format!("{from}: {summary} ({})", ms(took_us as i64)),
            What::Local { .. } | What::Fault(_) => format!("{from}: {summary}"),
        }
    }

    pub fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.steps.iter().try_for_each(|step| writeln!(out, "{:>11}  {}", ms(step.at_us), self.line(step)))
    }

    pub fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        for step @ Step { at_us, label, why_dropped, .. } in &self.steps {
            let (to, times) = match step.what {
                What::Message { to, received_us } => {
                    (Some(&*self.processes[to].name), Times::Message { sent_us: *at_us, received_us })
                }
                What::Local { took_us } => (None, Times::Event { at_us: *at_us, took_us }),
                What::Fault(_) => (None, Times::Event { at_us: *at_us, took_us: 0 }),
            };
            let line = Line {
                from: self.name(step),
                to,
                kind: &label.kind,
                summary: &label.summary,
                times,
                why_dropped,
            };
            writeln!(out, "{}", serde_json::to_string(&line)?)?;
        }
        Ok(())
    }
}
