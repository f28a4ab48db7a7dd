//! How the protocol's writes reach the WAL.

use std::sync::Arc;
use std::time::Duration;

use agora_broadcast::{PersistId, Write};
use agora_group_replica::trail::Trail;
use agora_group_replica::wal::{self, Batch, Outcome, Writer};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use crate::fatal::Fatal;
use crate::membership::STORED_VIEW;
use crate::records;

/// Keys of the WAL's metadata.
pub(crate) const INCARNATION: &str = "incarnation";
pub(crate) const PROMISED: &str = "promised";
pub(crate) const ACCEPTED: &str = "accepted";
pub(crate) const BASE: &str = "base";
pub(crate) const BOUND: &str = "bound";

/// Persists in flight. Beyond it, the driver waits for the disk.
const IN_FLIGHT: usize = 4096;

/// Writes that must be atomic.
pub(crate) struct Persist {
    pub(crate) id: PersistId,
    pub(crate) writes: Vec<Write>,
}

/// Coalesces writes until the earliest of their deadlines.
#[derive(Default)]
pub(crate) struct WriteBuffer {
    buffered: Option<Persist>,
    /// `None` if the buffer is empty.
    pub(crate) deadline: Option<Instant>,
}

impl WriteBuffer {
    /// Buffers writes for at most `delay_max`.
    pub(crate) fn add(&mut self, Persist { id, writes }: Persist, delay_max: Duration, now: Instant) {
        let buffered = self.buffered.get_or_insert_with(|| Persist { id, writes: Vec::new() });
        buffered.id = id;
        buffered.writes.extend(writes);
        let deadline = now + delay_max;
        self.deadline = Some(self.deadline.map_or(deadline, |other| other.min(deadline)));
    }

    /// Takes the buffered writes if the deadline has passed or they may not wait.
    pub(crate) fn take_if(&mut self, now: Instant, may_wait: bool) -> Option<Persist> {
        self.deadline.take_if(|deadline| !may_wait || *deadline <= now)?;
        self.buffered.take()
    }
}

/// The driver's end of the WAL.
pub(crate) struct Wal {
    writer: Arc<Writer>,
    pub(crate) trail: Trail,
    in_flight: Arc<Semaphore>,
    fatal: Fatal,
    report: watch::Sender<PersistId>,
    /// The last persist that is durable.
    pub(crate) persisted: watch::Receiver<PersistId>,
}

impl Wal {
    pub(crate) fn new(writer: Arc<Writer>, trail: Trail, fatal: Fatal) -> Wal {
        let (report, persisted) = watch::channel(PersistId(0));
        Wal { writer, trail, in_flight: Arc::new(Semaphore::new(IN_FLIGHT)), fatal, report, persisted }
    }

    pub(crate) async fn store_view(&self, view: Vec<u8>) {
        let _permit = Arc::clone(&self.in_flight).acquire_owned().await.ok();
        self.writer.submit(ViewWrite { view, fatal: self.fatal.clone(), _permit });
    }

    pub(crate) async fn submit(&self, persist: Persist) {
        let _permit = Arc::clone(&self.in_flight).acquire_owned().await.ok();
        self.writer.submit(Submitted {
            persist,
            trail: self.trail.clone(),
            report: self.report.clone(),
            fatal: self.fatal.clone(),
            _permit,
        });
    }
}

/// The member view. Nothing waits for it, because peers restore one that is lost.
struct ViewWrite {
    view: Vec<u8>,
    fatal: Fatal,
    _permit: Option<OwnedSemaphorePermit>,
}

impl wal::Write for ViewWrite {
    fn encode(&self, batch: &mut Batch) {
        batch.set(STORED_VIEW, self.view.clone());
    }

    fn complete(self: Box<Self>, outcome: Outcome) {
        if let Err(error) = outcome {
            self.fatal.raise(format!("the log can't be written: {error}"));
        }
    }
}

struct Submitted {
    persist: Persist,
    trail: Trail,
    report: watch::Sender<PersistId>,
    fatal: Fatal,
    _permit: Option<OwnedSemaphorePermit>,
}

impl wal::Write for Submitted {
    fn encode(&self, batch: &mut Batch) {
        self.trail.store_commit(batch);
        for write in &self.persist.writes {
            match write {
                Write::Promise(epoch) => batch.set(PROMISED, records::promised(*epoch)),
                Write::Accept { epoch, roster } => batch.set(ACCEPTED, records::accepted(*epoch, roster)),
                Write::Bind(initiator) => batch.set(BOUND, records::bound(*initiator)),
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
    fn buffered_writes_flush_at_the_earliest_deadline() {
        const DELAY: Duration = Duration::from_millis(5);
        let now = Instant::now();
        let mut write_buffer = WriteBuffer::default();
        let add = |write_buffer: &mut WriteBuffer, id, delay_max, now| {
            let writes = vec![Write::Append(Vec::new())];
            write_buffer.add(Persist { id: PersistId(id), writes }, delay_max, now);
        };
        let written = |persist: Option<Persist>| persist.map(|persist| (persist.id.0, persist.writes.len()));
        assert_eq!(written(write_buffer.take_if(now, false)), None);

        add(&mut write_buffer, 1, DELAY, now);
        add(&mut write_buffer, 2, DELAY, now + DELAY / 2);
        assert_eq!(written(write_buffer.take_if(now + DELAY / 2, true)), None);
        assert_eq!(written(write_buffer.take_if(now + DELAY, true)), Some((2, 2)));
        assert_eq!(write_buffer.deadline, None);

        add(&mut write_buffer, 3, DELAY, now);
        add(&mut write_buffer, 4, Duration::ZERO, now);
        assert_eq!(written(write_buffer.take_if(now, true)), Some((4, 2)));

        add(&mut write_buffer, 5, DELAY, now);
        assert_eq!(written(write_buffer.take_if(now, false)), Some((5, 1)));
    }
}
