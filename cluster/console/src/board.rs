//! The state shared with pages. A page receives the whole history once, and then only additions.

use std::collections::{BTreeMap, VecDeque};
use std::time::UNIX_EPOCH;

use agora_net::faults::Faults;
use serde::Serialize;
use serde_json::json;
use tokio::sync::{Notify, watch};

use crate::backend::Finding;
use crate::eras::Eras;
use crate::events::Tone;
use crate::logs::GroupLogs;
use crate::slots::Slot;
use crate::topology::Topology;

/// Bounds both events and traffic points. At one point a second, it is five minutes.
const HISTORY_MAX: usize = 300;

/// The current state.
#[derive(Default, Serialize)]
pub struct View {
    pub cluster: String,
    pub mode: &'static str,
    /// `None` while the cluster is not being polled.
    pub topology: Option<Topology>,
    pub slots: Vec<Slot>,
    pub eras: Eras,
    pub logs: Vec<GroupLogs>,
    /// Why scenarios can't start yet.
    pub awaited: Option<String>,
    pub customers: Option<u16>,
    /// The share of their messages that the customer nodes lose on purpose.
    pub loss_percent: u32,
    /// The network faults, in words.
    pub faults: Vec<String>,
    /// The scenario or audit in flight.
    pub running: Option<String>,
    /// The last result of each scenario and of the audit.
    pub findings: BTreeMap<String, Finding>,
    #[serde(skip)]
    events: History<Event>,
    #[serde(skip)]
    points: History<Point>,
}

#[derive(Serialize)]
struct Event {
    at: u64,
    tone: Tone,
    text: String,
}

/// Traffic in the interval that ends `at`.
#[derive(Debug, Serialize)]
pub struct Point {
    pub at: u64,
    pub calls_per_s: f64,
    pub errors: u64,
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

/// A page's position in the history.
#[derive(Default)]
pub struct Cursor {
    events: usize,
    points: usize,
}

impl View {
    /// The next message for a page.
    pub fn frame(&self, cursor: &mut Cursor) -> String {
        let (events, points) = (self.events.since(&mut cursor.events), self.points.since(&mut cursor.points));
        json!({ "now": now_ms(), "view": self, "events": events, "points": points }).to_string()
    }

    /// Shows these network faults, and logs those that have begun or ended.
    pub fn show_faults(&mut self, faults: &Faults) {
        let now = Vec::from_iter(faults.describe().into_iter().map(|(_, words)| words));
        let before = std::mem::replace(&mut self.faults, now.clone());
        for ended in before.iter().filter(|it| !now.contains(it)) {
            self.log(Tone::Good, format!("Over: {ended}."));
        }
        now.iter()
            .filter(|it| !before.contains(it))
            .for_each(|begun| self.log(Tone::Fault, format!("{begun}.")));
        self.loss_percent =
            faults.messages.values().map(|it| (it.loss * 100.0).round() as u32).max().unwrap_or(0);
    }

    pub fn log(&mut self, tone: Tone, text: String) {
        self.events.push(Event { at: now_ms(), tone, text });
    }
}

pub struct Board {
    view: watch::Sender<View>,
    subscribed: Notify,
}

impl Board {
    pub fn new(cluster: &str, mode: &'static str) -> Self {
        let view = View { cluster: cluster.to_owned(), mode, ..View::default() };
        Board { view: watch::Sender::new(view), subscribed: Notify::new() }
    }

    pub fn read<T>(&self, read: impl FnOnce(&View) -> T) -> T {
        read(&self.view.borrow())
    }

    /// Changes the view and notifies every page.
    pub fn update(&self, change: impl FnOnce(&mut View)) {
        self.view.send_modify(change);
    }

    pub fn log(&self, tone: Tone, text: String) {
        self.update(|view| view.log(tone, text));
    }

    /// The point is sent with the next frame, which saves a repaint.
    pub fn plot(&self, point: Point) {
        self.view.send_if_modified(|view| {
            view.points.push(point);
            false
        });
    }

    pub fn subscribe(&self) -> watch::Receiver<View> {
        let mut receiver = self.view.subscribe();
        receiver.mark_changed();
        self.subscribed.notify_waiters();
        receiver
    }

    pub(crate) fn is_watched(&self) -> bool {
        !self.view.is_closed()
    }

    /// Waits for a page. Without one the console costs the cluster nothing.
    pub async fn watched(&self) {
        let subscribed = self.subscribed.notified();
        if !self.is_watched() {
            subscribed.await;
        }
    }
}

pub fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

struct History<T> {
    kept: VecDeque<T>,
    dropped: usize,
}

impl<T> Default for History<T> {
    fn default() -> Self {
        History { kept: VecDeque::new(), dropped: 0 }
    }
}

impl<T> History<T> {
    fn push(&mut self, entry: T) {
        if self.kept.len() == HISTORY_MAX {
            self.kept.pop_front();
            self.dropped += 1;
        }
        self.kept.push_back(entry);
    }

    fn since(&self, cursor: &mut usize) -> Vec<&T> {
        let seen = std::mem::replace(cursor, self.dropped + self.kept.len());
        self.kept.iter().skip(seen.saturating_sub(self.dropped)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_bounded_and_sent_once() {
        let (mut history, mut cursor) = (History::default(), 0);
        (0..1_000).for_each(|n| history.push(n));
        assert_eq!(history.since(&mut cursor).len(), HISTORY_MAX);
        history.push(7);
        assert_eq!(history.since(&mut cursor), [&7]);
        assert!(history.since(&mut cursor).is_empty());
    }
}
