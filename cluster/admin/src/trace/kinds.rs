//! Why each kind of step happens, and where the manual says more.

use Stage::{Acknowledge, Call, Commit, Other, Propose, Respond, Store, Submit};

/// The way of a call through either protocol. A step waits for one of an earlier stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Call,
    Submit,
    Propose,
    Store,
    Acknowledge,
    Commit,
    Respond,
    /// No part of a call.
    Other,
}

pub(crate) struct Kind {
    pub stage: Stage,
    /// A page of the manual, and perhaps a heading.
    pub link: &'static str,
    pub why: &'static str,
}

type Row = (&'static str, Stage, &'static str, &'static str);

/// Whatever its kind, its receiver did not act on it.
pub(crate) const WHY_LOST: (&str, &str) = (
    "This message never arrived. Its sender can’t tell, so the protocol must notice the gap or do without it.",
    "transport#timers",
);

/// The databases have too many calls to list.
const ANY_CALL: Row =
    ("", Call, "guarantees", "A call to a database. If it fails, the caller repeats it at another node.");

#[rustfmt::skip]
const KINDS: &[Row] = &[
    ("Request", Submit, "broadcast#a-write", "A customer node multicasts its waiting commands, so that the owner of the next slot can order them."),
    ("Sequence", Propose, "broadcast#a-write", "It is this node’s turn: it assigns the pending requests to its slot, and tells everybody."),
    ("Ack", Acknowledge, "broadcast#a-write", "The sender has this slot on disk. A majority of such acknowledgements commits it."),
    ("AskEntries", Submit, "broadcast#a-write", "A NACK: the progress on other messages has shown this node a gap in its log, so it asks for the missing slots."),
    ("AskRequests", Submit, "broadcast#a-write", "A NACK: this node has learned of a request that it never received, so it asks the sender for it."),
    ("Entries", Propose, "broadcast#a-write", "The retransmission: whole slots, with their requests, in answer to a NACK."),
    ("ReadQuery", Propose, "broadcast#a-read", "Before it reads, a node asks a majority how far the log goes, so that it misses no acknowledged write."),
    ("ReadAnswer", Acknowledge, "broadcast#a-read", "The reader must apply the log up to this slot before it answers."),
    ("AskChange", Other, "broadcast#an-epoch-change", "A pre-vote: this node sees a reason to change the roster, and asks whether a majority sees it too."),
    ("AnswerChange", Other, "broadcast#an-epoch-change", "A node agrees only if it sees the same problem, so one isolated node can’t disrupt the group."),
    ("Prepare", Other, "broadcast#an-epoch-change", "The coordinator proposes an epoch that is higher than any that it has seen."),
    ("Promise", Other, "broadcast#an-epoch-change", "This node will store nothing more of older epochs. It reports its log, so that the coordinator can choose the best one."),
    ("StartEpoch", Other, "broadcast#an-epoch-change", "A majority has promised. The coordinator announces the new roster, and the log from which it starts."),
    ("AskEpoch", Other, "broadcast#an-epoch-change", "This node has noticed an epoch whose start it missed."),
    ("AskEmpty Empty Probe", Other, "broadcast#bootstrap-lost-disks-and-catch-up", "Empty members check that no group exists, before they bootstrap one."),
    ("Heartbeat", Other, "transport#timers", "It shows that the sender is alive, and carries its progress, which reveals lost messages."),
    ("Forward", Submit, "raft#a-write", "Only the leader appends to the log, so a follower passes its commands on."),
    ("ForwardReply", Respond, "raft#a-write", "The leader returns the responses to the forwarded commands."),
    ("Append", Propose, "raft#a-write", "The leader sends a follower new entries, or just the commit index; the reply to that counts as a heartbeat. Followers that the quorum does not need get theirs later."),
    ("AppendReply", Acknowledge, "raft#a-write", "The follower has the entries on disk, unless its log does not match. A majority of such replies commits them."),
    ("ReadIndex", Propose, "raft#a-read", "Before it reads, a follower asks the leader how far the log is committed."),
    ("ReadIndexReply", Acknowledge, "raft#a-read", "The reader must apply the log up to this entry before it answers."),
    ("ConfirmLeader", Propose, "raft#a-read", "A read is current only if a majority still follows this leader."),
    ("ConfirmLeaderReply", Acknowledge, "raft#a-read", "This node says whether it has voted in a later election."),
    ("PreVote", Other, "raft#elections", "This follower has lost its leader. It first asks whether it could win, so that an isolated node raises no term."),
    ("PreVoteReply", Other, "raft#elections", "A node grants it only if it misses the leader too, and the candidate’s log is not behind its own."),
    ("Vote", Other, "raft#elections", "The candidate has raised its term and voted for itself, and asks for the others’ votes."),
    ("VoteReply", Other, "raft#elections", "A vote is on disk before it is sent. With a majority the candidate leads, and commits an empty entry of its own term."),
    ("TransferLeader", Other, "raft#elections", "A leader that is about to stop asks a follower to campaign at once."),
    ("Snapshot FetchChunk", Other, "storage#snapshots", "The log that this member lacks is purged, so it copies the whole state."),
    ("ChangeSeat", Other, "raft#membership", "A request to add or remove a member goes to the node that can order it."),
    ("Fsync", Store, "guarantees", "Nothing is acknowledged, promised or voted for before it is on disk, so a crash can’t take it back. A Raft node stores its vote again when that has won."),
    ("Commit", Commit, "guarantees", "This node knows that a majority has stored the entry, so it applies it to its state machine."),
    ("BeginPurchase BeginOrder Checkout", Call, "purchase-saga#steps", "Step 1 of the saga checks and freezes the cart. From here on, any frontend can finish the purchase."),
    ("Reserve ReserveQuoted", Call, "purchase-saga#steps", "Step 2 of the saga holds the stock, and fixes the prices."),
    ("AuthorizePayment", Call, "purchase-saga#steps", "Step 3 of the saga asks the bank over SOAP. The ledger replicates the decision, so a retry gets the same one."),
    ("CommitReservation", Call, "purchase-saga#steps", "Step 4 is the saga’s commit point: the stock is sold, and the purchase can only go forward."),
    ("CompletePurchase CompleteOrder", Call, "purchase-saga#steps", "Step 5 of the saga records the purchase, and empties the cart."),
    ("ReleaseReservation AbortPurchase VoidPayment SettlePurchase", Call, "purchase-saga#steps", "The purchase has failed, so the frontend compensates for the steps that it took."),
    ("GET POST PUT PATCH DELETE", Call, "api#rest", "A client calls a frontend, which keeps no state and so asks the databases."),
    ("Response", Respond, "guarantees", "A write is answered only once it is committed, and a read only once a majority has confirmed that it is current."),
    ("Down", Other, "transport#timers", "The process has exited or was killed. Its connections close, so its peers suspect it at once."),
    ("Silent", Other, "transport#timers", "The process is frozen or cut off. Its connections stay open, so its peers need a timeout to notice."),
    ("Unrecorded", Other, "tracing#limits", "The process ran on, but the tracer stalled or was cut off from it."),
    ("Overflow", Other, "tracing#limits", "The recorder never slows a node down. It drops records instead."),
];

/// A reply without a row of its own has that of its request.
pub(crate) fn kind(name: &str) -> Kind {
    let find = |name| KINDS.iter().find(|(names, ..)| names.split(' ').any(|it| it == name));
    let &(_, stage, link, why) =
        find(name).or_else(|| find(name.strip_suffix("Reply")?)).unwrap_or(&ANY_CALL);
    Kind { stage, link, why }
}

#[test]
fn every_link_leads_to_a_heading_of_the_manual() {
    for (_, _, link, _) in KINDS.iter().chain([&ANY_CALL]) {
        let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
        let text =
            std::fs::read_to_string(format!("{}/../../docs/{page}.md", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let slug = |heading: &str| heading.to_lowercase().replace(',', "").replace(' ', "-");
        let mut headings = text.lines().filter_map(|line| line.strip_prefix("## "));
        assert!(anchor.is_empty() || headings.any(|heading| slug(heading) == anchor), "{link}");
    }
}
