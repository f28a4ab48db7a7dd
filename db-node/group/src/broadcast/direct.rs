//! What takes only microseconds, the driver does itself: a thread would take longer to wake up.

use agora_broadcast::Delivery;

use super::applied::Applied;
use super::applier::{Answered, Batch, Turn};
use super::fatal::Fatal;
use super::reader::ReadJob;
use crate::Replica;

/// So many queries are answered at once: to wake a thread would take as long.
const FEW_QUERIES: usize = 2;
/// So many commands are applied at once: to wake a thread would take as long.
const FEW_COMMANDS: usize = 8;

/// The state, for little things.
pub(super) struct Direct {
    pub(super) replica: Replica,
    pub(super) applied: Applied,
    pub(super) turn: Turn,
    pub(super) fatal: Fatal,
}

/// The state is of no use any more; everybody was told.
pub(super) struct Torn;

impl Direct {
    /// Answers these queries, or gives back those that have to wait, or would keep others waiting.
    pub(super) fn answer(&self, job: ReadJob) -> Result<Option<ReadJob>, Torn> {
        if self.applied.slot() < job.slot || job.queries.len() > FEW_QUERIES {
            return Ok(Some(job));
        }
        let answer = || self.replica.answer_now(job.now, job.queries, || true);
        let left = self.fatal.guard("reading", answer).ok_or(Torn)?;
        let (slot, now) = (job.slot, job.now);
        Ok((!left.is_empty()).then_some(ReadJob { slot, now, queries: left }))
    }

    /// Applies a slot, or gives it back if something comes before it, or it would keep others waiting.
    pub(super) fn apply(
        &self,
        delivery: Delivery,
        answers: Answered,
    ) -> Result<Option<(Delivery, Answered)>, Torn> {
        let commands: usize = delivery.requests.iter().map(|request| request.commands.len()).sum();
        let turn = self.turn.try_lock();
        let is_next = delivery.slot == self.applied.slot().next();
        let Some(_turn) = turn.filter(|_| is_next && commands <= FEW_COMMANDS && self.replica.is_free())
        else {
            return Ok(Some((delivery, answers)));
        };
        let mut batch = Batch::after(self.applied.slot());
        batch.add(&delivery, answers);
        match self.fatal.guard("applying", || batch.apply(&self.replica, &self.applied)) {
            Some(Ok(())) => Ok(None),
            Some(Err(error)) => {
                self.fatal.raise(format!("committed slots can't be applied: {error}"));
                Err(Torn)
            }
            None => Err(Torn),
        }
    }
}
