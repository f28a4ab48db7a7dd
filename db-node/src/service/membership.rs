//! Forwards membership changes to the group.

use agora_group::raft::{Changed, MembershipChange, Roster};
use agora_proto::database::change_seat_reply::Outcome;
use agora_proto::database::{ChangeSeatReply, ChangeSeatRequest};
use tonic::Status;

pub(super) async fn change(
    roster: Option<&Roster>,
    request: ChangeSeatRequest,
) -> Result<ChangeSeatReply, Status> {
    let change = parse(request).map_err(Status::invalid_argument)?;
    let changed = match roster {
        Some(roster) => roster.submit(change).await,
        None => Changed::Refused("the members of this group are fixed".into()),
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

fn parse(request: ChangeSeatRequest) -> Result<MembershipChange, String> {
    let ChangeSeatRequest { seat, name, address, remove } = request;
    MembershipChange::parse(seat, name, &address, remove)
}
