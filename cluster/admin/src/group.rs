//! The steps of a membership change: its checks, the proposal, and the configuration that results.
//!
//! [`Members`](crate::Members) takes them for an orchestrator, and a launcher takes them with the starts and stops of its
//! processes in between.

use std::sync::Arc;
use std::time::Duration;

use agora_net::HostPort;
use agora_proto::alarm::Kind;
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::{ChangeSeatRequest, RaftMember};
use agora_runtime::{ClusterConfig, Endpoint, Role};
use tokio::time::{Instant, sleep};

use crate::cluster_file::without_node;
use crate::copies::Copies;
use crate::discovery::{add_unlisted_voters, known_members};
use crate::error::ClusterError;
use crate::prober::Prober;
use crate::status::{ClusterStatus, ProcessStatus};
use crate::survey::Survey;

/// Time limit for a membership change to commit.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(60);
/// A group refuses a removal that would leave fewer nodes.
pub const VOTERS_MIN: usize = 3;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for undoing an addition whose outcome is unknown.
const UNDO_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a removal waits until no other node lists the member. One that is cut off from the group goes on listing it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// A group whose membership is being changed.
pub struct Group<'a> {
    /// Reaches its nodes.
    pub prober: &'a Prober,
    /// The cluster before the change.
    pub config: Arc<ClusterConfig>,
    /// Which group it is.
    pub role: Role,
    /// Whether a node is known not to run. A proposal skips it, since a frozen one would use up the time.
    pub is_stopped: Box<dyn Fn(&str) -> bool + Send + Sync + 'a>,
}

impl Group<'_> {
    /// The members that any of its nodes knows of, with repeats. Another machine's file may have added some.
    pub async fn known_members(&self) -> Vec<RaftMember> {
        known_members(self.prober, &self.config, self.role).await
    }

    /// Adds a running node as a learner.
    pub async fn add(&self, member_id: usize, node: &Endpoint) -> Result<(), ClusterError> {
        self.propose(addition(member_id, &node.name, &node.address), PROPOSAL_TIMEOUT).await
    }

    /// Like [`Self::add`], for a node that is discarded on failure. Tries to undo an addition of unknown outcome.
    pub async fn add_or_undo(&self, member_id: usize, node: &Endpoint) -> Result<(), ClusterError> {
        let proposed = self.add(member_id, node).await;
        // Never undo a refusal: the member id may belong to another node.
        if let Err(ClusterError::Undecided { .. }) = &proposed {
            let undo = ChangeSeatRequest { remove: true, ..addition(member_id, &node.name, &node.address) };
            if let Err(error) = self.propose(undo, UNDO_TIMEOUT).await {
                tracing::warn!(%error, "a node that was not added may be left in the group as a learner");
            }
        }
        proposed
    }

    /// Removes a live or dead member. Returns the configuration without it.
    pub async fn remove(&self, member_id: usize, name: &str) -> Result<ClusterConfig, ClusterError> {
        self.propose(removal(member_id, name), PROPOSAL_TIMEOUT).await?;
        let config = without_node(&self.config, self.role, name, member_id);
        // Nodes report a commit a little later. Until then, `status` and `health` would miss the removed one.
        let until = Instant::now() + REPORT_TIMEOUT;
        let is_listed = |members: Vec<RaftMember>| members.iter().any(|it| it.seat == member_id as u64);
        while Instant::now() < until && is_listed(known_members(self.prober, &config, self.role).await) {
            sleep(RETRY_INTERVAL).await;
        }
        Ok(config)
    }

    /// Checks that the other nodes form a quorum and are not known to lack its writes, so that wiping this one loses nothing.
    pub async fn check_quorum_without(&self, name: &str, status: &ClusterStatus) -> Result<(), ClusterError> {
        let mut status = status.clone();
        add_unlisted_voters(self.prober, &mut ClusterConfig::clone(&self.config), &mut status).await;
        let survey = Survey::of_status(self.prober, &status).await;
        status.processes.iter_mut().for_each(|node| node.stray |= survey.stray_because(&node.name).is_some());
        let others: Vec<_> =
            status.of_role(self.role).filter(|node| node.name != name && !node.stray).collect();
        let (ready, members) = (self.count_voting(&others).await, status.group_size(self.role));
        if ready <= members / 2 {
            return Err(ClusterError::GroupNeedsIt { name: name.to_owned(), ready, members });
        }
        let asked =
            status.of_role(self.role).map(|it| (it.role, &*it.name, it.answers().then_some(&it.address)));
        let (copies, _) = Copies::find(&self.config, Some(self.prober), asked.collect()).await;
        match copies.missed_directory(&status, self.role, name) {
            Some(path) => Err(ClusterError::HasMissedWrites { name: name.to_owned(), path: path.to_owned() }),
            None => Ok(()),
        }
    }

    /// A node whose directory is corrupt or deleted is not ready, but votes for as long as its peers reach it. Such
    /// nodes count only beside one that can send a snapshot.
    async fn count_voting(&self, nodes: &[&ProcessStatus]) -> usize {
        let is_impaired = |node: &ProcessStatus| {
            let takes_part =
                node.leader.is_some() || (node.roster.is_some() && node.outside_because.is_none());
            let is_learner = node.learners.iter().flatten().any(|name| *name == node.name);
            node.lasting_alarm().is_some() && !node.has(Kind::Stuck) && takes_part && !is_learner
        };
        let is_source = |node: &ProcessStatus| node.ready || (is_impaired(node) && !node.has(Kind::Damaged));
        let Some(source) = nodes.iter().find(|node| is_source(node)) else { return 0 };
        let links = self.prober.inspect(self.role, &source.address).await;
        let is_linked = |name: &String| {
            source.voters.as_ref().is_none_or(|voters| voters.contains(name))
                && links.as_ref().is_ok_and(|links| links.unreachable.iter().all(|link| link.member != *name))
        };
        nodes.iter().filter(|node| node.ready || (is_impaired(node) && is_linked(&node.name))).count()
    }

    /// Checks that peers could reach a node at `to`, and that no process has that address.
    pub fn check_destination(&self, name: &str, to: &HostPort) -> Result<(), ClusterError> {
        if !to.is_dialable() {
            return Err(ClusterError::NoAddress { address: to.clone() });
        }
        let Some((role, other, _)) = self.config.processes().find(|(.., at)| *at == to) else {
            return Ok(());
        };
        let (name, other, address) = (name.to_owned(), other.to_owned(), to.clone());
        Err(if other == name {
            ClusterError::AlreadyThere { name, address }
        } else if role == self.role && role != Role::Customer {
            ClusterError::AddressOfPeer { name, address, other }
        } else {
            ClusterError::AddressOfAnother { name, address, other }
        })
    }

    async fn propose(&self, request: ChangeSeatRequest, within: Duration) -> Result<(), ClusterError> {
        let running = || {
            let nodes = self.config.endpoints(self.role).iter().filter(|node| !(self.is_stopped)(&node.name));
            nodes.map(|node| (node.name.clone(), node.address.clone())).collect()
        };
        propose_in(Some(&self.config), self.prober, self.role, running, request, within).await
    }
}

