//! Fuzzes a member with almost valid appends, votes and snapshots, and with impossible replies. It must not
//! panic or stop, and must be able to restart from its disk.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use agora_group_replica::peer::{Dial, Lane, Replies};
use agora_lineage::{Entry, Era, Lineage};
use agora_machine::{LINEAGE, StateMachine, Table};
use agora_proto::peer::packet::Body;
use agora_proto::peer::{Hello, Packet};
use agora_proto::raft as pb;
use agora_proto::raft::raft_reply::Body as Reply;
use agora_proto::raft::raft_request::Body as Request;
use agora_proto::snapshot::Chunk;
use agora_proto::{lineage, snapshot};
use futures::StreamExt;
use prost::Message;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::executor::{self, QUIET};
use super::logs::{self, show_logs};
use super::machine::{Counters, add};
use super::network::{Endpoint, Network};
use super::scenario::{TIMEOUT, number_from_environment, with_a_leader};
use super::world::{World, address};

/// The default of `AGORA_SEEDS`.
const SEEDS: u64 = 12;
const RESTARTS: usize = 4;
const MESSAGES: usize = 60;

/// A stream to a member, on which the test acts as a peer.
pub(super) struct Stream {
    requests: mpsc::Sender<Packet>,
    replies: Replies,
}

impl Stream {
    /// Also returns the member's node id.
    pub(super) async fn open(world: &World, from: u64, to: usize) -> (Stream, u64) {
        // A separate network bypasses partitions and the acknowledgement checker.
        let network = Network::default();
        network.listen(to, world.network.service(to).unwrap());
        let (requests, outgoing) = mpsc::channel(1);
        let replies = Endpoint { network, at: usize::MAX }
            .dial(to, address(to), Lane::Control, ReceiverStream::new(outgoing).boxed())
            .await
            .unwrap();
        let mut stream = Stream { requests, replies };
        let (cluster, rules) = ("simulated".into(), Counters::RULES);
        let hello =
            Hello { cluster, protocol: "raft".into(), from, to: to as u64, rules, ..Hello::default() };
        let Body::HelloReply(welcome) = stream.exchange(Body::Hello(hello)).await else {
            panic!("no welcome")
        };
        (stream, welcome.node)
    }

    /// `None` if the request fails.
    pub(super) async fn ask(&mut self, request: Request) -> Option<Reply> {
        let payload = pb::RaftRequest { body: Some(request) }.encode_to_vec().into();
        let Body::Payload(reply) = self.exchange(Body::Payload(payload)).await else { return None };
        pb::RaftReply::decode(reply).unwrap().body
    }

    async fn exchange(&mut self, request: Body) -> Body {
        // In a hello, the id is the transport version.
        self.requests.send(Packet { id: 2, body: Some(request) }).await.unwrap();
        loop {
            // A packet without a body acknowledges progress.
            if let Some(body) = timeout(TIMEOUT, self.replies.next()).await.unwrap().unwrap().unwrap().body {
                return body;
            }
        }
    }
}

fn membership(nodes: &[u64]) -> pb::Membership {
    let member = |node: &u64| {
        let address = address(usize::try_from(node >> 48).unwrap()).to_string();
        pb::Member { node: *node, address, name: String::new() }
    };
    pb::Membership {
        members: nodes.iter().map(member).collect(),
        configs: vec![pb::Voters { nodes: nodes.into() }],
    }
}

/// A whole snapshot, with no rows but those of a lineage that continues `own` up to `last`.
fn only_chunk(mut own: Lineage, last: pb::LogId) -> Chunk {
    for index in own.head().unwrap().index + 1..=last.index {
        own.push(&Entry::new(index, Era { number: last.term, leader: last.node }, 0, [].into_iter(), |_| {
            false
        }));
    }
    let (mut rows, mut records) = (Table::new(LINEAGE), Vec::new());
    for branch in own.branches() {
        let row = lineage::Row { branch: Some(branch.into()), ..Default::default() };
        rows.insert(branch.first + 1, row.encode_to_vec());
    }
    for agora_machine::Record { key, value } in rows.records() {
        snapshot::Record { key, value }.encode_length_delimited(&mut records).unwrap();
    }
    Chunk { last: true, checksum: crc32fast::hash(&records), records: records.into(), ..Chunk::default() }
}

