//! Why each kind of step happens, and where the manual says more.

pub(crate) struct Kind {
    /// A page of the manual, and perhaps a heading.
    pub link: &'static str,
    pub why: &'static str,
}

type Row = (&'static str, &'static str, &'static str);

/// Whatever its kind, its receiver did not act on it.
pub(crate) const WHY_LOST: (&str, &str) =
    ("This message never arrived. The protocol must notice the gap, or do without it.", "transport#timers");

/// The databases have too many calls to list.
const ANY_CALL: Row =
    ("", "guarantees", "A call to a database. If it fails, the caller repeats it at another node.");

#[rustfmt::skip]
const KINDS: &[Row] = &[
    ("Request", "broadcast#a-write", "A customer node multicasts its waiting commands, so that the owner of the next slot can order them."),
    ("Sequence", "broadcast#a-write", "It is this node’s turn: it assigns the pending requests to its slot, and tells everybody."),
    ("Ack", "broadcast#a-write", "The sender has this slot on disk. A majority of such acknowledgements commits it."),
    ("AskEntries", "broadcast#a-write", "A NACK: the progress on other messages has shown this node a gap in its log, so it asks for the missing slots."),
    ("AskRequests", "broadcast#a-write", "A NACK: this node has learned of a request that it never received, so it asks the sender for it."),
    ("Entries", "broadcast#a-write", "The retransmission: whole slots, with their requests, in answer to a NACK."),
    ("ReadQuery", "broadcast#a-read", "Before it reads, a node asks a majority how far the log goes, so that it misses no acknowledged write."),
    ("ReadAnswer", "broadcast#a-read", "The reader must apply the log up to this slot before it answers."),
    ("AskChange", "broadcast#an-epoch-change", "A pre-vote: this node sees a reason to change the roster, and asks whether a majority sees it too."),
    ("AnswerChange", "broadcast#an-epoch-change", "A node agrees only if it sees the same problem, so one isolated node can’t disrupt the group."),
    ("Prepare", "broadcast#an-epoch-change", "The coordinator proposes an epoch that is higher than any that it has seen."),
    ("Promise", "broadcast#an-epoch-change", "This node will store nothing more of older epochs. It reports its log, so that the coordinator can choose the best one."),
    ("StartEpoch", "broadcast#an-epoch-change", "A majority has promised. The coordinator announces the new roster, and the log from which it starts."),
    ("AskEpoch", "broadcast#an-epoch-change", "This node has noticed an epoch whose start it missed."),
    ("AskEmpty Empty Probe", "broadcast#bootstrap-lost-disks-and-catch-up", "Empty members check that no group exists, before they bootstrap one."),
    ("Heartbeat", "transport#timers", "It shows that the sender is alive, and carries its progress, which reveals lost messages."),
    ("Forward", "raft#a-write", "Only the leader appends to the log, so a follower passes its commands on."),
    ("ForwardReply", "raft#a-write", "The leader returns the responses to the forwarded commands."),
    ("Append", "raft#a-write", "The leader sends a follower new entries, or just the commit index; the reply to that counts as a heartbeat. Followers that the quorum does not need get theirs later."),
    ("AppendReply", "raft#a-write", "The follower has the entries on disk, unless its log does not match. A majority of such replies commits them."),
    ("ReadIndex", "raft#a-read", "Before it reads, a follower asks the leader how far the log is committed."),
    ("ReadIndexReply", "raft#a-read", "The reader must apply the log up to this entry before it answers."),
    ("ConfirmLeader", "raft#a-read", "A read is current only if a majority still follows this leader."),
    ("ConfirmLeaderReply", "raft#a-read", "This node says whether it has voted in a later election."),
    ("PreVote", "raft#elections", "This follower has lost its leader. It first asks whether it could win, so that an isolated node raises no term."),
    ("PreVoteReply", "raft#elections", "A node grants it only if it misses the leader too, and the candidate’s log is not behind its own."),
    ("Vote", "raft#elections", "The candidate has raised its term and voted for itself, and asks for the others’ votes."),
    ("VoteReply", "raft#elections", "A vote is on disk before it is sent. With a majority the candidate leads, and commits an empty entry of its own term."),
    ("TransferLeader", "raft#elections", "A leader that is about to stop asks a follower to campaign at once."),
    ("Snapshot FetchChunk", "storage#snapshots", "The log that this member lacks is purged, so it copies the whole state."),
    ("ChangeSeat", "raft#membership", "A request to add or remove a member goes to the node that can order it."),
    ("Fsync", "guarantees", "Nothing is acknowledged, promised or voted for before it is on disk, so a crash can’t take it back. A truncation removes entries that never committed. A Raft node stores its vote again when that has won."),
    ("Commit", "guarantees", "This node knows that the entry is committed, so it applies it. A majority has stored it, or a later entry, in the current term or epoch."),
    ("BeginPurchase BeginOrder Checkout", "purchase-saga#steps", "Step 1 of the saga checks and freezes the cart. From here on, any frontend can finish the purchase."),
    ("Reserve ReserveQuoted", "purchase-saga#steps", "Step 2 of the saga holds the stock, and fixes the prices."),
    ("AuthorizePayment", "purchase-saga#steps", "Step 3 of the saga asks the bank over SOAP. The ledger replicates the decision, so a retry gets the same one."),
    ("CommitReservation", "purchase-saga#steps", "Step 4 is the saga’s commit point: the stock is sold, and the purchase can only go forward."),
    ("CompletePurchase CompleteOrder", "purchase-saga#steps", "Step 5 of the saga records the purchase, and empties the cart."),
    ("ReleaseReservation AbortPurchase VoidPayment SettlePurchase", "purchase-saga#steps", "The purchase has failed, so the frontend compensates for the steps that it took."),
    ("GET POST PUT PATCH DELETE", "api#rest", "A client calls a frontend, which keeps no state and so asks the databases."),
    ("Response", "guarantees", "A write is answered only once it is committed, and a read only once a majority has confirmed that it is current."),
    ("Down", "transport#timers", "The process has exited or was killed. Its connections close, so its peers suspect it at once."),
    ("Silent", "transport#timers", "The process is frozen or cut off. Its connections stay open, so its peers need a timeout to notice."),
    ("Impaired", "console#the-network", "From here on, the launcher has this process hold back or lose traffic. Nobody tells the protocols: they must find out."),
    ("Healed", "console#the-network", "The network works again. Bytes that were held back arrive now, unless a timeout has closed their connection."),
    ("Unrecorded", "tracing#limits", "The process ran on, but the tracer stalled or was cut off from it."),
    ("Overflow", "tracing#limits", "The recorder never slows a node down. It drops records instead."),
];

/// A reply without a row of its own has that of its request.
pub(crate) fn kind(name: &str) -> Kind {
    let find = |name| KINDS.iter().find(|(names, ..)| names.split(' ').any(|it| it == name));
    let &(_, link, why) = find(name).or_else(|| find(name.strip_suffix("Reply")?)).unwrap_or(&ANY_CALL);
    Kind { link, why }
}

#[test]
fn every_link_leads_to_a_heading_of_the_manual() {
    for (_, link, _) in KINDS.iter().chain([&ANY_CALL]) {
        let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
        let text =
            std::fs::read_to_string(format!("{}/../../docs/{page}.md", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let slug = |heading: &str| heading.to_lowercase().replace(',', "").replace(' ', "-");
        let mut headings = text.lines().filter_map(|line| line.strip_prefix("## "));
        assert!(anchor.is_empty() || headings.any(|heading| slug(heading) == anchor), "{link}");
    }
}
