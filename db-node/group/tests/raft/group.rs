//! A Raft group within a test: real members with real disks and real connections, in one process.

use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use agora_group::{
    Action, Changed, Failure, GroupHandle, MachineKind, MemberOptions, MembershipChange, Protocol, Roster,
};
use agora_group_raft::Running;
use agora_runtime::FreePorts;
use agora_storage::{Directory, Identity, StorageError};
use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;

use crate::relay::{Network, Relay};
use crate::support::{Counters, TIMEOUT, add, number};

enum Topology {
    Direct,
    Relayed,
}

/// Enough for all members that a test adds.
const PORTS: u16 = 12;

pub struct Member {
    pub handle: GroupHandle,
    pub running: Running,
    shutdown: CancellationToken,
    server: JoinHandle<()>,
}

/// A stall of the test machine can cause an election, and so unknown outcomes, at any time. Tests therefore
/// retry commands and count the attempts.
pub struct Group {
    root: tempfile::TempDir,
    /// Reserves the ports of stopped members too.
    ports: FreePorts,
    members: Vec<(String, SocketAddr)>,
    /// Each member's cluster file.
    seen: Vec<Vec<(String, SocketAddr)>>,
    /// The state machine of members started from now on.
    pub kind: MachineKind,
    pub running: Vec<Option<Member>>,
}

fn open(path: &Path, name: &str) -> Directory {
    let identity = Identity { cluster: "test".into(), node: name.into(), database: "product".into() };
    let begun = Instant::now();
    loop {
        match Directory::open(path, &identity) {
            Ok(directory) => return directory,
            // Tasks of the killed instance still hold the directory.
            Err(StorageError::InUse { .. }) if begun.elapsed() < TIMEOUT => {
                std::thread::sleep(Duration::from_millis(1));
            }
            Err(error) => panic!("{error}"),
        }
    }
}

impl Group {
    pub async fn start(count: usize) -> Group {
        Group::start_over(count, Topology::Direct).await.0
    }

    /// A group whose members talk over links that can be cut.
    pub async fn start_relayed(count: usize) -> (Group, Network) {
        Group::start_over(count, Topology::Relayed).await
    }

    async fn start_over(count: usize, topology: Topology) -> (Group, Network) {
        // `AGORA_LOG=info` shows the logs. Another test may have installed the subscriber.
        let filter = tracing_subscriber::EnvFilter::from_env("AGORA_LOG");
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let mut ports = FreePorts::claim(PORTS).unwrap();
        let addresses = ports.by_ref().take(count).enumerate();
        let members: Vec<(String, SocketAddr)> =
            addresses.map(|(at, address)| (format!("member-{at}"), address)).collect();
        let mut listeners = Vec::new();
        for (_, address) in &members {
            listeners.push(TcpListener::bind(address).await.unwrap());
        }
        let root = tempfile::tempdir().unwrap();
        let mut seen = vec![members.clone(); count];
        let mut relays = Vec::new();
        if let Topology::Relayed = topology {
            for (from, seen) in seen.iter_mut().enumerate() {
                for to in (0..count).filter(|to| *to != from) {
                    let relay = Relay::start(from, to, members[to].1).await;
                    seen[to].1 = relay.address;
                    relays.push(relay);
                }
            }
        }
        let (kind, running) = (MachineKind::of::<Counters>(), (0..count).map(|_| None).collect());
        let mut group = Group { root, ports, members, seen, kind, running };
        for (at, listener) in listeners.into_iter().enumerate() {
            group.start_on(at, listener).await;
        }
        (group, Network { relays })
    }

    /// Starts a node that only its own cluster file lists. Returns its member id.
    pub async fn start_new(&mut self) -> usize {
        let address = self.ports.next().unwrap();
        let listener = TcpListener::bind(address).await.unwrap();
        let id = self.members.len();
        self.members.push((format!("member-{id}"), address));
        self.seen.push(self.members.clone());
        self.running.push(None);
        self.start_on(id, listener).await;
        id
    }

    pub async fn ask_to_add(&self, via: usize, id: usize) -> Changed {
        let (name, address) = self.members[id].clone();
        self.ask(via, MembershipChange { id, name, action: Action::Add(address.into()) }).await
    }

    pub async fn ask_to_remove(&self, via: usize, id: usize) -> Changed {
        let name = self.members[id].0.clone();
        self.ask(via, MembershipChange { id, name, action: Action::Remove(None) }).await
    }

    /// Requests a membership change through member `via`.
    pub async fn ask(&self, via: usize, change: MembershipChange) -> Changed {
        let roster: Roster = self.running[via].as_ref().unwrap().running.roster();
        roster.submit(change).await
    }

    pub fn address(&self, member: usize) -> SocketAddr {
        self.members[member].1
    }

    pub fn path(&self, member: usize) -> PathBuf {
        self.root.path().join(member.to_string())
    }