fn lineage_of(world: &World, at: usize) -> Lineage {
    world.handle(at).unwrap().trail().state().log
}

/// Generates messages close to those that the member has accepted.
struct Fuzzer {
    random: StdRng,
    nodes: Vec<u64>,
    /// The last accepted vote.
    vote: pb::Vote,
    /// Ids of entries that the member has, or has had.
    ids: Vec<pb::LogId>,
    /// At most one membership entry is sent. After a second, openraft treats the first as committed, and its
    /// debug builds assert that it stays.
    has_sent_membership: bool,
}

impl Fuzzer {
    fn rarely(&mut self) -> bool {
        self.random.random_ratio(1, 8)
    }

    fn node(&mut self) -> u64 {
        *self.nodes.choose(&mut self.random).unwrap()
    }

    fn vote(&mut self, from: u64, committed: bool) -> pb::Vote {
        let is_next = from != self.vote.node || self.rarely();
        let term = self.vote.term + u64::from(is_next) - u64::from(self.rarely());
        let node = if self.rarely() { self.node() } else { from };
        pb::Vote { term, node, committed: committed != self.rarely() }
    }

    /// Occasionally mutates one field.
    fn mutate(&mut self, id: pb::LogId) -> pb::LogId {
        match self.random.random_range(0..24) {
            0 => pb::LogId { term: id.term + 1, ..id },
            1 => pb::LogId { term: id.term.saturating_sub(1), ..id },
            2 => pb::LogId { node: self.node(), ..id },
            3 => pb::LogId { index: id.index + self.random.random_range(1..1000), ..id },
            4 => pb::LogId { index: self.random.random_range(0..=id.index), ..id },
            _ => id,
        }
    }

    fn recent_id(&mut self) -> pb::LogId {
        let id = *self.ids[self.ids.len().saturating_sub(4)..].choose(&mut self.random).unwrap();
        self.mutate(id)
    }

    fn membership(&mut self) -> pb::Membership {
        let mut nodes = self.nodes.clone();
        nodes.retain(|_| !self.rarely());
        membership(&nodes)
    }

    fn append(&mut self, from: u64) -> pb::AppendEntries {
        let vote = self.vote(from, true);
        let prev = (!self.rarely()).then(|| self.recent_id());
        let first = prev.map_or(0, |prev| prev.index + 1);
        let count = self.random.random_range(0..4);
        let entry = |index| {
            let payload = match self.random.random_ratio(1, 40)
                && !std::mem::replace(&mut self.has_sent_membership, true)
            {
                true => pb::entry::Payload::Membership(self.membership()),
                false => pb::entry::Payload::Batch(pb::Batch { time_ms: 0, commands: vec![add("a", 1)] }),
            };
            let log_id = Some(self.mutate(pb::LogId { term: vote.term, node: vote.node, index }));
            pb::Entry { log_id, payload: Some(payload) }
        };
        let entries = (first..first + count).map(entry).collect();
        let leader_commit = self.random.random_bool(0.5).then(|| self.recent_id());
        pb::AppendEntries { vote: Some(vote), prev, leader_commit, entries }
    }

