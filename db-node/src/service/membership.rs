//! Forwards membership changes to the group.

use agora_group::GroupHandle;
use agora_group::raft::{Changed, MembershipChange, Roster, SeatChange};
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::{ChangeSeatReply, ChangeSeatRequest};
use tonic::Status;

pub(super) async fn change(
    group: &GroupHandle,
    roster: Option<&Roster>,
    request: ChangeSeatRequest,
) -> Result<ChangeSeatReply, Status> {
    let ChangeSeatRequest { seat, name, address, remove } = request;
    let invalid = Status::invalid_argument;
    let changed = match roster {
        Some(roster) => {
            roster.submit(MembershipChange::parse(seat, name, &address, remove).map_err(invalid)?).await
        }
        None => group.resize(SeatChange::parse(seat, name, &address, remove).map_err(invalid)?).await,
    };
    let (outcome, why) = match changed {
        Changed::Done => (Outcome::Done, String::new()),
        Changed::Learning => (Outcome::Learning, String::new()),
        Changed::Refused(why) => (Outcome::Refused, why),
        Changed::NotNow(why) => (Outcome::NotNow, why),
        Changed::Overloaded => return Err(Status::resource_exhausted("too many pending membership changes")),
    };
    Ok(ChangeSeatReply { outcome: outcome.into(), why })
}
