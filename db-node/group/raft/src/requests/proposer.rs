//! Batches the leader's local and forwarded commands into log entries.
//!
//! A `Window` bounds and paces the entries in flight. Commands that arrive between two entries share the
//! next one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::runtime;
use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::window::{Turn, Window};
use crate::network::Followers;
use crate::types::{Batch, Responses};
use crate::view::{Leader, View};

/// Capacity of the proposal queue. While the window is blocked, as many again are buffered.
pub(crate) const PROPOSALS_MAX: usize = 4096;
/// An entry takes no further proposal once it reaches either bound.
const ENTRY_COMMANDS: usize = 2048;
const ENTRY_BYTES: usize = 1 << 20;
/// How often abandoned proposals are dropped while the window is blocked.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);
/// An entry is late once it takes this much longer than a round trip, and twice as long as the one before. The spare
/// followers then get it too.
const LATE_AFTER: Duration = Duration::from_millis(5);
/// How long a deposed leader waits to learn that an entry has committed.
pub(crate) const DEPOSED_GRACE: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) commands: Vec<Bytes>,
    pub(crate) answer: oneshot::Sender<Proposed>,
}

/// The outcome of a proposal.
#[derive(Debug)]
pub(crate) enum Proposed {
    /// Replicated and applied: one response for each command.
    Applied(Vec<Bytes>),
    /// This node is not the leader. Nothing was appended.
    NotLeader,
    /// The queue is full. Nothing was appended.
    Overloaded,
    /// The commands may or may not have entered the log.
    Unknown(String),
}

/// The sending end of the proposal queue. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Proposal>,
    window: Arc<Window>,
}

impl Proposer {
    /// A proposer, and its task, which ends when all clones of the proposer are dropped.
    pub(crate) fn new(view: View, followers: Arc<Followers>) -> (Proposer, impl Future<Output = ()>) {
        let (queue, waiting) = mpsc::channel(PROPOSALS_MAX);
        let window = Window::new(view.links.clone());
        (Proposer { queue, window: Arc::clone(&window) }, run(view, followers, waiting, window))
    }

    /// Drains the entries in flight, and blocks new ones until the permit is dropped.
    pub(crate) async fn pause(&self) -> Option<OwnedSemaphorePermit> {
        self.window.drain().await
    }

    /// Proposes commands, and waits without a timeout until they are applied locally.
    pub(crate) async fn propose(&self, commands: Vec<Bytes>) -> Proposed {
        let (answer, answered) = oneshot::channel();
        match self.queue.try_send(Proposal { commands, answer }) {
            Ok(()) => answered.await.unwrap_or_else(|_| Proposed::Unknown("the node is stopping".into())),
            Err(mpsc::error::TrySendError::Full(_)) => Proposed::Overloaded,
            Err(mpsc::error::TrySendError::Closed(_)) => Proposed::NotLeader,
        }
    }
}

async fn run(
    view: View,
    followers: Arc<Followers>,
    mut waiting: mpsc::Receiver<Proposal>,
    window: Arc<Window>,
) {
    let mut next = VecDeque::new();
    loop {
        if next.is_empty() {
            let Some(first) = waiting.recv().await else { return };
            next.push_back(first);
        }
        let Some(turn) = turn(&window, &mut next, &mut waiting).await else { return };
        let mut proposals = Vec::new();
        let (mut commands, mut bytes) = (0, 0);
        while commands < ENTRY_COMMANDS
            && bytes < ENTRY_BYTES
            && let Some(proposal) = next.pop_front().or_else(|| waiting.try_recv().ok())
        {
            // Skip a proposal whose caller gave up.
            if !proposal.answer.is_closed() {
                commands += proposal.commands.len();
                bytes += proposal.commands.iter().map(Bytes::len).sum::<usize>();
                proposals.push(proposal);
            }
        }
        if !proposals.is_empty() {
            propose(&view, &followers, proposals, turn).await;
        }
    }
}

/// Waits for a turn in the window, which takes long without a quorum. Meanwhile it drops abandoned proposals,
/// which would otherwise hold memory and be executed late.
async fn turn(
    window: &Arc<Window>,
    next: &mut VecDeque<Proposal>,
    waiting: &mut mpsc::Receiver<Proposal>,
) -> Option<Turn> {
    loop {
        let turn = window.turn(waiting, next, |proposal| proposal.commands.len());
        if let Ok(turn) = timeout(PRUNE_INTERVAL, turn).await {
            return turn;
        }
        next.retain(|proposal| !proposal.answer.is_closed());
        while next.len() < PROPOSALS_MAX
            && let Ok(proposal) = waiting.try_recv()
        {
            if !proposal.answer.is_closed() {
                next.push_back(proposal);
            }
        }
    }
}

async fn propose(view: &View, followers: &Arc<Followers>, mut proposals: Vec<Proposal>, turn: Turn) {
    let Some(term) = view.leads_in() else { return answer_all(proposals, || Proposed::NotLeader) };
    let commands: Vec<Bytes> = match proposals.as_mut_slice() {
        [only] => only.commands.clone(),
        several => several.iter().flat_map(|proposal| proposal.commands.iter().cloned()).collect(),
    };
    let slot = turn.start(commands.len());
    let batch = Batch { time_ms: view.now_ms(), commands: commands.into() };
    let (responder, written) = ProgressResponder::complete_only();
    let Ok(()) = view.raft.client_write_ff(batch, Some(responder)).await else {
        // openraft stopped before accepting it.
        return answer_all(proposals, || Proposed::NotLeader);
    };
    let (mut changes, me) = (view.leader_changes(), view.me);
    let late_after = (2 * slot.last_took()).max(view.links.timers().rtt + LATE_AFTER);
    let followers = Arc::clone(followers);
    runtime::spawn(async move {
        // A deposed leader may not learn the outcome for a long time, so let the caller retry.
        let deposed = async {
            // An error means that the node is stopping.
            let another = |now: &Leader| now.node.is_some_and(|node| node != me);
            let _ = changes.wait_for(|now| now.term > term || now.term == term && another(now)).await;
            sleep(DEPOSED_GRACE).await;
        };
        let written = async {
            let mut written = std::pin::pin!(written);
            if let Ok(outcome) = timeout(late_after, &mut written).await {
                return outcome;
            }
            followers.hurry_all();
            written.await
        };
        let outcome = runtime::select! {
            outcome = written => outcome.ok(),
            () = deposed => None,
        };
        drop(slot);
        match outcome {
            Some(Ok(done)) => answer_applied(proposals, done.data),
            // Rejected before it was appended.
            Some(Err(ClientWriteError::ForwardToLeader(_))) => answer_all(proposals, || Proposed::NotLeader),
            // An entry that this log has discarded may still be committed from another.
            Some(Err(_)) | None => answer_all(proposals, || Proposed::Unknown("leadership was lost".into())),
        }
    });
}

fn answer_applied(proposals: Vec<Proposal>, responses: Responses) {
    let mut responses = responses.0.into_iter();
    for proposal in proposals {
        let own = responses.by_ref().take(proposal.commands.len()).collect();
        // The caller may have given up.
        let _ = proposal.answer.send(Proposed::Applied(own));
    }
}

fn answer_all(proposals: Vec<Proposal>, proposed: impl Fn() -> Proposed) {
    for proposal in proposals {
        // The caller may have given up.
        let _ = proposal.answer.send(proposed());
    }
}