    fn snapshot(&mut self, from: u64, own: Lineage) -> pb::SnapshotChunk {
        let (vote, mut last) = (self.vote(from, true), self.recent_id());
        if self.random.random_bool(0.5) {
            last = self.mutate(pb::LogId { term: vote.term, node: vote.node, index: last.index + 2 });
        }
        // openraft's debug builds assert, wrongly, that a snapshot never replaces a shorter log with a later leader in it.
        let leader = |id: &pb::LogId| (id.term, id.node);
        if let Some(later) = self
            .ids
            .iter()
            .filter(|id| leader(id) > leader(&last) && id.index < last.index)
            .max_by_key(|id| leader(id))
        {
            last = *later;
        }
        let chunk = Some(only_chunk(own, last));
        let (log_id, named_at) = (Some(last), Some(self.recent_id()));
        let membership = Some(pb::StoredMembership { log_id: named_at, membership: Some(self.membership()) });
        let position = pb::AppliedPosition { log_id, membership: membership.clone(), time_ms: 0, group: 0 };
        let last = Some(pb::SnapshotMeta { log_id, membership, position: position.encode_to_vec().into() });
        pb::SnapshotChunk { vote: Some(vote), last, chunk }
    }

    fn request(&mut self, from: u64, own: Lineage) -> Request {
        match self.random.random_range(0..10) {
            0 => Request::Snapshot(self.snapshot(from, own)),
            1 => Request::Vote(pb::VoteRequest {
                vote: Some(self.vote(from, false)),
                last: Some(self.recent_id()),
                transfer_from: None,
            }),
            _ => Request::Append(self.append(from)),
        }
    }

    /// Returns whether the member accepted the request.
    fn learn(&mut self, request: Request, reply: Reply) -> bool {
        use pb::append_reply::Outcome::{HigherVote, Success};
        match (request, reply) {
            (Request::Append(append), Reply::Append(pb::AppendReply { outcome: Some(Success(_)) })) => {
                self.vote = append.vote.unwrap();
                self.ids.extend(append.entries.iter().filter_map(|entry| entry.log_id));
                true
            }
            (Request::Snapshot(chunk), Reply::Snapshot(reply)) if reply.vote == chunk.vote => {
                self.vote = chunk.vote.unwrap();
                self.ids.extend(chunk.last.unwrap().log_id);
                true
            }
            (_, Reply::Append(pb::AppendReply { outcome: Some(HigherVote(vote)) })) => {
                self.vote = vote;
                false
            }
            _ => false,
        }
    }
}

/// Returns the number of accepted messages.
async fn fuzz_member(world: Rc<World>, leader: usize, seed: u64) -> usize {
    let mut nodes = Vec::new();
    for at in 0..3 {
        nodes.push(Stream::open(&world, u64::MAX, at).await.1);
    }
    let (victim, peers) = ((leader + 1) % 3, [leader, (leader + 2) % 3]);
    let (term, index) = (world.term(leader).unwrap(), world.handle(victim).unwrap().status().applied);
    // Makes the commit of the initial membership survive crashes.
    world.compact(victim);
    sleep(Duration::from_secs(1)).await;
    peers.into_iter().for_each(|at| world.kill(at));
    let vote = pb::Vote { term, node: nodes[leader], committed: true };
    let ids = vec![pb::LogId { term, node: vote.node, index }];
    let mut fuzzer = Fuzzer {
        random: StdRng::seed_from_u64(seed),
        nodes: nodes.clone(),
        vote,
        ids,
        has_sent_membership: false,
    };
    let mut accepted = 0;
    for _ in 0..RESTARTS {
        let mut streams = Vec::new();
        for at in peers {
            streams.push(Stream::open(&world, nodes[at], victim).await.0);
        }
        let mut turn = 0;
        for _ in 0..MESSAGES {
            turn ^= usize::from(fuzzer.rarely());
            let request = fuzzer.request(nodes[peers[turn]], lineage_of(&world, victim));
            tracing::info!(?request, "sending");
            let reply = streams[turn].ask(request.clone()).await;
            tracing::info!(?reply, "received");
            accepted += usize::from(reply.is_some_and(|reply| fuzzer.learn(request, reply)));
        }
        sleep(Duration::from_secs(1)).await;
        assert_ne!(world.role(victim), Some("shutdown"), "{:?}", world.statuses());
        match fuzzer.random.random() {
            true => world.kill(victim),
            false => world.stop(victim).await,
        }
        world.start(victim).await;
    }
    accepted
}

