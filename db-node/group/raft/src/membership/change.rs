//! The wire encoding of a membership change that is forwarded to the leader, and of its outcome.

use agora_group_replica::membership::{Changed, MembershipChange};
use agora_proto::database::ChangeSeatRequest;
use agora_proto::raft as pb;
use agora_proto::raft::change_seat_reply::Outcome as PbOutcome;

pub(crate) fn from_request(request: pb::ChangeSeat) -> Result<MembershipChange, String> {
    let pb::ChangeSeat { seat, name, address, remove } = request;
    MembershipChange::parse(seat, name, &address, remove)
}

pub(crate) fn to_pb(change: &MembershipChange) -> pb::ChangeSeat {
    let ChangeSeatRequest { seat, name, address, remove } = change.to_request();
    pb::ChangeSeat { seat, name, address, remove }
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
    use agora_group_replica::membership::Action;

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
}
