//! A three-member product group in this process, over loopback and real disks.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use agora_group::{Failure, GroupHandle, MachineKind, MemberOptions, Protocol};
use agora_group_raft::Running;
use agora_product::ProductDb;
use agora_proto::v1::product::command;
use agora_storage::{Directory, Identity, Medium};
use bytes::Bytes;
use prost::Message;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::transport::server::TcpIncoming;

use crate::items::keyed;

pub const MEMBERS: usize = 3;
const IN_FLIGHT_MAX: usize = 1024;
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Member {
    pub handle: GroupHandle,
    pub running: Running,
    server: tokio::task::JoinHandle<()>,
}

impl Member {
    /// Stops the member as kill -9 would, and releases its directory.
    pub async fn kill(self) {
        self.running.abandon().await;
        self.server.abort();
        // Wait only for the task to release its resources.
        let _ = self.server.await;
    }
}

/// Encodes a command with a unique idempotency key.
pub fn encoded(at: u64, body: command::Body) -> Bytes {
    keyed(at, body).encode_to_vec().into()
}

/// Reads a number from the environment.
pub fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

pub async fn addresses() -> Vec<(String, SocketAddr)> {
    let mut listeners = Vec::new();
    for at in 0..MEMBERS {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        listeners.push((format!("m{at}"), listener));
    }
    let address = |(name, listener): (String, TcpListener)| (name, listener.local_addr().expect("its port"));
    listeners.into_iter().map(address).collect()
}

pub fn open(root: &Path, me: usize, members: &[(String, SocketAddr)]) -> Directory {
    let identity =
        Identity { cluster: "bench".into(), node: members[me].0.clone(), database: "product".into() };
    let medium = match std::env::var("AGORA_PRODUCT_LOG").as_deref() {
        Ok("sled") | Err(_) => Medium::Sled,
        Ok("files") => Medium::Files,
        Ok(other) => panic!("AGORA_PRODUCT_LOG is files or sled, not {other}"),
    };
    Directory::open_with(root.join(me.to_string()), &identity, medium).expect("a directory")
}

pub async fn member(directory: Directory, me: usize, members: &[(String, SocketAddr)]) -> Member {
    let listener = TcpListener::bind(members[me].1).await.expect("its port");
    let options = MemberOptions {
        cluster: "bench".into(),
        me,
        members: members
            .iter()
            .map(|(name, address)| (name.clone(), (*address).into()))
            .enumerate()
            .collect(),
        directory,
        calls_max: 20_000,
        peers: Default::default(),
    };
    let (handle, service, running) =
        agora_group_raft::start(MachineKind::of::<ProductDb>(), options).await.expect("a member");
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    let server = tokio::spawn(async move {
        let served =
            tonic::transport::Server::builder().add_service(service.server()).serve_with_incoming(incoming);
        served.await.expect("a server");
    });
    Member { handle, running, server }
}

/// The leader, once there is one.
pub async fn leader(group: &[Member]) -> usize {
    loop {
        if let Some(Protocol::Raft { leader: Some(leader), .. }) = group[0].handle.status().protocol {
            return leader;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Retries under the same key, since the leader may change on a busy machine.
async fn execute(handle: &GroupHandle, command: Bytes) {
    let started = Instant::now();
    loop {
        match handle.execute(command.clone()).await {
            Ok(answer) => return crate::items::check(Message::decode(answer).expect("a response")),
            Err(Failure::Malformed(why)) => panic!("{why}"),
            Err(failure) => assert!(started.elapsed() < RETRY_TIMEOUT, "{failure}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Executes the commands concurrently.
pub async fn fill(handle: &GroupHandle, commands: impl Iterator<Item = Bytes>) {
    let mut in_flight = JoinSet::new();
    for command in commands {
        if in_flight.len() >= IN_FLIGHT_MAX {
            in_flight.join_next().await.expect("a write in flight").expect("a write");
        }
        let handle = handle.clone();
        in_flight.spawn(async move { execute(&handle, command).await });
    }
    while let Some(done) = in_flight.join_next().await {
        done.expect("a write");
    }
}
