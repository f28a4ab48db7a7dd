//! Membership change requests, their outcomes, and their wire encoding.

use agora_net::HostPort;
use agora_proto::raft as pb;
use agora_proto::raft::change_seat_reply::Outcome as PbOutcome;

/// Bounded because every snapshot and status includes the membership.
const NAME_BYTES_MAX: usize = 64;

/// A request to add or remove a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipChange {
    pub(crate) id: usize,
    pub(crate) name: String,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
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
}

pub(crate) fn from_request(request: pb::ChangeSeat) -> Result<MembershipChange, String> {
    let pb::ChangeSeat { seat, name, address, remove } = request;
    MembershipChange::parse(seat, name, &address, remove)
}

pub(crate) fn to_pb(change: &MembershipChange) -> pb::ChangeSeat {
    let (address, remove) = match &change.action {
        Action::Add(address) => (Some(address), false),
        Action::Remove(address) => (address.as_ref(), true),
    };
    let address = address.map(HostPort::to_string).unwrap_or_default();
    pb::ChangeSeat { seat: change.id as u64, name: change.name.clone(), address, remove }
}

pub(crate) fn from_pb(reply: pb::ChangeSeatReply) -> Changed {
    match reply.outcome() {
        PbOutcome::Done => Changed::Done,
        PbOutcome::Learning => Changed::Learning,
        PbOutcome::Refused => Changed::Refused(reply.why),
        PbOutcome::NotNow | PbOutcome::Unspecified => Changed::NotNow(reply.why),
    }
}

pub(crate) fn reply(changed: Changed) -> pb::ChangeSeatReply {
    let (outcome, why) = match changed {
        Changed::Done => (PbOutcome::Done, String::new()),
        Changed::Learning => (PbOutcome::Learning, String::new()),
        Changed::Refused(why) => (PbOutcome::Refused, why),
        Changed::NotNow(why) => (PbOutcome::NotNow, why),
        // The forwarding node retries.
        Changed::Overloaded => {
            (PbOutcome::NotNow, "the leader has too many pending membership changes".into())
        }
    };
    pb::ChangeSeatReply { outcome: outcome.into(), why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_outcomes_round_trip() {
        let at = |text: &str| text.parse().unwrap();
        for action in
            [Action::Add(at("db6:7206")), Action::Remove(None), Action::Remove(Some(at("10.0.0.1:7203")))]
        {
            let change = MembershipChange { id: 5, name: "product-6".into(), action };
            assert_eq!(from_request(to_pb(&change)).unwrap(), change);
        }
        for changed in
            [Changed::Done, Changed::Learning, Changed::Refused("a".into()), Changed::NotNow("b".into())]
        {
            assert_eq!(from_pb(reply(changed.clone())), changed);
        }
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
