//! Membership change requests, their outcomes, and their wire encoding.

use std::net::SocketAddr;

use agora_net::Address;
use agora_proto::raft as pb;
use agora_proto::raft::change_seat_reply::Outcome as PbOutcome;

/// Bounded because every snapshot and status includes the membership.
const NAME_BYTES_MAX: usize = 64;

/// A request to add or remove a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeatChange {
    /// Adds a member.
    Add {
        /// A member id that was never used.
        seat: usize,
        /// The node's name.
        name: String,
        /// The address of its services.
        address: SocketAddr,
    },
    /// Removes a member. Name and address guard against a mistaken id.
    Remove {
        /// The member id.
        seat: usize,
        /// The expected name.
        name: String,
        /// The expected address, if it is to be checked.
        address: Option<SocketAddr>,
    },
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

impl SeatChange {
    /// Validates a request from the network.
    ///
    /// # Errors
    /// The member id, name or address is invalid.
    pub fn parse(seat: u64, name: String, address: &str, remove: bool) -> Result<SeatChange, String> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(format!("a node's name must have 1 to {NAME_BYTES_MAX} bytes"));
        }
        // A `NodeId` has 16 bits for the member id.
        let seat =
            u16::try_from(seat).map(usize::from).map_err(|_| format!("member id {seat} is out of range"))?;
        let parsed = || address.parse::<Address>().map(SocketAddr::from).map_err(|error| error.to_string());
        if !remove {
            return Ok(SeatChange::Add { seat, name, address: parsed()? });
        }
        let address = if address.is_empty() { None } else { Some(parsed()?) };
        Ok(SeatChange::Remove { seat, name, address })
    }
}

pub(crate) fn from_request(request: pb::ChangeSeat) -> Result<SeatChange, String> {
    let pb::ChangeSeat { seat, name, address, remove } = request;
    SeatChange::parse(seat, name, &address, remove)
}

pub(crate) fn to_pb(change: &SeatChange) -> pb::ChangeSeat {
    let (seat, name, address, remove) = match change {
        SeatChange::Add { seat, name, address } => (seat, name, Some(address), false),
        SeatChange::Remove { seat, name, address } => (seat, name, address.as_ref(), true),
    };
    let address = address.map(|address| Address(*address).to_string()).unwrap_or_default();
    pb::ChangeSeat { seat: *seat as u64, name: name.clone(), address, remove }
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
        let add =
            SeatChange::Add { seat: 5, name: "product-6".into(), address: ([10, 0, 0, 1], 7206).into() };
        let remove = |address| SeatChange::Remove { seat: 2, name: "product-3".into(), address };
        for change in [add, remove(None), remove(Some(([10, 0, 0, 1], 7203).into()))] {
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
        let parse = |seat, name: &str, address: &str, remove| {
            SeatChange::parse(seat, name.into(), address, remove).map(drop)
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
