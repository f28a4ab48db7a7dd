//! The recorder: what this process sends, receives, drops, fsyncs and commits. See `docs/tracing.md`.
//!
//! Invariants:
//!
//! - While nobody follows, recording costs one branch. So labels are closures, which then never run.
//! - Recording never waits for a follower. One that falls behind loses records, and is told how many.
//! - A label holds the protocols' words and numbers, and nothing that a user wrote or that identifies one.

pub mod calls;
mod followers;
mod service;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

pub use agora_proto::trace::record::To;
pub use agora_proto::trace::{Class, Label};
use agora_proto::trace::{Entries, Event, Record};
use bytes::Bytes;
pub use followers::is_on;
use followers::publish;
pub use service::{serve, service};

/// Keeps a record small under load, where nobody follows a single call.
const COMMAND_IDS_MAX: usize = 16;

/// A label whose summary is its kind and then these details.
pub fn label(class: Class, kind: &str, details: impl std::fmt::Display) -> Label {
    Label {
        class: class.into(),
        kind: kind.to_owned(),
        summary: format!("{kind}{details}"),
        ..Label::default()
    }
}

/// The ids by which a trace follows these commands from process to process. Only the first few get one.
pub fn command_ids<'a>(commands: impl IntoIterator<Item = &'a Bytes>) -> Vec<u64> {
    let id = |command| BuildHasherDefault::<DefaultHasher>::default().hash_one(command);
    commands.into_iter().take(COMMAND_IDS_MAX).map(id).collect()
}

/// The span of these ascending positions in a WAL.
pub fn entries(mut positions: impl DoubleEndedIterator<Item = u64>) -> Option<Entries> {
    let first = positions.next()?;
    Some(Entries { first, last: positions.next_back().unwrap_or(first) })
}

/// Call it before the message leaves, or the reply could be recorded first.
pub fn sent(key: u64, to: Option<To>, label: Label) {
    let (label, parent) = (Some(label), calls::current());
    publish(Record { event: Event::Sent.into(), key, to, label, parent, ..Default::default() });
}

/// Records a message that its sender describes.
#[inline]
pub fn received(key: impl FnOnce() -> u64) {
    if is_on() {
        publish(Record { event: Event::Received.into(), key: key(), ..Default::default() });
    }
}

/// Records a message that never left this process.
pub fn dropped(to: To, label: Label, why: &str) {
    let (to, label, why_dropped) = (Some(to), Some(label), why.to_owned());
    publish(Record { event: Event::Dropped.into(), to, label, why_dropped, ..Default::default() });
}

/// Records something that has just ended in this process.
#[inline]
pub fn local(took: Duration, label: impl FnOnce() -> Label) {
    if is_on() {
        let took_us = took.as_micros() as u64;
        publish(Record { event: Event::Local.into(), label: Some(label()), took_us, ..Default::default() });
    }
}

/// Records the network faults that name this process from now on.
pub(crate) fn network(faults: &str) {
    let (event, label) = match faults {
        "" => (Event::Healed, label(Class::Protocol, "Healed", "")),
        _ => (Event::Impaired, label(Class::Protocol, "Impaired", format_args!(": {faults}"))),
    };
    publish(Record { event: event.into(), label: Some(label), ..Default::default() });
}