/// Checks that the processes of this role can be added and removed.
pub fn check_changeable(role: Role) -> Result<(), ClusterError> {
    if role.is_group() { Ok(()) } else { Err(ClusterError::FixedMembers { role }) }
}

/// The group and the member id of a node that the file lists or, failing that, that its group knows.
pub async fn find_member(prober: &Prober, config: &ClusterConfig, name: &str) -> Option<(Role, usize)> {
    let listed = config.processes().find(|(_, other, _)| *other == name).map(|(role, ..)| role);
    for role in Role::GROUPS.into_iter().filter(|role| listed.is_none_or(|listed| listed == *role)) {
        let known = known_members(prober, config, role).await.into_iter().find(|member| member.name == name);
        let in_file =
            || config.members(role).into_iter().find(|(_, node)| node.name == name).map(|(id, _)| id);
        if let Some(id) = known.and_then(|member| member.seat.try_into().ok()).or_else(in_file) {
            return Some((role, id));
        }
    }
    None
}

/// The request that adds a learner.
pub fn addition(member_id: usize, name: &str, address: &HostPort) -> ChangeSeatRequest {
    let address = address.to_string();
    ChangeSeatRequest { seat: member_id as u64, name: name.into(), address, remove: false }
}

/// The request that removes a member.
pub fn removal(member_id: usize, name: &str) -> ChangeSeatRequest {
    ChangeSeatRequest { seat: member_id as u64, name: name.into(), address: String::new(), remove: true }
}

/// Proposes a change through each node in turn, until one reports the group's decision.
pub async fn propose(
    prober: &Prober,
    role: Role,
    nodes: impl Fn() -> Vec<(String, HostPort)>,
    request: ChangeSeatRequest,
    within: Duration,
) -> Result<(), ClusterError> {
    propose_in(None, prober, role, nodes, request, within).await
}

/// With a cluster file, it skips stray nodes. Those that know that they are stray refuse anyway.
async fn propose_in(
    config: Option<&ClusterConfig>,
    prober: &Prober,
    role: Role,
    nodes: impl Fn() -> Vec<(String, HostPort)>,
    request: ChangeSeatRequest,
    within: Duration,
) -> Result<(), ClusterError> {
    let (name, what) = (request.name.clone(), if request.remove { "removed from" } else { "added to" });
    let (until, mut why) = (Instant::now() + within, "none of its nodes is running".to_owned());
    let mut may_commit = false;
    while Instant::now() < until {
        let survey = match config {
            Some(config) => Survey::take(prober, config).await,
            None => Survey::default(),
        };
        if let Some(why) = survey.foreign_because(role).filter(|_| !may_commit) {
            return Err(ClusterError::GroupRefuses { name, what, why });
        }
        for (node, address) in nodes() {
            if node == name || Instant::now() >= until {
                continue;
            }
            if let Some(reason) = survey.stray_because(&node).or_else(|| survey.silent_because(&node)) {
                why = format!("{node}: {reason}");
                continue;
            }
            may_commit = true;
            why = match prober.change_seat(role, &address, request.clone()).await {
                Ok(reply) => match reply.outcome() {
                    Outcome::Done | Outcome::Learning => return Ok(()),
                    Outcome::Refused => {
                        return Err(ClusterError::GroupRefuses { name, what, why: reply.why });
                    }
                    Outcome::NotNow | Outcome::Unspecified => reply.why,
                },
                Err(why) => format!("{node}: {why}"),
            };
        }
        sleep(RETRY_INTERVAL).await;
    }
    Err(ClusterError::Undecided { name, what, waited: within, why })
}
