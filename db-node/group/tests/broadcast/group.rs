//! A broadcast group within a test: real members with real disks and real connections, in one process.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use agora_broadcast::Bounds;
use agora_group::{
    Failure, GroupHandle, LinkFaults, MachineKind, MemberOptions, PeerOptions, Replication, Running, Timing,
};
use agora_runtime::FreePorts;
use agora_storage::{Directory, Identity};
use bytes::Bytes;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::relay::{Network, Relay};
use crate::support::{Counters, TIMEOUT, add, number};

/// Enough for all members and their moves.
const PORTS: u16 = 20;

pub struct Group {
    pub members: Vec<(String, SocketAddr)>,
    pub moves: BTreeMap<usize, u32>,
    /// The ids that the cluster file of members started from now on leaves out.
    pub unlisted: BTreeSet<usize>,
    pub faults: LinkFaults,
    pub bounds: Bounds,
    /// Members that start from now on connect through these relays.
    pub network: Network,
    /// The state machine of members started from now on.
    pub kind: MachineKind,
    timing: Timing,
    /// Reserves the ports of stopped and moved members too.
    ports: FreePorts,
    root: TempDir,
    nodes: Vec<Option<Node>>,
}

struct Node {
    handle: GroupHandle,
    running: Running,
    server: JoinHandle<Result<(), tonic::transport::Error>>,
    close: CancellationToken,
}

