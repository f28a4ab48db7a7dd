//! Member lists and requests to change them, with the policy that decides whether a change is refused, already done,
//! or to be made. How a change is committed is up to each protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agora_net::HostPort;
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::{ChangeSeatReply, ChangeSeatRequest};
use agora_storage::Directory;

use crate::peer::PeerOptions;

/// The maximum group size. Each further voter makes writes wait for more disks.
pub(crate) const GROUP_SIZE_MAX: usize = 9;
/// A removal must leave this many voters, the fewest that tolerate a failure.
pub const VOTERS_MIN: usize = 3;
/// Bounded because every snapshot and status includes the membership.
const NAME_BYTES_MAX: usize = 64;

/// The members of an existing group redial a node at least every 300 ms.
const REDIAL_ON_LOOPBACK: Duration = Duration::from_millis(400);
/// Across machines, their attempt may also be waiting for one that was down.
const REDIAL: Duration = Duration::from_secs(3);
/// Small enough to add to any instant.
const NEVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// The error for calls to a removed node.
pub const REMOVED: &str = "this node was removed from the group";
/// Why a node that its group does not list is not ready.
pub const UNKNOWN: &str = "the group does not know this node: it was removed, or has to be added first";

/// The members in a cluster file: name and address by member id.
pub type Peers = BTreeMap<usize, (String, HostPort)>;

/// What a member of either protocol starts from.
#[derive(Clone, Debug)]
pub struct MemberOptions {
    /// The cluster's name: peers of another cluster are refused.
    pub cluster: String,
    /// This member's id.
    pub me: usize,
    /// The members in the cluster file. The group's membership may have changed since.
    pub members: Peers,
    pub directory: Directory,
    /// Capacity of the command queue, and of the query queue. Further calls fail as overloaded.
    pub calls_max: usize,
    pub peers: PeerOptions,
}

/// How long an empty node listens before it takes part in a bootstrap. Within that time the members of an existing
/// group call it, and so reveal that its cluster file is stale. One that has set data aside knows that there is a group.
pub fn bootstrap_delay(file: &Peers, has_old_data: bool) -> Duration {
    if has_old_data {
        return NEVER;
    }
    if file.values().all(|(_, address)| address.is_loopback()) { REDIAL_ON_LOOPBACK } else { REDIAL }
}

/// A member of a group, under either protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMember {
    /// The member id.
    pub seat: usize,
    /// The node's name, or empty if none was recorded.
    pub name: String,
    /// The address of its services.
    pub address: String,
    /// Whether it is a voter rather than a learner.
    pub votes: bool,
}

/// A group's committed member list, under either protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The group id, unique to each bootstrap. 0 if unknown.
    pub group: u64,
    /// The list's log position plus one, or 0 while this node knows none.
    pub since: u64,
    /// All voters and learners.
    pub members: Vec<RaftMember>,
}

impl Members {
    pub fn new(group: u64, since: u64, members: Vec<RaftMember>) -> Members {
        Members { group, since, members }
    }
}

/// A request to add or remove a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipChange {
    pub id: usize,
    pub name: String,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The member id must never have been used.
    Add(HostPort),
    /// The name, and the address if given, guard against a mistaken id.
    Remove(Option<HostPort>),
}

/// The outcome of a membership change request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// The change is in effect.
    Done,
    /// The node is a learner, and will be promoted once it has caught up.
    Learning,
    /// The request was rejected, and had no effect.
    Refused(String),
    /// A transient failure. The change may still take effect, and may be retried.
    NotNow(String),
    /// Too many requests are pending. This one had no effect.
    Overloaded,
}