#[test]
fn invalid_messages_neither_stop_a_member_nor_prevent_its_restart() {
    show_logs();
    let first = number_from_environment("AGORA_SEED").unwrap_or(QUIET);
    let count = number_from_environment("AGORA_SEEDS").unwrap_or(SEEDS);
    let simulate = |seed| {
        println!("AGORA_SEED={seed}");
        let scenario = async move {
            let (world, leader) = with_a_leader(3).await;
            fuzz_member(world, leader, seed).await
        };
        executor::run(seed, scenario).0
    };
    let accepted: usize = (first..first + count).map(simulate).sum();
    println!("{accepted} of {} messages were accepted", count as usize * RESTARTS * MESSAGES);
    assert!(accepted > 0, "the fuzzer produced no valid message");
}

#[test]
fn a_follower_recovers_after_false_conflicts() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let (follower, term) = ((leader + 1) % 3, world.term(leader));
        let lacks_it = |reply: &mut Reply| {
            if let Reply::Append(reply) = reply {
                reply.outcome = Some(pb::append_reply::Outcome::Conflict(pb::Conflict::default()));
            }
        };
        world.network.forge(follower, Some(Box::new(lacks_it)));
        sleep(Duration::from_secs(2)).await;
        world.network.forge(follower, None);
        world.settle().await;
        assert_eq!(world.term(leader), term, "the term changed");
    });
}

#[test]
fn an_out_of_range_term_in_a_snapshot_reply_is_ignored() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let (follower, term) = ((leader + 1) % 3, world.term(leader));
        world.compact(leader);
        sleep(Duration::from_secs(1)).await;
        let forged = Arc::new(AtomicBool::new(false));
        let notes = Arc::clone(&forged);
        let far_ahead = move |reply: &mut Reply| {
            if let Reply::Snapshot(reply) = reply {
                reply.vote = Some(pb::Vote { term: u64::MAX, node: 0, committed: false });
                notes.store(true, Ordering::Relaxed);
            }
        };
        world.network.forge(follower, Some(Box::new(far_ahead)));
        world.lose_disk(follower);
        world.start(follower).await;
        sleep(Duration::from_secs(5)).await;
        assert!(forged.load(Ordering::Relaxed), "no snapshot was sent");
        world.network.forge(follower, None);
        world.settle().await;
        assert_eq!(world.term(leader), term);
    });
}

#[test]
fn a_readers_quorum_counts_only_for_the_leaders_own_term_and_membership() {
    for (terms_ahead, membership_index, counts) in [(0, 0, true), (1, 0, false), (0, 1, false)] {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(5).await;
            let first = Stream::open(&world, u64::MAX, 0).await.1;
            let (mut stream, node) = Stream::open(&world, u64::MAX, leader).await;
            // The leader's own round of heartbeats confirms nothing.
            (1..5).for_each(|behind| world.network.cut(leader, (leader + behind) % 5));
            let request = pb::ReadIndex {
                leader: Some(pb::Vote {
                    term: world.term(leader).unwrap() + terms_ahead,
                    node,
                    committed: true,
                }),
                membership: Some(pb::LogId { term: 0, node: first, index: membership_index }),
            };
            let reply = stream.ask(Request::ReadIndex(request)).await.unwrap();
            assert_eq!(
                matches!(reply, Reply::ReadIndex(reply) if reply.index.is_some()),
                counts,
                "{request:?}"
            );
        });
    }
}

/// The error occurs twenty times a second, but is logged once.
#[test]
fn an_acknowledgement_of_an_incomplete_snapshot_is_rejected() {
    let scenario = async {
        let (world, leader) = with_a_leader(3).await;
        let follower = (leader + 1) % 3;
        let node = Stream::open(&world, u64::MAX, leader).await.1;
        let vote = pb::Vote { term: world.term(leader).unwrap(), node, committed: true };
        world.compact(leader);
        sleep(Duration::from_secs(1)).await;
        let installed = move |reply: &mut Reply| {
            if let Reply::Snapshot(reply) = reply {
                reply.vote = Some(vote);
            }
        };
        world.network.forge(follower, Some(Box::new(installed)));
        world.lose_disk(follower);
        world.start(follower).await;
        sleep(Duration::from_secs(5)).await;
        world.network.forge(follower, None);
        world.settle().await;
    };
    let warnings = logs::during(|| _ = executor::run(QUIET, scenario));
    assert_eq!(warnings.matches("it claims to have installed an incomplete snapshot").count(), 1);
}

