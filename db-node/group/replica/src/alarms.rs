//! A node's alarms: conditions that an operator should know of, and that may stop the node from serving.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use agora_proto::alarm::{Alarm, Kind};
use parking_lot::RwLock;
use tokio::sync::Notify;

const KINDS: [Kind; 6] =
    [Kind::Foreign, Kind::Damaged, Kind::Stuck, Kind::Deleted, Kind::NoRoom, Kind::Repairing];

/// The raised alarms, each with its cause and remedy. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Alarms {
    raised: Arc<RwLock<BTreeMap<(Kind, Origin), String>>>,
    remedy: Arc<RwLock<Option<Remedy>>>,
    changed: Arc<Notify>,
    is_unjudged: Arc<AtomicBool>,
}

/// What follows the cause in the alarms `Damaged` and `Repairing`. It changes as the node tries to repair itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// What the node waits for.
    Automatic(String),
    /// What an operator has to do.
    Manual(String),
}

/// Both may raise the same kind, and neither must clear the other's alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Replication,
    Node,
}

impl Alarms {
    /// Raises an alarm or updates its text. `None` clears it.
    pub fn set(&self, kind: Kind, detail: Option<String>) {
        self.update(kind, Origin::Node, detail);
    }

    /// The same, for what the member finds out from its peers.
    pub(crate) fn set_from_replication(&self, kind: Kind, detail: Option<String>) {
        self.update(kind, Origin::Replication, detail);
    }

    pub fn set_remedy(&self, remedy: Remedy) {
        let is_new = self.remedy.write().replace(remedy.clone()).as_ref() != Some(&remedy);
        if is_new && self.is_raised(Kind::Damaged) {
            let (Remedy::Automatic(text) | Remedy::Manual(text)) = remedy;
            tracing::warn!(alarm = label(Kind::Damaged), "{text}");
        }
    }

    /// Says whether the node has yet to find out if its group is foreign.
    pub fn set_unjudged(&self, is_unjudged: bool) {
        self.is_unjudged.store(is_unjudged, Ordering::Relaxed);
    }

    pub(crate) fn is_known_to_be_the_shops(&self) -> bool {
        !self.is_unjudged.load(Ordering::Relaxed) && !self.is_raised(Kind::Foreign)
    }

    fn update(&self, kind: Kind, origin: Origin, detail: Option<String>) {
        let before = match detail.clone() {
            Some(detail) => self.raised.write().insert((kind, origin), detail),
            None => self.raised.write().remove(&(kind, origin)),
        };
        match (before, detail) {
            (None, Some(detail)) => {
                tracing::error!(alarm = label(kind), "{}", self.describe(kind, detail).detail);
                self.changed.notify_waiters();
            }
            (Some(_), None) => tracing::info!(alarm = label(kind), "the alarm has ended"),
            _ => {}
        }
    }

    pub fn list(&self) -> Vec<Alarm> {
        let mut raised = Vec::from_iter(self.raised.read().clone());
        raised.dedup_by_key(|((kind, _), _)| *kind);
        raised.into_iter().map(|((kind, _), detail)| self.describe(kind, detail)).collect()
    }

    fn describe(&self, kind: Kind, detail: String) -> Alarm {
        let (detail, is_automatic) =
            match self.remedy.read().as_ref().filter(|_| matches!(kind, Kind::Damaged | Kind::Repairing)) {
                Some(Remedy::Automatic(remedy)) => (format!("{detail}. {remedy}"), true),
                Some(Remedy::Manual(remedy)) => (format!("{detail}. {remedy}"), false),
                None => (detail, false),
            };
        Alarm { kind: kind.into(), detail, is_automatic }
    }

    /// Why the alarm `Damaged` is raised, without the remedy.
    pub fn cause_of_damage(&self) -> Option<String> {
        self.raised
            .read()
            .iter()
            .find(|((kind, _), _)| *kind == Kind::Damaged)
            .map(|(_, cause)| cause.clone())
    }

    pub async fn until_raised(&self, kind: Kind) {
        loop {
            // Made before the check, so that it misses no change after it.
            let changed = self.changed.notified();
            if self.is_raised(kind) {
                return;
            }
            changed.await;
        }
    }

    pub fn is_raised(&self, kind: Kind) -> bool {
        self.raised.read().keys().any(|(raised, _)| *raised == kind)
    }

    /// Why the node takes no commands, and so is not ready.
    pub fn against_commands(&self) -> Option<String> {
        self.first_except(&[Kind::NoRoom]).map(|(kind, detail)| self.describe(kind, detail).detail)
    }

    /// The same in a word.
    pub fn against_commands_label(&self) -> Option<String> {
        self.first_except(&[Kind::NoRoom]).map(|(kind, _)| label(kind))
    }

    /// Why it answers no queries. Without its directory it still does, because it may hold the last copy.
    pub(crate) fn against_queries(&self) -> Option<String> {
        self.first_except(&[Kind::NoRoom, Kind::Deleted])
            .map(|(kind, detail)| self.describe(kind, detail).detail)
    }

    fn first_except(&self, harmless: &[Kind]) -> Option<(Kind, String)> {
        self.raised
            .read()
            .iter()
            .find(|((kind, _), _)| !harmless.contains(kind))
            .map(|((kind, _), detail)| (*kind, detail.clone()))
    }

    /// Sets the gauge of each kind.
    pub fn export(&self) {
        for kind in KINDS {
            metrics::gauge!("agora_alarm", "kind" => label(kind)).set(u8::from(self.is_raised(kind)));
        }
    }
}

fn label(kind: Kind) -> String {
    kind.as_str_name().trim_start_matches("KIND_").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_stops_what_its_kind_endangers_until_it_is_cleared() {
        let alarms = Alarms::default();
        let stops = KINDS.map(|kind| {
            alarms.set(kind, Some("why".into()));
            let stops = (alarms.against_commands().is_some(), alarms.against_queries().is_some());
            alarms.set(kind, None);
            stops
        });
        assert_eq!(
            stops,
            [(true, true), (true, true), (true, true), (true, false), (false, false), (true, true)]
        );
        assert_eq!(alarms.list(), []);
    }
}
