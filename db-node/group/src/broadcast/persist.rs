//! How the protocol's writes reach the WAL.

use std::sync::Arc;
use std::time::Duration;

use agora_broadcast::{PersistId, Write};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use super::fatal::Fatal;
use super::records;
use crate::wal::{self, Batch, Outcome, Writer};

/// Named values of the log.
pub(super) const INCARNATION: &str = "incarnation";
pub(super) const PROMISED: &str = "promised";
pub(super) const ACCEPTED: &str = "accepted";
pub(super) const BASE: &str = "base";
pub(super) const BOUND: &str = "bound";

/// Persists in flight. Beyond it, the driver waits for the disk.
const IN_FLIGHT: usize = 4096;

/// Writes that belong together.
pub(super) struct Persist {
    pub(super) id: PersistId,
    pub(super) writes: Vec<Write>,
}

/// What is to be written, and waits for more as long as all of it may.
#[derive(Default)]
pub(super) struct Unwritten {
    together: Option<Persist>,
    /// None if nothing waits.
    pub(super) until: Option<Instant>,
}

impl Unwritten {
    /// The next persist, which may wait for so long.
    pub(super) fn add(&mut self, Persist { id, writes }: Persist, patience: Duration, now: Instant) {
        let together = self.together.get_or_insert_with(|| Persist { id, writes: Vec::new() });
        together.id = id;
        together.writes.extend(writes);
        let until = now + patience;
        self.until = Some(self.until.map_or(until, |other| other.min(until)));
    }

    /// All of it, once one part has waited long enough, or nothing is to wait.
    pub(super) fn take_if(&mut self, now: Instant, may_wait: bool) -> Option<Persist> {
        self.until.take_if(|until| !may_wait || *until <= now)?;
        self.together.take()
    }
}

/// The driver's end of the WAL.
pub(super) struct Wal {
    writer: Arc<Writer>,
    in_flight: Arc<Semaphore>,
    fatal: Fatal,
    report: watch::Sender<PersistId>,
    /// The last persist that is durable.
    pub(super) persisted: watch::Receiver<PersistId>,
}

impl Wal {
    pub(super) fn new(writer: Arc<Writer>, fatal: Fatal) -> Wal {
        let (report, persisted) = watch::channel(PersistId(0));
        Wal { writer, in_flight: Arc::new(Semaphore::new(IN_FLIGHT)), fatal, report, persisted }
    }

    pub(super) async fn submit(&self, persist: Persist) {
        let _permit = Arc::clone(&self.in_flight).acquire_owned().await.ok();
        self.writer.submit(Submitted {
            persist,
            report: self.report.clone(),
            fatal: self.fatal.clone(),
            _permit,
        });
    }
}

struct Submitted {
    persist: Persist,
    report: watch::Sender<PersistId>,
    fatal: Fatal,
    _permit: Option<OwnedSemaphorePermit>,
}

impl wal::Write for Submitted {
    fn encode(&self, batch: &mut Batch) {
        for write in &self.persist.writes {
            match write {
                Write::Promise(epoch) => batch.set(PROMISED, records::promised(*epoch)),
                Write::Accept { epoch, roster } => batch.set(ACCEPTED, records::accepted(*epoch, roster)),
                Write::Bind(founder) => batch.set(BOUND, records::bound(*founder)),
                Write::Incarnation(incarnation) => batch.set(INCARNATION, records::incarnation(*incarnation)),
                Write::Append(entries) => {
                    entries
                        .iter()
                        .for_each(|entry| batch.append(entry.sequence.slot.0, records::entry(entry)));
                }
                Write::TruncateAfter(slot) => batch.truncate_after(slot.0),
                Write::Purge(base) => {
                    batch.set(BASE, records::base(base));
                    batch.purge_upto(base.slot.0);
                }
            }
        }
    }

    fn complete(self: Box<Self>, outcome: Outcome) {
        match outcome {
            Ok(()) => _ = self.report.send_replace(self.persist.id),
            Err(error) => self.fatal.raise(format!("the log can't be written: {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_wait_is_written_in_time_or_with_what_may_not() {
        const PATIENCE: Duration = Duration::from_millis(5);
        let now = Instant::now();
        let mut unwritten = Unwritten::default();
        let add = |unwritten: &mut Unwritten, id, patience, now| {
            let writes = vec![Write::Append(Vec::new())];
            unwritten.add(Persist { id: PersistId(id), writes }, patience, now);
        };
        let written = |persist: Option<Persist>| persist.map(|persist| (persist.id.0, persist.writes.len()));
        assert_eq!(written(unwritten.take_if(now, false)), None);

        add(&mut unwritten, 1, PATIENCE, now);
        add(&mut unwritten, 2, PATIENCE, now + PATIENCE / 2);
        assert_eq!(written(unwritten.take_if(now + PATIENCE / 2, true)), None);
        assert_eq!(written(unwritten.take_if(now + PATIENCE, true)), Some((2, 2)));
        assert_eq!(unwritten.until, None);

        add(&mut unwritten, 3, PATIENCE, now);
        add(&mut unwritten, 4, Duration::ZERO, now);
        assert_eq!(written(unwritten.take_if(now, true)), Some((4, 2)));

        add(&mut unwritten, 5, PATIENCE, now);
        assert_eq!(written(unwritten.take_if(now, false)), Some((5, 1)));
    }
}
