//! Malformed and oversized input to real nodes gets an error and changes nothing.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::garbage::{Call, Garbage, PIPELINE};
use crate::nodes::accounts::{buyer, create_buyer};
use crate::nodes::items::{item, register_item};
use crate::nodes::{Nodes, deadline};
use agora_customer::CustomerDb;
use agora_db_client::{Database, Options, Schema};
use agora_machine::StateMachine;
use agora_product::ProductDb;
use agora_proto::admin::Transfer;
use agora_proto::admin::admin_client::AdminClient;
use agora_proto::admin::snapshot_part::Part;
use agora_proto::database::call::Body;
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::peer::peer_client::PeerClient;
use agora_proto::peer::{Hello, Packet, packet};
use agora_proto::raft::raft_request;
use agora_proto::snapshot::{Chunk, Record};
use agora_proto::{broadcast, database, raft};
use futures::TryStreamExt;
use prost::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

const STATUS: &str = "/agora.v1.database.Database/Status";
const CHANGE_SEAT: &str = "/agora.v1.database.Database/ChangeSeat";
const LINK: &str = "/agora.v1.peer.Peer/Link";
/// Exceeds every message limit.
const TOO_LARGE: usize = (64 << 20) + 1;

#[tokio::test(flavor = "multi_thread")]
async fn customer_nodes_reject_garbage_and_keep_serving() {
    let mut random = StdRng::seed_from_u64(crate::nodes::seed());
    let mut nodes = Nodes::new(3, 1);
    nodes.start_all();
    let members = sockets(&nodes.file.customer);
    // Use a single-node client. Others hedge a slow call, and the duplicate could change the state
    // after its records are read.
    let id = create_buyer(&only(&members[0].0, members[0].1), "first").await;
    let before = records_at_rest(&nodes, &members).await;
    for (member_id, (me, address)) in members.iter().enumerate() {
        let pinned = only(me, *address);
        let from = &members[(member_id + 1) % 3].0;
        let introduce = |name: &str, moved| {
            let address_book = Some(broadcast::Whereabouts { moved });
            let extension =
                broadcast::Handshake { name: name.into(), moves: 0, address_book }.encode_to_vec();
            hello(&nodes, member_id as u64, "broadcast", CustomerDb::RULES, extension)
        };
        let stranger = [PIPELINE, STATUS, CHANGE_SEAT, LINK].map(Call::of);
        let peer = Call { first: Some(introduce(from, vec![]).encode_to_vec()), ..Call::of(LINK) };
        for call in stranger.iter().chain([&peer]) {
            for garbage in Garbage::ALL {
                call.send_garbage(garbage, *address, &mut random).await;
            }
            assert_eq!(buyer(&pinned, "first").await, Some(id), "{me} after {call:?}");
        }
        assert_rejects_oversized_call(*address).await;
        let requests = |length| {
            let commands = vec![vec![0; length].into()];
            let requests = vec![broadcast::Request { commands, ..broadcast::Request::default() }];
            broadcast::frame::Body::Requests(broadcast::Requests { requests })
        };
        let beyond = broadcast::AskEntries { from: u64::MAX, upto: u64::MAX, ..Default::default() };
        for (frame, code) in [
            (frame(None), Code::InvalidArgument),
            (broadcast::Frame::default(), Code::InvalidArgument),
            (frame(Some(broadcast::frame::Body::AskEntries(beyond))), Code::InvalidArgument),
            (frame(Some(requests(TOO_LARGE))), Code::OutOfRange),
        ] {
            let mut replies =
                link(*address, introduce(from, vec![]), vec![payload(0, &frame)]).await.unwrap();
            assert_eq!(replies.try_next().await.unwrap_err().code(), code);
        }
        assert_rejects_bad_address_books(*address, from, introduce).await;
        assert_eq!(buyer(&pinned, "first").await, Some(id), "{me}");
        assert!(nodes.group(me).await.moved.is_empty(), "{me}");
    }
    // The first record is the customer database's own clock.
    assert_eq!(records(&nodes, &members).await[1..], before[1..]);
    for (me, address) in &members {
        create_buyer(&only(me, *address), me).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn product_nodes_reject_garbage_and_keep_serving() {
    let mut random = StdRng::seed_from_u64(crate::nodes::seed());
    let mut nodes = Nodes::new(1, 3);
    nodes.start_all();
    let members = sockets(&nodes.file.product);
    // Use a single-node client, as above.
    let id = register_item(&only(&members[0].0, members[0].1), "first").await.id.unwrap();
    let before = records_at_rest(&nodes, &members).await;
    for (member_id, (me, address)) in (0_u64..).zip(&members) {
        let pinned = only(me, *address);
        let hello = hello(&nodes, member_id, "raft", ProductDb::RULES, Vec::new());
        let stranger = [PIPELINE, STATUS, CHANGE_SEAT, LINK].map(Call::of);
        let peer = Call { first: Some(hello.encode_to_vec()), ..Call::of(LINK) };
        for call in stranger.iter().chain([&peer]) {
            for garbage in Garbage::ALL {
                call.send_garbage(garbage, *address, &mut random).await;
            }
            assert_eq!(item(&pinned, id).await.unwrap().name, "first", "{me} after {call:?}");
        }
        assert_rejects_oversized_call(*address).await;
        assert_rejects_bad_raft_messages(*address, hello).await;
        assert_eq!(item(&pinned, id).await.unwrap().name, "first", "{me}");
    }
    assert_eq!(records(&nodes, &members).await, before);
    for (me, address) in &members {
        register_item(&only(me, *address), me).await;
    }
}

/// The records once every member has written its startup report, and none is retrying it.
async fn records_at_rest(nodes: &Nodes, members: &[(String, SocketAddr)]) -> Vec<Record> {
    let until = crate::nodes::deadline();
    loop {
        let system = nodes.status(&members[0].0, false).await.and_then(|status| status.system);
        let before = equal_checksums(nodes, members).await;
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        let all_reported =
            system.is_some_and(|system| system.cluster_version == agora_machine::CLUSTER_VERSION);
        if all_reported && equal_checksums(nodes, members).await == before {
            return records(nodes, members).await;
        }
        assert!(std::time::Instant::now() < until, "an idle group keeps writing");
    }
}

/// The state on which all members agree, without the tables that a marker changes. Each link that is admitted brings one.
async fn records(nodes: &Nodes, members: &[(String, SocketAddr)]) -> Vec<Record> {
    const TIME_AND_BRANCHES: [u8; 3] = [241, 245, agora_machine::LINEAGE.0];
    equal_checksums(nodes, members).await;
    let mut admin = AdminClient::new(channel(members[0].1).await);
    let mut parts =
        admin.snapshot(futures::stream::iter([Transfer { table: 0 }])).await.unwrap().into_inner();
    let mut records = Vec::new();
    while let Some(part) = parts.message().await.unwrap() {
        if let Some(Part::Records(batch)) = part.part {
            records.extend(batch.records.into_iter().filter(|it| !TIME_AND_BRANCHES.contains(&it.key[0])));
        }
    }
    assert!(!records.is_empty());
    records
}

/// Invalid address books are rejected, and so is a valid one from a non-member.
async fn assert_rejects_bad_address_books(
    address: SocketAddr,
    from: &str,
    introduce: impl Fn(&str, Vec<broadcast::whereabouts::Moved>) -> Packet,
) {
    let moved = |member, address: &str, moves| broadcast::whereabouts::Moved {
        member,
        address: address.into(),
        moves,
    };
    let good = moved(1, "10.0.0.1:7101", 1);
    let invalid = [
        (vec![moved(3, "10.0.0.1:7101", 1)], "there is no member 3"),
        (vec![moved(1, "nowhere", 1)], "\"nowhere\" is not a usable address for member 1"),
        (vec![moved(1, "0.0.0.0:7101", 1)], "not a usable address"),
        (vec![moved(1, &"x".repeat(300), 1)], "at most 260 bytes"),
        (vec![moved(1, "10.0.0.1:7101", 0)], "move count is 0"),
        (vec![good.clone(), good.clone()], "moved twice"),
        (vec![good.clone(), moved(2, "10.0.0.1:7101", 1)], "which another member uses"),
        (vec![good.clone(); 4], "lists 4 moved members"),
        (vec![good.clone(); 1 << 16], "exceeds"),
    ];
    for (moved, why) in invalid {
        let refused = link(address, introduce(from, moved), vec![]).await.err().unwrap();
        assert!(refused.contains(why), "{refused}");
    }
    let refused = link(address, introduce("customer-9", vec![good]), vec![]).await.err().unwrap();
    assert!(refused.contains("is not member"), "{refused}");
}

async fn assert_rejects_bad_raft_messages(address: SocketAddr, hello: Packet) {
    use raft_request::Body;
    let Some(packet::Body::Hello(Hello { from: node, .. })) = hello.body else { unreachable!() };
    let leads = raft::Vote { term: 1000, node, committed: true };
    let impossible = raft::Vote { term: u64::MAX, ..leads };
    let id = |term, index| Some(raft::LogId { term, node, index });
    let append = |vote, prev, leader_commit| {
        Some(Body::Append(raft::AppendEntries { vote: Some(vote), prev, leader_commit, entries: vec![] }))
    };
    // A complete snapshot with a valid checksum, and any position and records.
    let whole_snapshot = |position: &raft::AppliedPosition, records: &'static str, checksum| {
        Some(Body::Snapshot(raft::SnapshotChunk {
            vote: Some(leads),
            chunk: Some(Chunk { records: records.into(), checksum, last: true, ..Chunk::default() }),
            last: Some(raft::SnapshotMeta {
                log_id: id(1000, 1_000_000),
                membership: position.membership.clone(),
                position: position.encode_to_vec().into(),
            }),
        }))
    };
    let membership =
        raft::StoredMembership { log_id: id(1000, 1000), membership: Some(raft::Membership::default()) };
    let elsewhere = raft::AppliedPosition { membership: Some(membership), ..Default::default() };
    let there = raft::AppliedPosition { log_id: id(1000, 1_000_000), ..elsewhere.clone() };
    let invalid = [
        (None, "without a body"),
        (whole_snapshot(&elsewhere, "", 0), "position does not match"),
        (whole_snapshot(&there, "no records", 1_475_999_662), "ends within a record"),
        // One record, with the key 0x7f and the value 1, which no product database has.
        (whole_snapshot(&there, "\x06\x0a\x01\x7f\x12\x01\x01", 547_694_225), "record"),
        (Some(Body::Append(raft::AppendEntries::default())), "no vote"),
        (append(impossible, None, None), "out of range"),
        (append(raft::Vote { committed: false, ..leads }, None, None), "is not the leader of vote"),
        (append(raft::Vote { node: node + 1, ..leads }, None, None), "is not the leader of vote"),
        (append(leads, id(1001, 1000), None), "from a later leader"),
        (append(leads, id(1000, 1000), id(999, 1001)), "no log has both"),
        // That index was committed long ago.
        (append(leads, id(1000, 1), id(1000, 1)), "no log has both"),
        (
            Some(Body::Vote(raft::VoteRequest { vote: Some(impossible), ..Default::default() })),
            "out of range",
        ),
        (
            Some(Body::Vote(raft::VoteRequest { vote: Some(leads), ..Default::default() })),
            "is not the candidate",
        ),
        (
            Some(Body::Snapshot(raft::SnapshotChunk { vote: Some(impossible), ..Default::default() })),
            "out of range",
        ),
        (
            Some(Body::Snapshot(raft::SnapshotChunk {
                vote: Some(leads),
                chunk: Some(Chunk { records: "no records".into(), ..Chunk::default() }),
                ..Default::default()
            })),
            "checksum",
        ),
        (
            Some(Body::ChangeSeat(raft::ChangeSeat {
                seat: u64::MAX,
                name: "new".into(),
                ..Default::default()
            })),
            "is out of range",
        ),
    ];
    let (invalid, because): (Vec<_>, Vec<_>) = invalid.into_iter().unzip();
    let invalid = (2..).zip(invalid).map(|(id, body)| payload(id, &raft::RaftRequest { body }));
    let mut replies = link(address, hello.clone(), invalid.collect()).await.unwrap();
    for _ in &because {
        let reply = replies.try_next().await.unwrap().unwrap();
        let because = because[usize::try_from(reply.id).unwrap() - 2];
        assert!(
            matches!(&reply.body, Some(packet::Body::Failed(why)) if why.contains(because)),
            "{because}: {reply:?}"
        );
    }
    let forward = Body::Forward(raft::Forward { commands: vec![vec![0; TOO_LARGE].into()] });
    let forward = payload(2, &raft::RaftRequest { body: Some(forward) });
    let mut replies = link(address, hello, vec![forward]).await.unwrap();
    assert_eq!(replies.try_next().await.unwrap_err().code(), Code::OutOfRange);
}

/// The hello of the member after `to`.
fn hello(nodes: &Nodes, to: u64, protocol: &str, rules: u32, extension: Vec<u8>) -> Packet {
    let (cluster, from) = (nodes.file.cluster.clone(), ((to + 1) % 3) << 48);
    let hello = Hello { cluster, protocol: protocol.into(), rules, from, to, extension: extension.into() };
    Packet { id: 2, body: Some(packet::Body::Hello(hello)) }
}

fn payload(id: u64, message: &impl Message) -> Packet {
    Packet { id, body: Some(packet::Body::Payload(message.encode_to_vec().into())) }
}

/// The replies to these packets without the acknowledgements of progress, or why the hello is refused.
async fn link(
    address: SocketAddr,
    hello: Packet,
    packets: Vec<Packet>,
) -> Result<impl futures::Stream<Item = tonic::Result<Packet>>, String> {
    let packets = tokio_stream::iter(std::iter::once(hello).chain(packets));
    let mut replies = PeerClient::new(channel(address).await).link(packets).await.unwrap().into_inner();
    let Some(packet::Body::HelloReply(reply)) = replies.message().await.unwrap().unwrap().body else {
        panic!("no handshake")
    };
    if reply.refused_because.is_empty() {
        Ok(replies.try_filter(|it| std::future::ready(it.body.is_some())))
    } else {
        Err(reply.refused_because)
    }
}

/// An oversized message ends a client's stream.
async fn assert_rejects_oversized_call(address: SocketAddr) {
    let call = database::Call { routine: false, id: 1, body: Some(Body::Command(vec![0; 2 << 20].into())) };
    let mut client = DatabaseClient::new(channel(address).await);
    let mut replies = client.pipeline(tokio_stream::iter([call])).await.unwrap().into_inner();
    assert_eq!(replies.message().await.unwrap_err().code(), Code::OutOfRange);
}

/// A frame with all required fields and this body.
fn frame(body: Option<broadcast::frame::Body>) -> broadcast::Frame {
    let epoch = Some(broadcast::Epoch { counter: 1, coordinator: 0 });
    broadcast::Frame { incarnation: 1, epoch, body, ..broadcast::Frame::default() }
}

async fn channel(address: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

/// A client that asks this node and no other.
fn sockets(members: &[agora_runtime::Endpoint]) -> Vec<(String, SocketAddr)> {
    members.iter().map(|it| (it.name.clone(), it.address.to_string().parse().unwrap())).collect()
}

fn only<S: Schema>(name: &str, address: SocketAddr) -> Database<S> {
    Database::new(
        vec![(name.into(), address.into())],
        Options { only_node: Some(0), ..Options::default() },
        Default::default(),
    )
    .patient()
}

/// The checksum of each node's state; empty if it does not answer.
async fn checksums(nodes: &Nodes, members: &[(String, SocketAddr)]) -> Vec<String> {
    let mut checksums = Vec::new();
    for (name, _) in members {
        let status = nodes.status(name, true).await;
        checksums.push(status.map(|status| status.checksum).unwrap_or_default());
    }
    checksums
}

/// Waits until all checksums are equal.
async fn equal_checksums(nodes: &Nodes, members: &[(String, SocketAddr)]) -> Vec<String> {
    let until = deadline();
    loop {
        let checksums = checksums(nodes, members).await;
        if checksums.iter().all(|checksum| !checksum.is_empty() && *checksum == checksums[0]) {
            return checksums;
        }
        assert!(Instant::now() < until, "the nodes do not converge: {checksums:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