/// Retries, because closing connections of the previous instance may still hold the directory.
async fn open(path: PathBuf, identity: &Identity) -> Directory {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match Directory::open(&path, identity) {
            Ok(directory) => return directory,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Retries until the previous instance has released the address.
async fn listen(address: SocketAddr) -> TcpListener {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => assert!(Instant::now() < deadline, "can't listen: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// The old instance of a moved member. Dropping it stops it.
pub struct OldInstance(Node);

impl OldInstance {
    pub fn status(&self) -> agora_group::GroupStatus {
        self.0.handle.status()
    }
}

impl Drop for OldInstance {
    fn drop(&mut self) {
        self.0.close.cancel();
        self.0.server.abort();
    }
}

impl Group {
    pub async fn start(members: usize) -> Group {
        Group::start_with(members, LinkFaults::default(), Bounds::default()).await
    }

    pub async fn start_with(members: usize, faults: LinkFaults, bounds: Bounds) -> Group {
        Group::start_timed(members, faults, bounds, Timing::default()).await
    }

    pub async fn start_timed(members: usize, faults: LinkFaults, bounds: Bounds, timing: Timing) -> Group {
        let mut ports = FreePorts::claim(PORTS).unwrap();
        let addresses = ports.by_ref().take(members).enumerate();
        let names: Vec<(String, SocketAddr)> =
            addresses.map(|(index, address)| (format!("customer-{}", index + 1), address)).collect();
        let mut listeners = Vec::new();
        for (_, address) in &names {
            listeners.push(listen(*address).await);
        }
        let root = tempfile::tempdir().unwrap();
        let moves = BTreeMap::new();
        let (kind, nodes) = (MachineKind::of::<Counters>(), Vec::new());
        let mut group = Group {
            members: names,
            moves,
            unlisted: BTreeSet::new(),
            faults,
            bounds,
            network: Network::default(),
            kind,
            timing,
            ports,
            root,
            nodes,
        };
        for (me, listener) in listeners.into_iter().enumerate() {
            let node = group.node(me, listener, group.directory(me)).await;
            group.nodes.push(Some(node));
        }
        // Bootstrap needs all members, so a test must not stop one earlier.
        for index in 0..members {
            group.until(index, "serving", |status| status.not_ready_because.is_none()).await;
        }
        group
    }

    pub async fn start_relayed(members: usize, bounds: Bounds) -> Group {
        let mut group = Group::start_with(members, LinkFaults::default(), bounds).await;
        for from in 0..members {
            for to in (0..members).filter(|to| *to != from) {
                group.network.relays.push(Relay::start(from, to, group.members[to].1).await);
            }
            group.stop(from).await;
            group.restart(from).await;
        }
        group
    }

    fn directory(&self, me: usize) -> PathBuf {
        self.root.path().join(&self.members[me].0)
    }

    fn identity(&self, me: usize) -> Identity {
        Identity { cluster: "test".into(), node: self.members[me].0.clone(), database: "customer".into() }
    }

    async fn node(&self, me: usize, listener: TcpListener, directory: PathBuf) -> Node {
        let mut members = self.members.clone();
        for relay in self.network.relays.iter().filter(|relay| relay.from == me) {
            members[relay.to].1 = relay.address;
        }
        let listed = members.into_iter().enumerate().filter(|(id, _)| !self.unlisted.contains(id));
        let members = listed.map(|(id, (name, address))| (id, (name, address.into()))).collect();
        let options = MemberOptions {
            // A unique name, because another test's members may still be dialing these ports.
            cluster: self.root.path().display().to_string(),
            me,
            members,
            directory: open(directory, &self.identity(me)).await,
            calls_max: 10_000,
            peers: PeerOptions { timing: self.timing, ..PeerOptions::default() },
        };
        let settings = agora_group::BroadcastSettings {
            moves: self.moves.clone(),
            faults: self.faults,
            bounds: self.bounds.clone(),
        };
        let (handle, service, running) =
            Replication::Broadcast(settings).start(self.kind, options).await.unwrap();
        let mut routes = Routes::builder();
        service.add_to(&mut routes);
        let close = CancellationToken::new();
        let server = Server::builder()
            .add_routes(routes.routes())
            .serve_with_incoming_shutdown(TcpIncoming::from(listener), close.clone().cancelled_owned());
        Node { handle, running, server: tokio::spawn(server), close }
    }

    /// Starts an empty node with the next member id, and returns that.
    pub async fn start_new(&mut self) -> usize {
        let id = self.members.len();
        self.members.push((format!("customer-{}", id + 1), self.ports.next().unwrap()));
        self.nodes.push(None);
        self.restart(id).await;
        id
    }

    /// Replaces the data of these stopped members by a new group, recovered from `survivor`.
    pub async fn recover(&self, survivor: usize, ids: &[usize]) {
        let aside = self.root.path().join("survivor");
        std::fs::rename(self.directory(survivor), &aside).unwrap();
        let source = open(aside, &self.identity(survivor)).await;
        let mut directories = Vec::new();
        for id in ids {
            if *id != survivor {
                self.delete(*id);
            }
            directories.push(open(self.directory(*id), &self.identity(*id)).await);
        }
        agora_group_sequencer::recover(self.kind, &source, ids, &directories).unwrap();
    }

    /// Whether the WAL of a stopped member has a value under this key.
    pub async fn has_stored(&self, index: usize, key: &str) -> bool {
        open(self.directory(index), &self.identity(index)).await.log().meta(key).is_some()
    }

    /// Shuts a member down gracefully.
    pub async fn stop(&mut self, index: usize) {
        let Node { handle, running, server, close } = self.nodes[index].take().unwrap();
        running.stop().await;
        close.cancel();
        server.abort();
        let _ = server.await;
        drop(handle);
    }

    /// Waits for a member's fatal error.
    pub async fn failed(&self, index: usize) -> String {
        let running = &self.nodes[index].as_ref().unwrap().running;
        tokio::time::timeout(TIMEOUT, running.failed()).await.unwrap()
    }

    /// Deletes the data directory of a member that is stopped.
    pub fn delete(&self, index: usize) {
        std::fs::remove_dir_all(self.directory(index)).unwrap();
    }

    /// Gives a stopped member a new address and an empty directory. Returns the path of its old data.
    pub fn relocate(&mut self, index: usize) -> PathBuf {
        self.members[index].1 = self.ports.next().unwrap();
        *self.moves.entry(index).or_default() += 1;
        let aside = self.root.path().join(format!("left-over-{index}-{}", self.moves[&index]));
        std::fs::rename(self.directory(index), &aside).unwrap();
        aside
    }

    /// Starts a moved member's old instance beside the new one, with the old member list.
    pub async fn start_old_instance(
        &mut self,
        index: usize,
        before: &[(String, SocketAddr)],
        directory: PathBuf,
    ) -> OldInstance {
        let now = (std::mem::replace(&mut self.members, before.to_vec()), std::mem::take(&mut self.moves));
        let node = self.node(index, listen(self.members[index].1).await, directory).await;
        (self.members, self.moves) = now;
        OldInstance(node)
    }

    /// Restarts a member with an old member list.
    pub async fn restart_with_members(&mut self, index: usize, before: &[(String, SocketAddr)]) {
        let now = (std::mem::replace(&mut self.members, before.to_vec()), std::mem::take(&mut self.moves));
        self.restart(index).await;
        (self.members, self.moves) = now;
    }

    pub async fn restart(&mut self, index: usize) {
        let listener = listen(self.members[index].1).await;
        let node = self.node(index, listener, self.directory(index)).await;
        self.nodes[index] = Some(node);
    }

    pub fn handle(&self, index: usize) -> GroupHandle {
        self.nodes[index].as_ref().unwrap().handle.clone()
    }

    pub fn running(&self) -> impl Iterator<Item = usize> {
        let running = |(index, node): (usize, &Option<Node>)| node.as_ref().map(|_| index);
        self.nodes.iter().enumerate().filter_map(running).collect::<Vec<_>>().into_iter()
    }

    pub async fn add(&self, index: usize, name: &str, amount: u64) -> u64 {
        add_once(&self.handle(index), name, amount).await
    }

    pub async fn value(&self, index: usize, name: &str) -> u64 {
        value(&self.handle(index), name).await
    }

    /// Waits until a member's status satisfies `wanted`.
    pub async fn until(&self, index: usize, what: &str, wanted: impl Fn(&agora_group::GroupStatus) -> bool) {
        let handle = self.handle(index);
        let deadline = Instant::now() + TIMEOUT;
        while !wanted(&handle.status()) {
            assert!(Instant::now() < deadline, "member {index} is not {what}: {:?}", handle.status());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until the running members reach the same slot, and asserts equal checksums.
    pub async fn agree(&self) {
        let last = self.running().map(|index| self.handle(index).status().applied).max().unwrap();
        let mut sums = Vec::new();
        for index in self.running() {
            self.until(index, "as far as the others", |status| status.applied >= last).await;
            sums.push(self.handle(index).checksum().await.unwrap());
        }
        if sums.iter().any(|sum| sum.0 != sums[0].0) {
            // Another slot was applied meanwhile, such as maintenance.
            return Box::pin(self.agree()).await;
        }
        assert!(sums.iter().all(|sum| *sum == sums[0]), "states differ: {sums:?}");
    }
}

/// Adds to a counter exactly once, and returns its new value.
///
/// A member that hears no quorum for a moment releases its callers with an unknown outcome. Their requests stay in
/// flight, and are delivered before that member's later ones. So adding zero next waits for the outcome.
pub async fn add_once(handle: &GroupHandle, name: &str, mut amount: u64) -> u64 {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match handle.execute(add(name, amount)).await {
            Ok(response) => return number(&response),
            Err(Failure::OutcomeUnknown(why)) => {
                assert!(Instant::now() < deadline, "{why}");
                amount = 0;
            }
            Err(Failure::Malformed(why)) => panic!("malformed: {why}"),
            Err(failure) => assert!(Instant::now() < deadline, "{failure}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A counter's value, linearizably.
pub async fn value(handle: &GroupHandle, name: &str) -> u64 {
    number(&query(handle, Bytes::copy_from_slice(name.as_bytes())).await.unwrap())
}

/// Runs a query, and retries transient failures.
pub async fn query(handle: &GroupHandle, query: Bytes) -> Result<Bytes, Failure> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match handle.query(query.clone()).await {
            Err(failure @ (Failure::Unavailable(_) | Failure::Overloaded { .. })) => {
                assert!(Instant::now() < deadline, "{failure}");
            }
            answer => return answer,
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