    pub async fn restart(&mut self, member: usize) {
        let begun = Instant::now();
        let listener = loop {
            match TcpListener::bind(self.members[member].1).await {
                Ok(listener) => break listener,
                Err(error) => assert!(begun.elapsed() < TIMEOUT, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        };
        self.start_on(member, listener).await;
    }

    async fn start_on(&mut self, member: usize, listener: TcpListener) {
        let (path, name) = (self.path(member), self.members[member].0.clone());
        let directory = tokio::task::spawn_blocking(move || open(&path, &name)).await.unwrap();
        let members = self.seen[member]
            .iter()
            .map(|(name, address)| (name.clone(), (*address).into()))
            .enumerate()
            .collect();
        // A unique name, because another test's members may still be dialing these ports.
        let cluster = self.root.path().display().to_string();
        let options = MemberOptions {
            cluster,
            me: member,
            members,
            directory,
            calls_max: 8192,
            peers: Default::default(),
        };
        let (handle, service, running) = agora_group_raft::start(self.kind, options).await.unwrap();
        let shutdown = CancellationToken::new();
        let incoming = TcpListenerStream::new(listener);
        let shut_down = shutdown.clone();
        let server = tokio::spawn(async move {
            let served = tonic::transport::Server::builder()
                .add_service(service.server())
                .serve_with_incoming(incoming);
            tokio::select! {
                served = served => served.unwrap(),
                () = shut_down.cancelled() => {},
            }
        });
        self.running[member] = Some(Member { handle, running, shutdown, server });
    }

    /// Crashes a member.
    pub async fn kill(&mut self, member: usize) {
        let Member { handle, running, shutdown, server } = self.running[member].take().unwrap();
        shutdown.cancel();
        running.abandon().await;
        drop(handle);
        server.await.unwrap();
    }

    pub async fn stop(&mut self, member: usize) {
        let Member { handle, running, shutdown, server } = self.running[member].take().unwrap();
        running.stop().await.unwrap();
        shutdown.cancel();
        drop(handle);
        server.await.unwrap();
    }

    /// Crashes a member and deletes its data.
    pub async fn lose_disk(&mut self, member: usize) {
        self.kill(member).await;
        self.delete_data(member);
    }

    /// Deletes a stopped member's data.
    pub fn delete_data(&self, member: usize) {
        std::fs::remove_dir_all(self.path(member)).unwrap();
    }

    pub fn handle(&self, member: usize) -> GroupHandle {
        self.running[member].as_ref().unwrap().handle.clone()
    }

    pub fn alive(&self) -> impl Iterator<Item = usize> {
        self.running.iter().enumerate().filter(|(_, member)| member.is_some()).map(|(at, _)| at)
    }

    /// Waits until all running members agree on a running leader.
    pub async fn leader(&self) -> usize {
        eventually("a leader", async || {
            // Heartbeats can name the leader before the first membership has arrived.
            self.alive().all(|member| self.handle(member).status().last > 0).then_some(())?;
            let mut leaders = self.alive().map(|member| leader_of(&self.handle(member)));
            let first = leaders.next()??;
            (self.running[first].is_some() && leaders.all(|leader| leader == Some(first))).then_some(first)
        })
        .await
    }

    /// Runs a query, and retries while the member is unavailable.
    pub async fn query(&self, member: usize, query: impl Into<Bytes>) -> Result<Bytes, Failure> {
        let (handle, query): (GroupHandle, Bytes) = (self.handle(member), query.into());
        eventually("an answer", async || match handle.query(query.clone()).await {
            Err(Failure::Unavailable(_)) => None,
            answer => Some(answer),
        })
        .await
    }

    pub async fn value(&self, member: usize, name: &str) -> u64 {
        number(&self.query(member, name.to_string()).await.unwrap())
    }
}

pub fn leader_of(handle: &GroupHandle) -> Option<usize> {
    match handle.status().protocol {
        Some(Protocol::Raft { leader, .. }) => leader,
        _ => None,
    }
}

pub async fn eventually<T, F: Future<Output = Option<T>>>(what: &str, mut check: impl FnMut() -> F) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = check().await {
            return found;
        }
        assert!(begun.elapsed() < TIMEOUT, "{what}: not within {TIMEOUT:?}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Increments a counter with retries. Without idempotency keys a retry may apply twice, so this returns the
/// most times that it may have been applied.
pub async fn add_one(handles: &[GroupHandle], name: &str) -> u64 {
    write(handles, add(name, 1)).await.attempts
}

pub struct Written {
    /// The counter's value in the response.
    pub value: u64,
    /// The most times that the command may have been applied.
    pub attempts: u64,
}

/// Retries a command until it is acknowledged.
pub async fn write(handles: &[GroupHandle], command: Bytes) -> Written {
    let mut attempts = 1;
    let begun = Instant::now();
    for handle in handles.iter().cycle() {
        match handle.execute(command.clone()).await {
            Ok(response) => return Written { value: number(&response), attempts },
            Err(Failure::OutcomeUnknown(_)) => attempts += 1,
            Err(Failure::Unavailable(_) | Failure::Overloaded { .. }) => {}
            Err(error) => panic!("{error}"),
        }
        assert!(begun.elapsed() < TIMEOUT);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    unreachable!()
}
