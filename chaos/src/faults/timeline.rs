//! The timeline of faults and cluster events.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_admin::Checksums;
use agora_runtime::Role;
use parking_lot::Mutex;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::fault::Fault;
use crate::subject::Subject;

/// Further entries are dropped. This is four times what the longest run, a day with every fault, produces.
const ENTRIES_MAX: usize = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A timeline event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum Happening {
    /// A fault began.
    Began {
        /// The fault.
        fault: Fault,
        /// The victim.
        process: String,
        /// The victim's role at the time, such as "the product leader".
        part: String,
    },
    /// A fault was reverted: the process was restarted, resumed or reconnected.
    Undone {
        /// The fault.
        fault: Fault,
        /// The victim.
        process: String,
    },
    /// The process is ready again.
    Ready {
        /// The fault that it recovered from.
        fault: Fault,
        /// The victim.
        process: String,
    },
    /// A fault lasts for the whole run.
    Background {
        /// Its description.
        ails: String,
    },
    /// A planned fault was skipped.
    LeftOut {
        /// The fault.
        fault: Fault,
        /// Its intended target.
        target: String,
        /// The reason.
        why: String,
    },
    /// A process exited unexpectedly.
    Died {
        /// Its name.
        process: String,
        /// Its exit status.
        how: String,
    },
    /// A node leads the product group, or starts an epoch of the customer group.
    Leads {
        /// `product term` or `customer epoch`.
        group: &'static str,
        /// The leader or coordinator.
        process: String,
        /// The term or epoch.
        term: u64,
    },
}

impl Happening {
    /// Whom it concerns, if it is about a fault.
    pub(crate) fn victim(&self) -> Option<&str> {
        use Happening::{Background, Began, Died, Leads, LeftOut, Ready, Undone};
        match self {
            Began { process, .. } | Undone { process, .. } | Ready { process, .. } | Died { process, .. } => {
                Some(process)
            }
            LeftOut { target, .. } => Some(target),
            Background { .. } => Some("the cluster"),
            Leads { .. } => None,
        }
    }
}

impl fmt::Display for Happening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Happening::Began { fault, process, part } => write!(f, "{process} is {fault} (target: {part})"),
            Happening::Undone { fault, process } => write!(f, "{process}: fault ended ({fault})"),
            Happening::Ready { process, .. } => write!(f, "{process} is ready again"),
            Happening::Background { ails } => write!(f, "whole run: {ails}"),
            Happening::LeftOut { fault, target, why } => {
                write!(f, "skipped: {fault}, for {target} ({why})")
            }
            Happening::Died { process, how } => write!(f, "{process} exited unexpectedly: {how}"),
            Happening::Leads { group, process, term } => write!(f, "{group} {term}: {process}"),
        }
    }
}

/// A timestamped event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Entry {
    /// Nanoseconds of the history's clock.
    pub at_ns: u64,
    /// The event.
    #[serde(flatten)]
    pub happening: Happening,
}

/// A run's events, each passed to a listener as it is added.
pub struct Timeline {
    origin: Instant,
    entries: Mutex<Vec<Entry>>,
    listener: Box<dyn Fn(&Entry) + Send + Sync>,
}

impl fmt::Debug for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timeline").field("entries", &self.entries).finish_non_exhaustive()
    }
}

impl Timeline {
    /// Creates an empty timeline whose times count from `origin`.
    pub fn new(origin: Instant, listener: impl Fn(&Entry) + Send + Sync + 'static) -> Self {
        Timeline { origin, entries: Mutex::default(), listener: Box::new(listener) }
    }

    /// Adds an event at the current time.
    pub fn add(&self, happening: Happening) {
        let at_ns = u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let entry = Entry { at_ns, happening };
        (self.listener)(&entry);
        let mut entries = self.entries.lock();
        if entries.len() < ENTRIES_MAX {
            entries.push(entry);
        }
    }

    /// The events so far.
    #[must_use]
    pub fn entries(&self) -> Vec<Entry> {
        self.entries.lock().clone()
    }
}

impl Entry {
    /// The time since the start of the run.
    #[must_use]
    pub fn at(&self) -> Duration {
        Duration::from_nanos(self.at_ns)
    }
}

/// The interval of one fault on one process, from injection to recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Bar {
    /// The fault.
    pub fault: Fault,
    /// The victim.
    pub process: String,
    /// The victim's role at the time.
    pub part: String,
    /// When it began.
    pub from_ns: u64,
    /// When it was reverted, or else the end of the run.
    pub undone_ns: u64,
    /// When the process was ready again, or else the end of the run.
    pub ready_ns: u64,
}

impl fmt::Display for Bar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Bar { fault, process, part, .. } = self;
        let [from, undone, ready] =
            [self.from_ns, self.undone_ns, self.ready_ns].map(|ns| Duration::from_nanos(ns).as_secs_f64());
        write!(f, "{from:9.3} s  {process}, {part}, is {fault} until {undone:.3} s, ready at {ready:.3} s")
    }
}

/// Extracts the fault intervals from a timeline.
#[must_use]
pub fn bars(entries: &[Entry], end_ns: u64) -> Vec<Bar> {
    let mut bars: Vec<Bar> = Vec::new();
    for Entry { at_ns, happening } in entries {
        match happening {
            Happening::Began { fault, process, part } => bars.push(Bar {
                fault: *fault,
                process: process.clone(),
                part: part.clone(),
                from_ns: *at_ns,
                undone_ns: end_ns,
                ready_ns: end_ns,
            }),
            Happening::Undone { process, .. } => {
                last(&mut bars, process).into_iter().for_each(|bar| bar.undone_ns = *at_ns);
            }
            Happening::Ready { process, .. } => {
                last(&mut bars, process).into_iter().for_each(|bar| bar.ready_ns = *at_ns);
            }
            _ => {}
        }
    }
    bars
}

/// A process's current fault. It has only one at a time.
fn last<'a>(bars: &'a mut [Bar], process: &str) -> Option<&'a mut Bar> {
    bars.iter_mut().rev().find(|bar| bar.process == process)
}

/// Adds leader and epoch changes to the timeline, until `stop`.
pub async fn observe(cluster: Subject, timeline: Arc<Timeline>, stop: CancellationToken) {
    let (mut term, mut epoch) = (None, None);
    while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        let Some(status) = stop.run_until_cancelled(cluster.status(Checksums::Skip)).await else { return };
        let Ok(status) = status else { continue };
        let leads = status.of_role(Role::Product).filter_map(|p| Some((p.term?, p.leader.clone()?))).max();
        let coordinates =
            status.processes.iter().filter_map(|p| Some((p.epoch?, p.epoch_coordinator.clone()?))).max();
        for (group, now, before) in
            [("product term", leads, &mut term), ("customer epoch", coordinates, &mut epoch)]
        {
            if now > *before
                && let Some((term, process)) = now.clone()
            {
                timeline.add(Happening::Leads { group, process, term });
                *before = now;
            }
        }
    }
}
