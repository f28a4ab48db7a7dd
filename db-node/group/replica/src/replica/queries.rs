//! Answers queries: the short ones in chunks under the read lock, and the long ones on a snapshot.

use agora_machine::{Malformed, Timestamp};
use bytes::Bytes;

use super::history::catch_history_failure;
use super::{Replica, State};
use crate::handle::{Failure, Query};
use crate::machine::AnyMachine;

/// Queries per acquisition of the read lock. It bounds how long a writer waits.
pub const QUERY_CHUNK: usize = 16;

pub type Response = Result<Bytes, Failure>;

impl Replica {
    /// Runs a chunk of queries, or returns `None` if that could block or take long.
    pub fn try_query(&self, local_now: Timestamp, queries: &[Query]) -> Option<Vec<Response>> {
        let state = self.core.state.try_read().filter(|state| !state.poisoned)?;
        let is_long = queries.iter().any(|query| state.machine.is_long(&query.query));
        (!is_long).then(|| state.run_all(local_now, queries))
    }

    /// Answers queries until `has_time` is false or it would block. Returns the rest.
    pub fn answer_now(
        &self,
        local_now: Timestamp,
        queries: Vec<Query>,
        mut has_time: impl FnMut() -> bool,
    ) -> Vec<Query> {
        let mut queries = queries.into_iter();
        while let Some(chunk) = queries.as_slice().chunks(QUERY_CHUNK).next()
            && has_time()
            && let Some(responses) = self.try_query(local_now, chunk)
        {
            respond(responses, &mut queries);
        }
        queries.collect()
    }

    /// Answers all queries, and blocks. The long ones come last and run on a snapshot, so nothing waits for them.
    pub fn answer(&self, local_now: Timestamp, queries: Vec<Query>) {
        let state = self.core.read();
        let (long, short): (Vec<_>, _) = queries.into_iter().partition(|it| state.machine.is_long(&it.query));
        let snapshot = (!long.is_empty()).then(|| state.machine.cloned());
        drop(state);
        // Respond only at the end, or each response would cost a wakeup and a socket write.
        let chunks = short.chunks(QUERY_CHUNK).flat_map(|chunk| self.core.read().run_all(local_now, chunk));
        respond(chunks.collect(), &mut short.into_iter());
        let Some(snapshot) = snapshot else { return };
        let answer = |query: &Query| {
            if snapshot.is_premature(&query.query) {
                return Err(Failure::Unavailable("this node is still building its search index".into()));
            }
            let answered = catch_history_failure(|| run(&*snapshot, local_now, query));
            answered.unwrap_or_else(|_| Err(Failure::Unavailable("this node can't read its history".into())))
        };
        respond(long.iter().map(answer).collect(), &mut long.into_iter());
    }
}

impl State {
    fn run_all(&self, local_now: Timestamp, queries: &[Query]) -> Vec<Response> {
        queries.iter().map(|query| run(&*self.machine, local_now, query)).collect()
    }
}

fn run(machine: &dyn AnyMachine, local_now: Timestamp, query: &Query) -> Response {
    machine.query(local_now, &query.query).map_err(|Malformed(why)| Failure::Malformed(why))
}

/// Sends each response to the next query's client.
pub fn respond(responses: Vec<Response>, queries: &mut impl Iterator<Item = Query>) {
    for (response, query) in responses.into_iter().zip(queries) {
        // The client may have given up.
        let _ = query.answer.send(response);
    }
}
