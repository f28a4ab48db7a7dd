//! Raft's messages in one line each, for traces. A member is `m` and its id, as in the broadcast's lines.

use agora_group_replica::peer::{Lane, Payload};
use agora_proto::raft as pb;
use agora_proto::raft::append_reply::Outcome;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use agora_runtime::recorder::Class::{Protocol, ReadRound, Routine};
use agora_runtime::recorder::{self, Label, command_ids, label};
use openraft::EntryPayload;

use crate::log::change::position;
use crate::rpc;
use crate::types::{Entry, NodeId};

pub(crate) fn describe(payload: Payload<'_>) -> Option<Label> {
    let decode = |request: &bytes::Bytes| rpc::decode_request(request.clone()).ok()?.body;
    match payload {
        Payload::Message(_) => None,
        Payload::Request(bytes, lane) => Some(request(&decode(bytes)?, lane)),
        Payload::Reply { request, reply: bytes } => {
            Some(reply(&decode(request)?, rpc::decode(bytes.clone()).ok()?))
        }
    }
}

fn request(request: &Request, lane: Lane) -> Label {
    let campaign = |it: &pb::VoteRequest| {
        let last = it.last.unwrap_or_default();
        format!(" for term {}, log up to entry {} of term {}", term(it.vote), last.index, last.term)
    };
    match request {
        Request::Append(append) => {
            // An empty append on the bulk lane announces a commit, or probes a follower's log.
            let (class, what) = match entries(append) {
                None if lane == Lane::Control => (Routine, "heartbeat".to_owned()),
                entries => (Protocol, entries.unwrap_or_else(|| "no entries".to_owned())),
            };
            let committed =
                append.leader_commit.map(|it| format!(", commit index {}", it.index)).unwrap_or_default();
            Label {
                entries: recorder::entries(
                    append.entries.iter().filter_map(|it| Some(position(it.log_id?.index))),
                ),
                ..label(class, "Append", format_args!(" {what} in term {}{committed}", term(append.vote)))
            }
        }
        Request::PreVote(it) => label(Protocol, "PreVote", campaign(it)),
        Request::Vote(it) => Label { era: term(it.vote), ..label(Protocol, "Vote", campaign(it)) },
        Request::Forward(it) => Label {
            commands: command_ids(&it.commands),
            ..label(Protocol, "Forward", format_args!(" a batch of {}", it.commands.len()))
        },
        Request::ReadIndex(_) => label(ReadRound, "ReadIndex", ""),
        Request::ConfirmLeader(it) => {
            label(ReadRound, "ConfirmLeader", format_args!(" of term {}", term(it.vote)))
        }
        Request::TransferLeader(it) => {
            label(Protocol, "TransferLeader", format_args!(" to m{}", NodeId::from(it.to).member()))
        }
        Request::Snapshot(_) => label(Protocol, "Snapshot", " chunk"),
        Request::ChangeSeat(it) => label(Protocol, "ChangeSeat", format_args!(" of m{}", it.seat)),
        Request::Probe(_) => label(Routine, "Probe", ""),
    }
}

fn reply(request: &Request, reply: Reply) -> Label {
    let asked = self::request(request, Lane::Control);
    let verdict = |is_granted| if is_granted { ": granted" } else { ": refused" }.to_owned();
    let mut stored = 0;
    let (class, details) = match (request, reply) {
        (Request::Append(append), Reply::Append(reply)) => match reply.outcome {
            Some(Outcome::Conflict(_)) => (Protocol, ": the logs do not match".to_owned()),
            Some(Outcome::HigherVote(vote)) => (Protocol, format!(": term {} has begun", vote.term)),
            _ => {
                stored = asked.entries.map_or(0, |it| it.last);
                (asked.class(), entries(append).map(|it| format!(": stored {it}")).unwrap_or_default())
            }
        },
        (_, Reply::Vote(it)) => (Protocol, verdict(it.granted)),
        (_, Reply::PreVote(it)) => (Protocol, verdict(it.reply.is_some_and(|it| it.granted))),
        (_, Reply::ConfirmLeader(it)) => (ReadRound, verdict(it.confirmed)),
        (_, Reply::ReadIndex(pb::ReadIndexReply { index: Some(index) })) => {
            (ReadRound, format!(": entry {index}"))
        }
        (_, Reply::Forward(it)) => (Protocol, format!(": {:?}", it.outcome())),
        _ => (asked.class(), String::new()),
    };
    Label { commands: asked.commands, stored, ..label(class, &(asked.kind + "Reply"), details) }
}

pub(crate) fn commit(entry: &Entry) -> Label {
    let (index, era) = (entry.log_id.index, entry.log_id.leader_id.term);
    let commands = match &entry.payload {
        EntryPayload::Normal(batch) => command_ids(batch.commands.iter()),
        EntryPayload::Blank | EntryPayload::Membership(_) => Vec::new(),
    };
    let entries = recorder::entries([position(index)].into_iter());
    Label {
        commands,
        entries,
        era,
        ..label(Protocol, "Commit", format_args!(" entry {index} of term {era}"))
    }
}

fn term(vote: Option<pb::Vote>) -> u64 {
    vote.unwrap_or_default().term
}

fn entries(append: &pb::AppendEntries) -> Option<String> {
    let (first, last) = (append.entries.first()?.log_id?.index, append.entries.last()?.log_id?.index);
    Some(if first == last { format!("entry {first}") } else { format!("entries {first}–{last}") })
}
