//! Fast path: the driver runs small reads and writes inline, because waking a thread would take longer.

use agora_broadcast::Delivery;
use agora_group_replica::replica::Replica;

use crate::applied::Applied;
use crate::applier::{ApplyLock, Batch, SlotResponders};
use crate::fatal::Fatal;
use crate::reader::ReadJob;

const QUERIES_MAX: usize = 2;
const COMMANDS_MAX: usize = 8;

pub(crate) struct Inline {
    pub(crate) replica: Replica,
    pub(crate) applied: Applied,
    pub(crate) apply_lock: ApplyLock,
    pub(crate) fatal: Fatal,
}

/// The state is unusable, and the fatal error has been raised.
pub(crate) struct Poisoned;

impl Inline {
    /// Answers the queries, or returns those that would block the driver.
    pub(crate) fn answer(&self, job: ReadJob) -> Result<Option<ReadJob>, Poisoned> {
        if self.applied.slot() < job.slot || job.queries.len() > QUERIES_MAX {
            return Ok(Some(job));
        }
        let answer = || self.replica.answer_now(job.now, job.queries, || true);
        let left = self.fatal.guard("reading", answer).ok_or(Poisoned)?;
        let (slot, now) = (job.slot, job.now);
        Ok((!left.is_empty()).then_some(ReadJob { slot, now, queries: left }))
    }

    /// Applies a slot, or returns it if earlier slots are queued or it would block the driver.
    pub(crate) fn apply(
        &self,
        delivery: Delivery,
        responders: SlotResponders,
    ) -> Result<Option<(Delivery, SlotResponders)>, Poisoned> {
        let commands = || delivery.requests.iter().flat_map(|request| &request.commands);
        let apply_lock = self.apply_lock.try_lock();
        let is_next = delivery.slot == self.applied.slot().next();
        let apply_lock = apply_lock.filter(|_| is_next && commands().count() <= COMMANDS_MAX);
        let Some(locked) = apply_lock.as_ref().and_then(|_| self.replica.lock_inline(commands())) else {
            return Ok(Some((delivery, responders)));
        };
        let mut batch = Batch::after(self.applied.slot());
        batch.add(self.replica.trail(), &delivery, responders);
        match self.fatal.guard("applying", || batch.apply(locked, &self.applied)) {
            Some(Ok(())) => Ok(None),
            Some(Err(error)) => {
                self.fatal.raise(format!("committed slots can't be applied: {error}"));
                Err(Poisoned)
            }
            None => Err(Poisoned),
        }
    }
}
