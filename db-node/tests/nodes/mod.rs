//! A harness for real node processes, on free ports and real disks.
#![allow(dead_code, clippy::unwrap_used, clippy::panic, reason = "each test uses a part of it, and may fail")]

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use agora_db_client::{Customer, Database, Options, Product};
use agora_proto::database::database_client::DatabaseClient;
use agora_proto::database::{BroadcastStatus, StatusReply, StatusRequest, status_reply};
use agora_runtime::{ClusterConfig, Endpoint, FreePorts, LogStore, Role, allocator_setting};
use tempfile::TempDir;
use tonic::transport::Endpoint as Address;

pub mod accounts;
pub mod items;
pub mod limits;
pub mod links;
pub mod members;

/// The time after which a test counts as hung. Machine stalls can get a customer node excluded repeatedly,
/// for 30 s each time.
pub const TIMEOUT: Duration = Duration::from_secs(180);

pub fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// The test's random seed: printed, and replayed with `AGORA_SEED`.
pub fn seed() -> u64 {
    let seed =
        std::env::var("AGORA_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(rand::random);
    println!("AGORA_SEED={seed}");
    seed
}

/// The product WAL's backend from `AGORA_PRODUCT_LOG`: `files` or `sled`.
pub fn chosen_log() -> Option<LogStore> {
    std::env::var("AGORA_PRODUCT_LOG").ok().map(|name| clap::ValueEnum::from_str(&name, false).unwrap())
}

pub struct Nodes {
    root: TempDir,
    pub file: ClusterConfig,
    running: BTreeMap<String, Child>,
    _ports: FreePorts,
}

impl Nodes {
    pub fn new(customer: usize, product: usize) -> Nodes {
        Nodes::with(customer, product, |_| {})
    }

    pub fn with(customer: usize, product: usize, change: impl FnOnce(&mut ClusterConfig)) -> Nodes {
        let root = tempfile::tempdir().unwrap();
        let mut ports = FreePorts::claim(19).unwrap();
        let mut file = ClusterConfig::standard(root.path().join("data"), || ports.next().unwrap().into());
        file.customer.truncate(customer);
        file.product.truncate(product);
        // These tests speak to the nodes over bare channels.
        file.insecure = true;
        file.log.product = chosen_log().unwrap_or_default();
        change(&mut file);
        let nodes = Nodes { root, file, running: BTreeMap::new(), _ports: ports };
        std::fs::write(nodes.config(), nodes.file.to_toml().unwrap()).unwrap();
        nodes
    }

    pub fn config(&self) -> PathBuf {
        self.root.path().join("cluster.toml")
    }

    fn own_config(&self, name: &str) -> PathBuf {
        self.root.path().join(format!("{name}.toml"))
    }

    fn config_of(&self, name: &str) -> PathBuf {
        Some(self.own_config(name)).filter(|own| own.exists()).unwrap_or_else(|| self.config())
    }

    /// Sets a product node's WAL backend for its next start.
    pub fn set_log_store(&self, name: &str, store: LogStore) {
        let mut file = ClusterConfig::read(&self.config_of(name)).unwrap();
        file.log.product = store;
        self.set_cluster_file(name, &file);
    }

    /// Overrides a node's cluster file for its next start.
    pub fn set_cluster_file(&self, name: &str, file: &ClusterConfig) {
        std::fs::write(self.own_config(name), file.to_toml().unwrap()).unwrap();
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.root.path().join(format!("{name}.log"))
    }

    /// A node's log output, across restarts.
    pub fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.log_path(name)).unwrap_or_default()
    }

    pub fn command(&self, role: Role, name: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_db-node"));
        command.args(self.arguments(role, name)).envs(allocator_setting());
        command.stdin(Stdio::null()).env(
            "AGORA_LOG",
            "error,agora_group_sequencer=info,agora_db_node::repair=info,agora_group_raft::election=info,\
             agora_group_raft::start=info,agora_group_raft::status=info,openraft=off",
        );
        command
    }

    pub fn arguments(&self, role: Role, name: &str) -> Vec<String> {
        let config = self.config_of(name).display().to_string();
        [&role.to_string(), "--name", name, "--config", &config].map(str::to_owned).into()
    }

    pub fn start(&mut self, role: Role, name: &str) {
        let command = self.command(role, name);
        self.start_by(command, name);
    }

    /// Starts a node through a command that is, or execs, the node.
    pub fn start_by(&mut self, mut command: Command, name: &str) {
        let log: File = OpenOptions::new().create(true).append(true).open(self.log_path(name)).unwrap();
        let child = command.stderr(log).spawn().unwrap();
        assert!(self.running.insert(name.into(), child).is_none(), "{name} runs already");
    }

    pub fn start_all(&mut self) {
        for (role, name) in self.members() {
            self.start(role, &name);
        }
    }

    pub fn members(&self) -> Vec<(Role, String)> {
        let of = |role: Role, members: &[Endpoint]| {
            members.iter().map(|member| (role, member.name.clone())).collect::<Vec<_>>()
        };
        [of(Role::Customer, &self.file.customer), of(Role::Product, &self.file.product)].concat()
    }

    pub fn customers(&self) -> Vec<String> {
        self.file.customer.iter().map(|node| node.name.clone()).collect()
    }

    pub fn pid(&self, name: &str) -> u32 {
        self.running[name].id()
    }

    /// kill -9.
    pub fn kill(&mut self, name: &str) {
        self.kill_all(&[name]);
    }

    /// Kills all the nodes before waiting for any.
    pub fn kill_all(&mut self, names: &[&str]) {
        let mut dying: Vec<Child> = names.iter().map(|name| self.running.remove(*name).unwrap()).collect();
        dying.iter_mut().for_each(|child| child.kill().unwrap());
        for child in &mut dying {
            child.wait().unwrap();
        }
    }

    pub fn signal(&self, name: &str, signal: &str) {
        let pid = self.pid(name).to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
    }

    /// Deletes the data of a node, which may be running.
    pub fn delete_data(&self, name: &str) {
        let (data, until) = (self.file.data_of(name), deadline());
        while data.exists() {
            let deleted = std::fs::remove_dir_all(&data).map_err(|error| error.kind());
            // The node may make and remove files meanwhile.
            let is_disturbed = matches!(deleted, Err(ErrorKind::DirectoryNotEmpty | ErrorKind::NotFound));
            assert!(deleted.is_ok() || is_disturbed && Instant::now() < until, "{deleted:?}");
        }
    }

    /// Adds latency to a node's syncs. Needs an armed build.
    pub fn slow_down_disk(&self, name: &str, by: Duration) {
        self.inject_faults(name, &format!("sync_ms={}", by.as_millis()));
    }

    /// Replaces a node's injected faults: see `agora_sabotage`.
    pub fn inject_faults(&self, name: &str, faults: &str) {
        let directory = self.root.path().join("sabotage");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join(name), faults).unwrap();
    }

    /// Forgets a node that has exited, so that it can be started again.
    pub fn has_exited(&mut self, name: &str) -> bool {
        self.running.get_mut(name).unwrap().try_wait().unwrap().is_some()
            && self.running.remove(name).is_some()
    }

    /// Waits for a node to exit.
    pub fn ended(&mut self, name: &str) -> ExitStatus {
        let mut child = self.running.remove(name).unwrap();
        let until = deadline();
        loop {
            if let Some(status) = child.try_wait().unwrap() {
                return status;
            }
            if Instant::now() >= until {
                child.kill().unwrap();
                child.wait().unwrap();
                panic!("{name} does not exit; its log:\n{}", self.log(name));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Runs a node that is expected to exit, and returns its output.
    pub fn run(&self, role: Role, name: &str) -> Output {
        self.command(role, name).output().unwrap()
    }

    pub fn addresses(members: &[Endpoint]) -> Vec<(String, agora_net::HostPort)> {
        members.iter().map(|member| (member.name.clone(), member.address.clone())).collect()
    }

    pub fn customer(&self) -> Database<Customer> {
        Database::new(Self::addresses(&self.file.customer), Options::default(), Default::default()).patient()
    }

    pub fn product(&self) -> Database<Product> {
        Database::new(Self::addresses(&self.file.product), Options::default(), Default::default()).patient()
    }

    /// A node's status, or `None` if it is down or refuses the call. It must not be paused.
    pub async fn status(&self, name: &str, checksum: bool) -> Option<StatusReply> {
        let (role, _) = self.members().into_iter().find(|(_, member)| member == name)?;
        let address = &self.file.find(role, name).unwrap().1.address;
        let request = async {
            let endpoint = Address::from_shared(format!("http://{address}")).ok()?;
            let mut client = DatabaseClient::new(endpoint.connect().await.ok()?);
            Some(client.status(StatusRequest { checksum, checksum_at: 0 }).await.ok()?.into_inner())
        };
        tokio::time::timeout(TIMEOUT, request).await.ok()?
    }

    /// Waits for a customer node's view of its group.
    pub async fn group(&self, name: &str) -> BroadcastStatus {
        let until = deadline();
        loop {
            let status = self.status(name, false).await;
            if let Some(status_reply::Group::Broadcast(group)) = status.and_then(|status| status.group) {
                return group;
            }
            assert!(Instant::now() < until, "{name} reports no group status");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until `name` has left the roster of `seen_by`.
    pub async fn until_excluded(&self, name: &str, seen_by: &str) {
        let until = deadline();
        while self.group(seen_by).await.roster.iter().any(|member| member == name) {
            assert!(Instant::now() < until, "{name} is not excluded");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until each of these customer nodes is a sequencer and has all of them in its roster.
    pub async fn until_all_in_roster(&self, names: &[String]) {
        let until = deadline();
        for name in names {
            loop {
                let group = self.group(name).await;
                // A roster from before a restart lists the name of a node that may not even vote yet.
                if group.outside_because.is_empty() && names.iter().all(|name| group.roster.contains(name)) {
                    break;
                }
                assert!(Instant::now() < until, "{name} has an incomplete roster: {group:?}");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }

    /// Waits until all running customer nodes reach the same slot, and compares their checksums.
    pub async fn agree(&self) {
        let names: Vec<&String> = self.running.keys().filter(|name| name.starts_with("customer")).collect();
        let until = deadline();
        loop {
            let mut states = Vec::new();
            for name in &names {
                let status = self.status(name, true).await;
                states.push((name.as_str(), status.map(|status| (status.applied, status.checksum))));
            }
            let first = &states[0].1;
            if first.is_some() && states.iter().all(|(_, other)| other == first) {
                return;
            }
            for (name, one) in states.iter().filter_map(|(name, it)| Some((name, it.as_ref()?))) {
                let other = states.iter().filter_map(|(name, it)| Some((name, it.as_ref()?)));
                for (other_name, other) in other.filter(|(_, other)| other.0 == one.0) {
                    assert_eq!(one.1, other.1, "{name} and {other_name} differ at {}", one.0);
                }
            }
            assert!(Instant::now() < until, "the nodes do not converge: {states:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            // It may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            for (_, name) in self.members() {
                let log = self.log(&name);
                let last: Vec<&str> = log.lines().rev().take(12).collect();
                eprintln!("--- the end of {name}'s log");
                last.iter().rev().for_each(|line| eprintln!("{line}"));
            }
        }
    }
}