impl MembershipChange {
    /// Validates a request from the network.
    ///
    /// # Errors
    /// The member id, name or address is invalid.
    pub fn parse(id: u64, name: String, address: &str, remove: bool) -> Result<Self, String> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(format!("a node's name must have 1 to {NAME_BYTES_MAX} bytes"));
        }
        // A `NodeId` has 16 bits for the member id.
        let id = u16::try_from(id).map(usize::from).map_err(|_| format!("member id {id} is out of range"))?;
        let parsed = || address.parse::<HostPort>().map_err(|error| error.to_string());
        let action = match remove {
            false => Action::Add(parsed()?),
            true => Action::Remove((!address.is_empty()).then(parsed).transpose()?),
        };
        Ok(MembershipChange { id, name, action })
    }

    pub fn from_request(request: ChangeSeatRequest) -> Result<Self, String> {
        MembershipChange::parse(request.seat, request.name, &request.address, request.remove)
    }

    pub fn to_request(&self) -> ChangeSeatRequest {
        let (address, remove) = match &self.action {
            Action::Add(address) => (Some(address), false),
            Action::Remove(address) => (address.as_ref(), true),
        };
        let address = address.map(HostPort::to_string).unwrap_or_default();
        ChangeSeatRequest { seat: self.id as u64, name: self.name.clone(), address, remove }
    }
}

impl Changed {
    /// An overload becomes a transient failure, which a forwarding node retries.
    pub fn into_reply(self) -> ChangeSeatReply {
        let (outcome, why) = match self {
            Changed::Done => (Outcome::Done, String::new()),
            Changed::Learning => (Outcome::Learning, String::new()),
            Changed::Refused(why) => (Outcome::Refused, why),
            Changed::NotNow(why) => (Outcome::NotNow, why),
            Changed::Overloaded => (Outcome::NotNow, "too many pending membership changes".into()),
        };
        ChangeSeatReply { outcome: outcome.into(), why }
    }
}

/// The outcome of an addition, or `None` if the member is to be added. During a disk replacement,
/// `members` may have two nodes with one id.
pub fn addition(members: &[RaftMember], id: usize, name: &str, address: &HostPort) -> Option<Changed> {
    let address = address.to_string();
    if let Some(same) = members.iter().find(|other| other.seat == id) {
        return Some(match same.name == name && same.address == address {
            true if same.votes => Changed::Done,
            true => Changed::Learning,
            false => belongs_to(same),
        });
    }
    let conflicts =
        |other: &&RaftMember| other.address == address || (other.name == name && !name.is_empty());
    let count = count_ids(members.iter());
    let why = if let Some(other) = members.iter().find(conflicts) {
        format!("{:?} at {} already has member id {}", other.name, other.address, other.seat)
    } else if count >= GROUP_SIZE_MAX {
        format!("the group has {count} members; the maximum is {GROUP_SIZE_MAX}")
    } else {
        let other = members.iter().find(|other| !other.votes)?;
        format!("{:?} at {} is still being added: add one node at a time", other.name, other.address)
    };
    Some(Changed::Refused(why))
}

/// The outcome of a removal, or `None` if the member is to be removed. A member whose name is unknown matches any
/// name, unless an address is given.
pub fn removal(members: &[RaftMember], id: usize, name: &str, address: Option<&HostPort>) -> Option<Changed> {
    let Some(leaving) = members.iter().find(|member| member.seat == id) else { return Some(Changed::Done) };
    let is_meant = |node: &RaftMember| match address {
        Some(address) => node.name == name && node.address == address.to_string(),
        None => node.name == name || node.name.is_empty(),
    };
    if let Some(other) = members.iter().find(|node| node.seat == id && !is_meant(node)) {
        return Some(belongs_to(other));
    }
    let left = count_ids(members.iter().filter(|member| member.votes && member.seat != id));
    (leaving.votes && left < VOTERS_MIN).then(|| {
        Changed::Refused(format!(
            "{left} voters would be left, but tolerating one failure needs at least {VOTERS_MIN}"
        ))
    })
}

fn count_ids<'a>(nodes: impl Iterator<Item = &'a RaftMember>) -> usize {
    nodes.map(|node| node.seat).collect::<BTreeSet<_>>().len()
}

fn belongs_to(member: &RaftMember) -> Changed {
    Changed::Refused(format!("member id {} belongs to {:?} at {}", member.seat, member.name, member.address))
}

/// The cluster file gives this node another member id than its data has, because directories or nodes were reordered.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data in {directory} belongs to member {was}, but the cluster file makes this node member {now}: \
     each node needs its own directory, and nodes must stay in their original order in the file"
)]
pub struct AnotherPlace {
    directory: String,
    /// The member number in the data, counted from 1.
    was: usize,
    /// The member number in the cluster file.
    now: usize,
}

