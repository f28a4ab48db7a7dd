//! Asks a group about its members and proposes changes, with or without a launcher.

use std::time::Duration;

use agora_net::HostPort;
use agora_process::{ClusterFile, Role};
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::status_reply::Group;
use agora_proto::database::{ChangeSeatRequest, RaftMember};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::error::ClusterError;
use crate::prober::Prober;

/// Time limit for a membership change to commit.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(60);
/// A group refuses a removal that would leave fewer nodes.
pub const VOTERS_MIN: usize = 3;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Checks that the processes of this role can be added and removed.
pub fn check_changeable(role: Role) -> Result<(), ClusterError> {
    if role.is_group() { Ok(()) } else { Err(ClusterError::FixedMembers { role }) }
}

/// The group and the member id of a node that the file lists or, failing that, that its group knows.
pub async fn find_member(prober: &Prober, file: &ClusterFile, name: &str) -> Option<(Role, usize)> {
    let listed = file.processes().find(|(_, other, _)| *other == name).map(|(role, ..)| role);
    for role in Role::GROUPS.into_iter().filter(|role| listed.is_none_or(|listed| listed == *role)) {
        let known = known_members(prober, file, role).await.into_iter().find(|member| member.name == name);
        let in_file = || file.members(role).into_iter().find(|(_, node)| node.name == name).map(|(id, _)| id);
        if let Some(id) = known.and_then(|member| member.seat.try_into().ok()).or_else(in_file) {
            return Some((role, id));
        }
    }
    None
}

/// The members that any of a group's nodes in the file knows of, with repeats.
pub async fn known_members(prober: &Prober, file: &ClusterFile, role: Role) -> Vec<RaftMember> {
    let nodes = file.endpoints(role).into_iter();
    let members = async |address: HostPort| match prober.node_status(role, &address).await.ok()?.group? {
        Group::Raft(raft) => Some(raft.members),
        Group::Broadcast(_) => Some(prober.inspect(role, &address).await?.members),
    };
    join_all(nodes.map(|node| members(node.host_port()))).await.into_iter().flatten().flatten().collect()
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
    let (name, what) = (request.name.clone(), if request.remove { "removed from" } else { "added to" });
    let (until, mut why) = (Instant::now() + within, "none of its nodes is running".to_owned());
    while Instant::now() < until {
        for (node, address) in nodes() {
            if node == name || Instant::now() >= until {
                continue;
            }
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