/// openraft would use the metadata's membership, and a restart the position's.
#[test]
fn a_snapshot_with_conflicting_memberships_is_rejected_and_logged_once() {
    let scenario = async {
        let (world, leader) = with_a_leader(3).await;
        let victim = (leader + 1) % 3;
        let node = Stream::open(&world, u64::MAX, leader).await.1;
        let (mut stream, other) = Stream::open(&world, node, victim).await;
        let (term, index) = (world.term(leader).unwrap(), world.handle(victim).unwrap().status().applied);
        let end = pb::LogId { term, node, index: index + 10 };
        let log_id = Some(end);
        let members =
            |nodes: &[u64]| Some(pb::StoredMembership { log_id, membership: Some(membership(nodes)) });
        let snapshot = |named, in_position| {
            let position =
                pb::AppliedPosition { log_id, membership: members(in_position), time_ms: 0, group: 0 };
            let position = position.encode_to_vec().into();
            let last = Some(pb::SnapshotMeta { log_id, membership: members(named), position });
            let vote = Some(pb::Vote { term, node, committed: true });
            Request::Snapshot(pb::SnapshotChunk {
                vote,
                last,
                chunk: Some(only_chunk(lineage_of(&world, victim), end)),
            })
        };
        let both = [node, other];
        for _ in 0..3 {
            for invalid in [Request::Vote(pb::VoteRequest::default()), snapshot(&both, &both[..1])] {
                assert_eq!(stream.ask(invalid).await, None);
            }
        }
        assert_eq!(world.handle(victim).unwrap().status().applied, index);
        assert!(matches!(stream.ask(snapshot(&both, &both)).await, Some(Reply::Snapshot(_))));
    };
    let warnings = logs::during(|| _ = executor::run(QUIET, scenario));
    for why in ["no vote", "its position does not match its metadata"] {
        assert_eq!(warnings.matches(why).count(), 1, "{why}");
    }
}

#[test]
fn a_peer_with_the_wrong_member_id_is_not_added_as_a_new_disk() {
    executor::run(QUIET, async {
        let (world, leader) = with_a_leader(3).await;
        let (faulty, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let elsewhere = move |reply: &mut Body| {
            if let Body::HelloReply(welcome) = reply {
                welcome.node = (other as u64) << 48 | 7;
            }
        };
        world.network.forge_packets(faulty, elsewhere);
        let members = || world.handle(leader).unwrap().members();
        let before = members();
        world.kill(faulty);
        world.start(faulty).await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!(members(), before, "the members were changed");
        world.network.forge(faulty, None);
        world.settle().await;
    });
}

/// The others' votes would elect it, if they come after that reply.
#[test]
fn a_candidate_ignores_a_vote_for_itself_that_it_never_cast() {
    for forger in 1..5 {
        executor::run(QUIET, async move {
            let (world, leader) = with_a_leader(5).await;
            let term = world.term(leader).unwrap();
            let for_you = move |reply: &mut Reply| {
                if let Reply::Vote(pb::VoteReply { vote: Some(vote), granted, .. }) = reply
                    && vote.term < term + 100
                {
                    (vote.term, *granted) = (term + 100, false);
                }
            };
            world.network.forge((leader + forger) % 5, Some(Box::new(for_you)));
            world.kill(leader);
            sleep(Duration::from_secs(2)).await;
            world.start(leader).await;
            world.settle().await;
            assert_ne!(world.term(leader), Some(term + 100));
        });
    }
}