impl AnotherPlace {
    /// Checks `member` against the id that the group has recorded for this disk, if any.
    pub fn check(directory: &str, known: Option<usize>, member: usize) -> Result<(), AnotherPlace> {
        match known {
            Some(known) if known != member => {
                Err(AnotherPlace { directory: directory.to_owned(), was: known + 1, now: member + 1 })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(id: usize) -> HostPort {
        format!("10.0.0.1:{}", 100 + id).parse().unwrap()
    }

    fn group(voters: usize, learners: usize) -> Vec<RaftMember> {
        let member = |seat| RaftMember {
            seat,
            name: format!("customer-{seat}"),
            address: at(seat).to_string(),
            votes: seat < voters,
        };
        (0..voters + learners).map(member).collect()
    }

    fn assert_refused(outcome: Option<Changed>, expected: &str) {
        assert!(matches!(&outcome, Some(Changed::Refused(why)) if why.contains(expected)), "{outcome:?}");
    }

    #[test]
    fn changes_are_idempotent() {
        let add = |members: &[RaftMember]| addition(members, 3, "customer-3", &at(3));
        let outcomes = [add(&group(3, 0)), add(&group(3, 1)), add(&group(4, 0))];
        assert_eq!(outcomes, [None, Some(Changed::Learning), Some(Changed::Done)]);
        let remove = |members: &[RaftMember]| removal(members, 3, "customer-3", Some(&at(3)));
        assert_eq!([remove(&group(4, 0)), remove(&group(3, 0))], [None, Some(Changed::Done)]);
    }

    #[test]
    fn conflicting_additions_are_refused() {
        let three = group(3, 0);
        assert_refused(
            addition(&three, 2, "customer-3", &at(3)),
            "id 2 belongs to \"customer-2\" at 10.0.0.1:102",
        );
        assert_refused(addition(&three, 3, "customer-1", &at(3)), "already has member id 1");
        assert_refused(addition(&three, 3, "customer-3", &at(1)), "already has member id 1");
        assert_refused(addition(&group(9, 0), 9, "customer-9", &at(9)), "the maximum is 9");
        assert_refused(addition(&group(3, 1), 4, "customer-4", &at(4)), "is still being added");
        assert_eq!(addition(&group(1, 0), 1, "customer-1", &at(1)), None);
    }

    #[test]
    fn a_removal_must_match_its_member_and_leave_three_voters() {
        assert_refused(removal(&group(4, 0), 2, "customer-3", None), "id 2 belongs to");
        assert_refused(removal(&group(4, 0), 2, "customer-2", Some(&at(3))), "id 2 belongs to");
        assert_refused(removal(&group(3, 1), 2, "customer-2", None), "2 voters would be left");
        assert_eq!(removal(&group(1, 1), 1, "customer-1", None), None, "a learner can always go");
    }

    #[test]
    fn two_disks_of_one_member_count_once_and_both_must_match_a_removal() {
        let replacing = |voters| [group(voters, 0), group(1, 0)].concat();
        assert_eq!(addition(&replacing(8), 8, "customer-8", &at(8)), None);
        assert_refused(removal(&replacing(3), 2, "customer-2", None), "2 voters would be left");
        let mut moved = replacing(4);
        moved[4].address = at(9).to_string();
        assert_refused(removal(&moved, 0, "customer-0", Some(&at(0))), "at 10.0.0.1:109");
    }

    #[test]
    fn invalid_requests_are_rejected() {
        let parse = |id, name: &str, address: &str, remove| {
            MembershipChange::parse(id, name.into(), address, remove).map(drop)
        };
        for remove in [false, true] {
            assert_eq!(parse(65_535, "x", "10.0.0.1:1", remove), Ok(()));
            assert!(parse(1 << 16, "x", "10.0.0.1:1", remove).is_err());
            assert!(parse(1, "x", "nowhere", remove).is_err());
            assert!(parse(1, "", "10.0.0.1:1", remove).is_err());
            assert_eq!(parse(1, &"x".repeat(64), "10.0.0.1:1", remove), Ok(()));
            assert!(parse(1, &"ä".repeat(33), "10.0.0.1:1", remove).is_err());
        }
        assert_eq!((parse(1, "x", "", true), parse(1, "x", "", false).is_err()), (Ok(()), true));
    }
}
