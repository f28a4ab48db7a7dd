//! One node of a group: its stream and its health.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use agora_identity::caller::{Answer, Verdict};
use agora_net::{Channel, HostPort};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::pipeline::Pipeline;

/// How long a node is suspect after a failure. Doubles with each consecutive one.
const PENALTY_MIN: Duration = Duration::from_millis(100);
const PENALTY_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) address: HostPort,
    /// For status calls, which bypass the pipeline. Created on first use.
    pub(crate) channel: OnceLock<Result<Channel, Arc<tonic::transport::Error>>>,
    /// Cancelled when the node leaves the group or this address.
    removed: CancellationToken,
    state: Mutex<State>,
    /// What it last said about its group, if the client asks.
    pub(crate) answer: Mutex<Answer>,
}

struct State {
    pipeline: Option<Arc<Pipeline>>,
    verdict: Verdict,
    failures: u32,
    /// When the last failure was counted.
    failed: Option<Instant>,
    suspect_until: Option<Instant>,
}

/// How likely a node is to answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    /// There is no stream to it, or it is not known to be the shop's.
    Down,
    /// It is connected, but a probe is overdue.
    Silent,
    /// It is connected, but failed lately.
    Suspect,
    /// It is connected.
    Good,
}

impl Node {
    pub(crate) fn new(name: String, address: HostPort) -> Self {
        let state =
            State { pipeline: None, verdict: Verdict::Ours, failures: 0, failed: None, suspect_until: None };
        let (channel, removed) = (OnceLock::new(), CancellationToken::new());
        Node { name, address, channel, removed, state: Mutex::new(state), answer: Mutex::default() }
    }

    /// Ends the node's connection task.
    pub(crate) fn mark_removed(&self) {
        self.removed.cancel();
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed.is_cancelled()
    }

    pub(crate) async fn until_removed(&self) {
        self.removed.cancelled().await;
    }

    pub(crate) fn pipeline(&self) -> Option<Arc<Pipeline>> {
        let state = self.state.lock();
        state.pipeline.clone().filter(|_| state.verdict == Verdict::Ours)
    }

    pub(crate) fn is_ours(&self) -> bool {
        self.state.lock().verdict == Verdict::Ours
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.state.lock().verdict.clone()
    }

    pub(crate) fn set_verdict(&self, verdict: Verdict) {
        let before = std::mem::replace(&mut self.state.lock().verdict, verdict.clone());
        if let (Verdict::Ours | Verdict::Undecided(_), Verdict::Foreign(why)) = (before, verdict) {
            tracing::warn!(node = self.name, %why, "a node is not the shop's, and gets no calls");
        }
    }

    pub(crate) fn health(&self, now: Instant) -> Health {
        let state = self.state.lock();
        match (&state.pipeline, state.suspect_until) {
            (None, _) => Health::Down,
            _ if state.verdict != Verdict::Ours => Health::Down,
            (Some(pipeline), _) if pipeline.liveness.is_silent() => Health::Silent,
            (Some(_), Some(until)) if now < until => Health::Suspect,
            (Some(_), _) => Health::Good,
        }
    }

    /// Installs a new stream and resets the failure count.
    pub(crate) fn connected(&self, pipeline: Arc<Pipeline>) {
        let mut state = self.state.lock();
        state.pipeline = Some(pipeline);
        (state.failures, state.failed, state.suspect_until) = (0, None, None);
    }

    /// Removes the stream, and fails its calls in flight.
    pub(crate) fn disconnected(&self) {
        let pipeline = self.state.lock().pipeline.take();
        pipeline.inspect(|pipeline| pipeline.close());
    }

    pub(crate) fn answered(&self) {
        let mut state = self.state.lock();
        state.failures = 0;
        state.suspect_until = None;
    }

    /// Records the failure of an attempt that started at `began`. Routing then prefers other nodes for a
    /// while.
    pub(crate) fn failed(&self, began: Instant, now: Instant) {
        let mut state = self.state.lock();
        if state.failed.is_some_and(|failed| began < failed) {
            // Concurrent attempts count as one failure.
            return;
        }
        state.failed = Some(now);
        let penalty = PENALTY_MIN.saturating_mul(1 << state.failures.min(10)).min(PENALTY_MAX);
        state.failures = state.failures.saturating_add(1);
        state.suspect_until = Some(now + penalty);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_node_is_suspect_until_it_answers_or_the_penalty_ends() {
        let node = Node::new("n".into(), HostPort::from(([127, 0, 0, 1], 1)));
        let now = Instant::now();
        assert_eq!(node.health(now), Health::Down);
        node.connected(Arc::new(Pipeline::new().0));
        assert_eq!(node.health(now), Health::Good);
        let later = now + PENALTY_MIN / 2;
        node.failed(now, later);
        assert_eq!(node.health(later), Health::Suspect);
        assert_eq!(node.health(later + PENALTY_MIN), Health::Good);
        node.failed(now, later);
        assert_eq!(node.health(later + PENALTY_MIN), Health::Good, "both were in flight at the same time");
        node.failed(later, later);
        assert_eq!(node.health(later + PENALTY_MIN), Health::Suspect, "longer the second time");
        node.answered();
        assert_eq!(node.health(now), Health::Good);
    }
}
