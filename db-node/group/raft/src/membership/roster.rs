//! Online membership changes by joint consensus: one member at a time, and idempotent.
//!
//! Any member forwards a request to the leader. Rejections and no-ops write nothing, so to keep them
//! linearizable the leader first runs ReadIndex and checks that its membership is committed.
//!
//! **Adding.** The new node starts with an empty directory and a cluster file that lists it. It does not
//! bootstrap, because its peers report a group. The leader asks it for its [`NodeId`], which includes the
//! disk id, and adds it as a learner. Members link to it once their log lists it (`address_book`), and any
//! leader promotes it when it has caught up (`reconcile`).
//!
//! **Removing.** The name must match, since two operators may have picked the same id. The node may be dead,
//! but the remaining voters must have a healthy quorum. A leader transfers leadership first.
//!
//! A removed node gets no more entries, so its own log may never show the removal. It finds out from the
//! reply to its next pre-vote, then stops campaigning and serving, and reports that in its status.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use agora_group_replica::handle::Resize;
use agora_group_replica::membership::{Action, Changed, MembershipChange, addition, removal};
use agora_net::HostPort;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use futures::future::{BoxFuture, join_all};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{Mutex, MutexGuard, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::change::{from_pb, to_pb};
use crate::election::transfer::transfer_leadership;
use crate::requests::proposer::Proposer;
use crate::requests::read_index::ReadIndex;
use crate::rpc::Rpc;
use crate::types::{Member, Membership, Metrics, NodeId, nodes};
use crate::view::{View, has_caught_up};

/// Concurrent change requests.
const REQUESTS_MAX: usize = 8;
const TRANSFER_BACKOFF_MIN: Duration = Duration::from_millis(500);
const TRANSFER_BACKOFF_MAX: Duration = Duration::from_secs(8);
/// How long a request is retried, including the wait for a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the leader waits for a change. openraft completes or abandons it by itself.
const STEP_TIMEOUT: Duration = Duration::from_secs(8);
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);
const IN_PROGRESS: &str = "another membership change is in progress";
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Exponential backoff between leadership transfers, each of which pauses writes.
#[derive(Debug, Default)]
struct Backoff {
    pause: Duration,
    until: Option<Instant>,
}

impl Backoff {
    /// Whether an attempt is due. If so, doubles the delay before the next one.
    fn is_due(&mut self, now: Instant) -> bool {
        let is_due = self.until.is_none_or(|until| now >= until);
        if is_due {
            // After a long gap, this is a new removal.
            if self.until.is_some_and(|until| now > until + TRANSFER_BACKOFF_MAX) {
                self.pause = Duration::ZERO;
            }
            self.pause = (self.pause * 2).clamp(TRANSFER_BACKOFF_MIN, TRANSFER_BACKOFF_MAX);
            self.until = Some(now + self.pause);
        }
        is_due
    }
}

/// Adds and removes members. Cheap to clone.
#[derive(Clone)]
pub struct Roster {
    view: View,
    proposer: Proposer,
    read_index: ReadIndex,
    permits: Arc<Semaphore>,
    backoff: Arc<parking_lot::Mutex<Backoff>>,
    change_lock: Arc<Mutex<()>>,
}

impl std::fmt::Debug for Roster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Roster of node {}", self.view.me)
    }
}

impl Resize for Roster {
    /// Boxed, so that the caller's crate does not compile openraft's membership code again.
    fn submit(&self, change: MembershipChange) -> BoxFuture<'_, Changed> {
        Box::pin(self.submit_to_leader(change))
    }
}

impl Roster {
    pub(crate) fn new(view: View, proposer: Proposer, read_index: ReadIndex) -> Roster {
        let permits = Arc::new(Semaphore::new(REQUESTS_MAX));
        let (backoff, change_lock) = (Arc::default(), Arc::default());
        Roster { view, proposer, read_index, permits, backoff, change_lock }
    }

