//! Decides whether a membership change is refused, already done, or to be made. The limits and messages are the
//! product group's.

use agora_net::HostPort;

use crate::raft::{Changed, SEATS_MAX, VOTERS_MIN};
use crate::status::RaftMember;

/// The outcome of an addition, or `None` if the member is to be enrolled.
pub(super) fn addition(members: &[RaftMember], id: usize, name: &str, address: &HostPort) -> Option<Changed> {
    let address = address.to_string();
    if let Some(same) = members.iter().find(|other| other.seat == id) {
        return Some(match same.name == name && same.address == address {
            true if same.votes => Changed::Done,
            true => Changed::Learning,
            false => belongs_to(same),
        });
    }
    let why = if let Some(other) = members.iter().find(|other| other.name == name || other.address == address)
    {
        format!("{:?} at {} already has member id {}", other.name, other.address, other.seat)
    } else if members.len() >= SEATS_MAX {
        format!("the group has {} members; the maximum is {SEATS_MAX}", members.len())
    } else {
        let other = members.iter().find(|other| !other.votes)?;
        format!("{:?} at {} is still being added: add one node at a time", other.name, other.address)
    };
    Some(Changed::Refused(why))
}

/// The outcome of a removal, or `None` if the member is to be retired. A member whose name is unknown matches any
/// name, unless an address is given.
pub(super) fn removal(
    members: &[RaftMember],
    id: usize,
    name: &str,
    address: Option<&HostPort>,
) -> Option<Changed> {
    let Some(leaving) = members.iter().find(|member| member.seat == id) else { return Some(Changed::Done) };
    let is_meant = match address {
        Some(address) => leaving.name == name && leaving.address == address.to_string(),
        None => leaving.name == name || leaving.name.is_empty(),
    };
    if !is_meant {
        return Some(belongs_to(leaving));
    }
    let left = members.iter().filter(|member| member.votes && member.seat != id).count();
    (leaving.votes && left < VOTERS_MIN).then(|| {
        Changed::Refused(format!(
            "{left} voters would be left, but tolerating one failure needs at least {VOTERS_MIN}"
        ))
    })
}

fn belongs_to(member: &RaftMember) -> Changed {
    Changed::Refused(format!("member id {} belongs to {:?} at {}", member.seat, member.name, member.address))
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
}