    /// Serializes this node's membership changes.
    pub(crate) async fn change_lock(&self) -> MutexGuard<'_, ()> {
        self.change_lock.lock().await
    }

    pub(crate) async fn transfer_leadership(&self) {
        transfer_leadership(&self.view, &self.proposer).await;
    }

    /// Transfers leadership, unless this node is backing off.
    pub(crate) async fn step_down(&self) {
        if !self.backoff.lock().is_due(Instant::now()) {
            return;
        }
        self.transfer_leadership().await;
        if !self.view.leads() {
            *self.backoff.lock() = Backoff::default();
        }
    }

    /// Sends a change to the leader, and retries transient failures for about ten seconds.
    pub async fn submit(&self, change: MembershipChange) -> Changed {
        Resize::submit(self, change).await
    }

    async fn submit_to_leader(&self, change: MembershipChange) -> Changed {
        let Ok(_permit) = self.permits.try_acquire() else { return Changed::Overloaded };
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let why = match self.try_change(&change).await {
                Changed::NotNow(why) => why,
                decided => return decided,
            };
            if Instant::now() >= deadline {
                return Changed::NotNow(why);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn try_change(&self, change: &MembershipChange) -> Changed {
        match self.view.leader() {
            None => Changed::NotNow("no leader is known".into()),
            Some(leader) if leader == self.view.me => self.change_as_leader(change).await,
            Some(leader) => {
                let request = Request::ChangeSeat(to_pb(change));
                match timeout(REQUEST_TIMEOUT, self.view.links.request(leader, request)).await {
                    Ok(Ok(Reply::ChangeSeat(reply))) => from_pb(reply),
                    Ok(Ok(_)) => Changed::NotNow("unexpected reply from the leader".into()),
                    Ok(Err(error)) => Changed::NotNow(error.to_string()),
                    Err(_) => Changed::NotNow("the leader does not answer".into()),
                }
            }
        }
    }

    /// Handles a request that a peer has forwarded.
    pub(crate) async fn handle_forwarded(&self, change: &MembershipChange) -> Changed {
        let Ok(_permit) = self.permits.try_acquire() else { return Changed::Overloaded };
        self.change_as_leader(change).await
    }

    /// Makes the change if this node leads, waiting up to [`STEP_TIMEOUT`].
    async fn change_as_leader(&self, change: &MembershipChange) -> Changed {
        let made = async {
            let _guard = self.change_lock().await;
            if let Err(why) = self.read_barrier().await {
                return Changed::NotNow(why);
            }
            match change.action.clone() {
                Action::Add(address) => self.add(change.id, &change.name, address).await,
                Action::Remove(address) => self.remove(change.id, &change.name, address).await,
            }
        };
        let changed = timeout(STEP_TIMEOUT, made).await;
        let changed = changed.unwrap_or_else(|_| Changed::NotNow("it is still in progress".into()));
        tracing::info!(?change, ?changed, "received a membership change request");
        changed
    }

    /// Confirms leadership by ReadIndex, and checks that the membership is committed.
    async fn read_barrier(&self) -> Result<(), String> {
        if !self.view.leads() {
            return Err("the contacted node is no longer the leader".into());
        }
        let confirmed = timeout(READ_INDEX_TIMEOUT, self.read_index.as_leader()).await.ok().flatten();
        let index = confirmed.ok_or("the contacted node can't confirm its leadership with a majority")?;
        let mut changes = self.view.raft.metrics();
        let is_applied = |metrics: &Metrics| metrics.last_applied.map_or(0, |id| id.index) >= index;
        let applied =
            changes.wait_until(|metrics| metrics.running_state.is_err() || is_applied(metrics)).await;
        let metrics = applied.map_err(|_| "the contacted node is stopping")?;
        match metrics.running_state.is_ok() && *metrics.membership_config.log_id() <= metrics.last_applied {
            true => Ok(()),
            false => Err(IN_PROGRESS.into()),
        }
    }

    fn membership(&self) -> Membership {
        self.view.metrics().membership_config.membership().clone()
    }

    async fn add(&self, id: usize, name: &str, address: HostPort) -> Changed {
        let membership = self.membership();
        let info = Member { name: name.to_owned(), address: address.to_string() };
        if let Some(decided) = admission(&membership, id, name, &address) {
            return decided;
        }
        let node = match self.view.links.identify(id, address).await {
            Ok(node) => node,
            Err(why) => {
                let address = info.address;
                return Changed::NotNow(format!("no node with member id {id} answers at {address}: {why}"));
            }
        };
        match self.view.raft.add_learner(node, info, false).await {
            Ok(_) => Changed::Learning,
            Err(error) => Changed::NotNow(error.to_string()),
        }
    }

    async fn remove(&self, id: usize, name: &str, address: Option<HostPort>) -> Changed {
        let membership = self.membership();
        let Some(voters) = uniform_voters(&membership) else { return in_progress() };
        if let Some(decided) = removal(&nodes(&membership), id, name, address.as_ref()) {
            return decided;
        }
        let with_id = |node: &NodeId| node.member() == id;
        let learners: BTreeSet<NodeId> = membership.non_write_voter_ids().filter(with_id).collect();
        let (leaving, staying): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            voters.iter().copied().partition(with_id);
        let votes = !leaving.is_empty();
        if votes {
            let (responsive, caught_up) = self.probe(&staying).await;
            if let Some(rejection) = check_remaining_quorum(staying.len(), responsive, caught_up) {
                return rejection;
            }
            if self.view.me.member() == id {
                self.step_down().await;
                return Changed::NotNow(
                    "the leader is being removed and is transferring leadership first".into(),
                );
            }
        }
        // Learners first, or `reconcile` would promote one that is left behind.
        if !learners.is_empty() {
            let forgotten =
                self.view.raft.change_membership(ChangeMembers::RemoveNodes(learners), true).await;
            if let Err(error) = forgotten {
                return Changed::NotNow(error.to_string());
            }
        }
        if votes {
            // Remove by id rather than replace the set, which may have changed meanwhile.
            let left = self.view.raft.change_membership(ChangeMembers::RemoveVoters(leaving), false).await;
            if let Err(error) = left {
                return Changed::NotNow(error.to_string());
            }
        }
        Changed::Done
    }

    /// Counts the nodes that respond, and those of them that have caught up.
    async fn probe(&self, nodes: &BTreeSet<NodeId>) -> (usize, usize) {
        let asked = nodes.iter().map(async |node| {
            if *node == self.view.me {
                return (true, true);
            }
            let answers = self.view.links.responds(*node, PROBE_TIMEOUT).await;
            (answers, answers && has_caught_up(&self.view.metrics(), *node))
        });
        let probed = join_all(asked).await;
        let count = |is: fn(&(bool, bool)) -> bool| probed.iter().filter(|node| is(node)).count();
        (count(|(answers, _)| *answers), count(|(_, caught_up)| *caught_up))
    }
}

/// Rejects a removal that the remaining voters could not commit, since it would block all later changes. Lag
/// is only a transient failure: a new leader does not know its followers' progress yet.
fn check_remaining_quorum(left: usize, responsive: usize, caught_up: usize) -> Option<Changed> {
    if caught_up > left / 2 {
        None
    } else if responsive > left / 2 {
        Some(Changed::NotNow(format!("only {caught_up} of the {left} remaining voters are up to date")))
    } else {
        Some(Changed::Refused(format!(
            "of the {left} remaining voters, only {responsive} answer: no majority"
        )))
    }
}

fn in_progress() -> Changed {
    Changed::NotNow(IN_PROGRESS.into())
}

/// The voters, or `None` during joint consensus.
fn uniform_voters(membership: &Membership) -> Option<&BTreeSet<NodeId>> {
    match membership.get_joint_config().as_slice() {
        [voters] => Some(voters),
        _ => None,
    }
}

/// The outcome of an addition, or `None` if the member is to be added.
fn admission(membership: &Membership, id: usize, name: &str, address: &HostPort) -> Option<Changed> {
    match uniform_voters(membership) {
        Some(_) => addition(&nodes(membership), id, name, address),
        None => Some(in_progress()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn info(id: u64) -> Member {
        Member { name: format!("product-{id}"), address: format!("10.0.0.1:{}", id + 100) }
    }

    fn membership(configs: &[&[u64]], learners: &[u64]) -> Membership {
        let node = |id: &u64| NodeId::from(id << 48 | 7);
        let voters = configs.iter().map(|config| config.iter().map(node).collect()).collect();
        let all = configs.iter().copied().flatten().chain(learners);
        Membership::new(voters, all.map(|id| (node(id), info(*id))).collect::<BTreeMap<_, _>>()).unwrap()
    }

    fn decided(membership: &Membership, id: usize, info: &Member) -> Option<Changed> {
        admission(membership, id, &info.name, &info.address.parse().unwrap())
    }

    fn identity_mismatch(
        membership: &Membership,
        id: usize,
        name: &str,
        address: Option<HostPort>,
    ) -> Option<String> {
        match removal(&nodes(membership), id, name, address.as_ref()) {
            Some(Changed::Refused(why)) if why.contains("belongs to") => Some(why),
            _ => None,
        }
    }

    fn refusal(membership: &Membership, id: usize, info: &Member) -> String {
        match decided(membership, id, info) {
            Some(Changed::Refused(why)) => why,
            other => panic!("not refused: {other:?}"),
        }
    }

    #[test]
    fn adding_a_member_is_idempotent() {
        let group = membership(&[&[0, 1, 2]], &[]);
        assert_eq!(decided(&group, 3, &info(3)), None);
        assert_eq!(decided(&group, 2, &info(2)), Some(Changed::Done));
        assert_eq!(decided(&membership(&[&[0, 1, 2]], &[3]), 3, &info(3)), Some(Changed::Learning));
    }

    #[test]
    fn conflicting_additions_are_rejected_with_a_reason() {
        let group = membership(&[&[0, 1, 2]], &[]);
        assert!(
            refusal(&group, 2, &info(3)).contains("member id 2 belongs to \"product-2\" at 10.0.0.1:102")
        );
        assert!(refusal(&group, 3, &info(1)).contains("already has member id 1"));
        let same_name = Member { address: "10.0.0.9:1".into(), ..info(1) };
        assert!(refusal(&group, 3, &same_name).contains("already has member id 1"));
        let full = membership(&[&[0, 1, 2, 3, 4, 5, 6, 7, 8]], &[]);
        assert!(refusal(&full, 9, &info(9)).contains("the maximum is 9"));
        let busy = membership(&[&[0, 1, 2]], &[3]);
        assert!(refusal(&busy, 4, &info(4)).contains("\"product-3\" at 10.0.0.1:103 is still being added"));
    }

    #[test]
    fn a_removal_needs_a_responsive_and_caught_up_quorum() {
        for (left, responsive, caught_up) in [(3, 3, 3), (3, 2, 2), (4, 3, 3), (5, 5, 3)] {
            assert_eq!(check_remaining_quorum(left, responsive, caught_up), None);
        }
        for (left, responsive, caught_up) in [(3, 3, 1), (3, 2, 1), (4, 4, 2)] {
            assert!(matches!(check_remaining_quorum(left, responsive, caught_up), Some(Changed::NotNow(_))));
        }
        for (left, responsive, caught_up) in [(3, 1, 1), (4, 2, 2), (4, 2, 1)] {
            assert!(matches!(check_remaining_quorum(left, responsive, caught_up), Some(Changed::Refused(_))));
        }
    }

    #[test]
    fn failed_leadership_transfers_back_off() {
        let (begun, mut backoff) = (Instant::now(), Backoff::default());
        let tried = (0..600_u64).filter(|at| backoff.is_due(begun + Duration::from_millis(at * 100)));
        assert_eq!(tried.collect::<Vec<_>>(), [0, 5, 15, 35, 75, 155, 235, 315, 395, 475, 555]);
        let later = (1000..1020_u64).filter(|at| backoff.is_due(begun + Duration::from_millis(at * 100)));
        assert_eq!(later.collect::<Vec<_>>(), [1000, 1005, 1015], "the backoff resets after a long gap");
    }

    #[test]
    fn no_change_starts_during_joint_consensus() {
        let joint = membership(&[&[0, 1, 2], &[0, 1, 2, 3]], &[]);
        assert!(matches!(decided(&joint, 4, &info(4)), Some(Changed::NotNow(_))));
    }

    #[test]
    fn a_removal_must_match_name_and_address() {
        let mut group = membership(&[&[0, 1, 2]], &[3]);
        let at = |port: u16| Some(HostPort::from(([10, 0, 0, 1], port)));
        for (id, name, address) in
            [(2, "product-2", None), (3, "product-3", at(103)), (4, "nobody", None), (4, "nobody", at(104))]
        {
            assert_eq!(identity_mismatch(&group, id, name, address), None, "{id}");
        }
        for (id, name, address) in
            [(2, "product-3", None), (2, "product-2", at(103)), (3, "product-4", at(103))]
        {
            let why = identity_mismatch(&group, id, name, address).unwrap();
            assert!(why.contains(&format!("member id {id} belongs to \"product-{id}\"")), "{why}");
        }
        // A member without a recorded name.
        let nameless = NodeId::from(1_u64 << 48 | 9);
        let info = Member { name: String::new(), address: "10.0.0.1:101".into() };
        group =
            Membership::new(vec![BTreeSet::from([nameless])], BTreeMap::from([(nameless, info)])).unwrap();
        assert_eq!(identity_mismatch(&group, 1, "product-1", None), None);
        assert!(identity_mismatch(&group, 1, "product-1", at(101)).is_some());
    }
}
