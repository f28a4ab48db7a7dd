//! A small cluster of real processes on free ports.
//!
//! The frontends and the financial service are this crate's binaries. A database node is this test binary,
//! re-executed to run [`node`].

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use agora_db_client::{Customer, Database, Options, Product};
use agora_runtime::{Admission, ClusterConfig, Endpoint, Financial, FreePorts, LIFELINE_VARIABLE};
use tempfile::TempDir;

use crate::wait::HANG;

/// The variable with a node's arguments, one per line.
const NODE_ARGUMENTS: &str = "AGORA_TEST_NODE_ARGUMENTS";

/// More than the processes of any test cluster.
const PORTS: u16 = 32;
/// Attempts to start, in case another process takes a port.
const STARTS: usize = 5;

/// A cluster's size and settings.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub nodes: usize,
    pub frontends: usize,
    pub approval_rate: f64,
    pub admission: fn() -> Admission,
    /// The crash point listener.
    pub crash_points: Option<SocketAddr>,
    pub max_cluster_version: Option<u32>,
}

impl Shape {
    /// One node for each database, two frontends of each kind, and every payment is approved.
    pub const SMALL: Shape = Shape {
        nodes: 1,
        frontends: 2,
        approval_rate: 1.0,
        admission: Shape::patient,
        crash_points: None,
        max_cluster_version: None,
    };

    /// The databases get as long as a request may take.
    pub fn patient() -> Admission {
        Admission { answer_within_ms: 10_000, ..Admission::default() }
    }
}

/// A running cluster. Dropping it kills the processes.
pub struct Cluster {
    pub file: ClusterConfig,
    pub buyers: Vec<String>,
    pub sellers: Vec<String>,
    processes: Mutex<Vec<(String, Child)>>,
    crash_points: Option<SocketAddr>,
    directory: TempDir,
    /// Keeps the ports reserved across restarts.
    _ports: FreePorts,
}

/// Runs as a database node, if this program was started to be one.
#[test]
#[ignore = "not a test: it is how this program becomes a database node"]
fn node() {
    if let Ok(arguments) = std::env::var(NODE_ARGUMENTS) {
        let main = if arguments.starts_with("db-node") {
            agora_db_node::main
        } else {
            agora_db_node::financial::main
        };
        let ended = main(arguments.lines().map(OsString::from).collect());
        assert_eq!(format!("{ended:?}"), format!("{:?}", std::process::ExitCode::SUCCESS));
    }
}

/// Runs this test program as a store, whose own program another package builds.
fn store(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["cluster::node", "--exact", "--ignored", "--nocapture"])
        .env(NODE_ARGUMENTS, arguments.join("\n"));
    command
}

/// The cluster shared by tests that need no special settings.
pub fn shared() -> Arc<Cluster> {
    static SHARED: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
    let mut shared = SHARED.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    shared.upgrade().unwrap_or_else(|| {
        let cluster = Arc::new(Cluster::start(Shape::SMALL));
        *shared = Arc::downgrade(&cluster);
        cluster
    })
}

impl Cluster {
    /// Starts a cluster, and waits until all of it is ready.
    pub fn start(shape: Shape) -> Self {
        let mut started = Cluster::spawn(shape);
        for _ in 1..STARTS {
            if started.is_up() {
                break;
            }
            started = Cluster::spawn(shape);
        }
        for url in started.readiness() {
            started.wait_for(&url);
        }
        // A quorum is ready before every node has reported, and until then the newer calls get 503.
        let is_upgraded = |line: &str| line.starts_with("agora_cluster_version{") && !line.ends_with(" 2");
        let file = &started.file;
        for address in [
            file.customer[0].address.clone(),
            file.product[0].address.clone(),
            file.financial.members[0].address.clone(),
        ] {
            let metrics = format!("http://{address}/metrics");
            started.wait_for_body(&metrics, &|body| body.lines().any(is_upgraded));
        }
        started
    }

    fn spawn(shape: Shape) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut ports = FreePorts::claim(PORTS).unwrap();
        let mut file = cluster_file(shape, directory.path().join("data"), &mut ports);
        file.log.max_cluster_version = shape.max_cluster_version;
        std::fs::write(directory.path().join("cluster.toml"), file.to_toml().unwrap()).unwrap();
        let urls =
            |endpoints: &[Endpoint]| endpoints.iter().map(|e| format!("http://{}", e.address)).collect();
        let cluster = Cluster {
            buyers: urls(&file.buyer),
            sellers: urls(&file.seller),
            file,
            processes: Mutex::new(Vec::new()),
            crash_points: shape.crash_points,
            directory,
            _ports: ports,
        };
        for (_, name, _) in cluster.file.processes() {
            cluster.run(name);
        }
        cluster
    }

    fn readiness(&self) -> Vec<String> {
        let frontends = self.buyers.iter().chain(&self.sellers).map(|url| format!("{url}/readyz"));
        frontends.chain([format!("http://{}/readyz", self.file.financial.members[0].address)]).collect()
    }

    /// Waits for readiness. Returns false if a port was taken.
    fn is_up(&self) -> bool {
        let began = Instant::now();
        let lacks_a_port = || {
            let names = self.file.processes().map(|(_, name, _)| name);
            names.into_iter().any(|name| self.logged(name).contains("Address already in use"))
        };
        for url in self.readiness() {
            while !get(&url).is_ok_and(|(status, _)| status == 200) {
                if lacks_a_port() {
                    return false;
                }
                if began.elapsed() > HANG {
                    return true;
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        // The process that took the port may have answered the probe.
        !lacks_a_port()
    }

    /// Changes the admission settings of processes started from now on.
    pub fn set_admission(&self, admission: Admission) {
        self.rewrite(&ClusterConfig { admission, ..self.file.clone() });
    }

    /// Replaces the cluster file of processes started from now on.
    pub fn rewrite(&self, file: &ClusterConfig) {
        std::fs::write(self.directory.path().join("cluster.toml"), file.to_toml().unwrap()).unwrap();
    }

    /// Starts a process by its name.
    pub fn run(&self, name: &str) {
        self.spawn_process(name, self.command(name));
    }

    /// Starts a process with these limits on open files.
    pub fn run_with_open_files(&self, name: &str, soft: u32, hard: u32) {
        let command = self.command(name);
        let mut limited = Command::new("bash");
        limited.args(["-c", &format!("ulimit -Sn {soft} && ulimit -Hn {hard} && exec \"$0\" \"$@\"")]);
        limited.arg(command.get_program()).args(command.get_args());
        self.spawn_process(name, limited);
    }

    fn command(&self, name: &str) -> Command {
        let config = self.directory.path().join("cluster.toml").display().to_string();
        let role = self.file.processes().find(|(_, n, _)| *n == name).unwrap().0;
        match role {
            agora_runtime::Role::Customer | agora_runtime::Role::Product => {
                store(&["db-node", &role.to_string(), "--name", name, "--config", &config])
            }
            agora_runtime::Role::Buyer => program(env!("CARGO_BIN_EXE_buyer-frontend"), name, &config),
            agora_runtime::Role::Seller => program(env!("CARGO_BIN_EXE_seller-frontend"), name, &config),
            agora_runtime::Role::Financial => {
                store(&["financial-service", "--name", name, "--config", &config])
            }
        }
    }

    fn spawn_process(&self, name: &str, mut command: Command) {
        let log = std::fs::File::create(self.log(name)).unwrap();
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log).env(LIFELINE_VARIABLE, "1");
        if let Some(listener) = self.crash_points {
            command.env("AGORA_CRASH_POINTS", listener.to_string());
        }
        self.processes.lock().unwrap().push((name.to_owned(), command.spawn().unwrap()));
    }

    /// The name of a running process.
    pub fn name_of(&self, pid: u32) -> Option<String> {
        let processes = self.processes.lock().unwrap();
        processes.iter().find(|(_, child)| child.id() == pid).map(|(name, _)| name.clone())
    }

    /// A client of the customer database.
    pub fn customers(&self) -> Database<Customer> {
        Database::new(addresses(&self.file.customer), Options::default(), Default::default()).patient()
    }

    /// A client of the product database.
    pub fn products(&self) -> Database<Product> {
        Database::new(addresses(&self.file.product), Options::default(), Default::default()).patient()
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&self, name: &str) {
        let mut processes = self.processes.lock().unwrap();
        let at = processes.iter().position(|(n, _)| n == name).unwrap();
        let (_, mut child) = processes.swap_remove(at);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Sends SIGTERM.
    pub fn terminate(&self, name: &str) {
        self.signal(name, "TERM");
    }

    pub fn signal(&self, name: &str, signal: &str) {
        let id = self.processes.lock().unwrap().iter().find(|(n, _)| n == name).unwrap().1.id();
        assert!(Command::new("kill").args(["-s", signal, &id.to_string()]).status().unwrap().success());
    }

    /// Waits for a process to exit.
    pub fn ended(&self, name: &str) -> ExitStatus {
        let mut processes = self.processes.lock().unwrap();
        let at = processes.iter().position(|(n, _)| n == name).unwrap();
        processes.swap_remove(at).1.wait().unwrap()
    }

    fn log(&self, name: &str) -> PathBuf {
        self.directory.path().join(format!("{name}.log"))
    }

    /// A process's log.
    pub fn logged(&self, name: &str) -> String {
        std::fs::read_to_string(self.log(name)).unwrap()
    }

    /// Waits until a database node is ready.
    pub async fn wait_for_node(&self, name: &str) {
        let (customers, products) = (self.customers(), self.products());
        let index = |nodes: &[Endpoint]| nodes.iter().position(|node| node.name == name);
        let is_ready = async || match (index(&self.file.customer), index(&self.file.product)) {
            (Some(node), _) => customers.status(node, false).await.is_ok_and(|status| status.ready),
            (None, node) => products.status(node.unwrap(), false).await.is_ok_and(|status| status.ready),
        };
        let began = Instant::now();
        while !is_ready().await {
            assert!(began.elapsed() < HANG, "{name} is not ready\n{}", self.logged(name));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until a GET of this URL gives 200.
    pub fn wait_for(&self, url: &str) {
        self.wait_for_body(url, &|_| true);
    }

    fn wait_for_body(&self, url: &str, is_wanted: &dyn Fn(&str) -> bool) {
        let began = Instant::now();
        let mut answer = String::new();
        while began.elapsed() < HANG {
            match get(url) {
                Ok((200, body)) if is_wanted(&body) => return,
                Ok((status, body)) => answer = format!("{status} {body}"),
                Err(error) => answer = error.to_string(),
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let logs: Vec<_> =
            self.file.processes().map(|(_, name, _)| format!("== {name}\n{}", self.logged(name))).collect();
        panic!("{url} is not ready: {answer}\n{}", logs.join("\n"));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let mut processes = self.processes.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        for (_, child) in processes.iter_mut() {
            // It may be gone already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn addresses(nodes: &[Endpoint]) -> Vec<(String, agora_net::HostPort)> {
    nodes.iter().map(|node| (node.name.clone(), node.address.clone())).collect()
}

fn program(path: &str, name: &str, config: &str) -> Command {
    let mut command = Command::new(path);
    command.args(["--name", name, "--config", config]);
    command
}

/// A blocking GET, for synchronous callers.
fn get(url: &str) -> std::io::Result<(u16, String)> {
    use std::io::{Read, Write};
    let (host, path) = url.trim_start_matches("http://").split_once('/').unwrap();
    let address: SocketAddr = host.parse().unwrap();
    let mut stream = std::net::TcpStream::connect_timeout(&address, Duration::from_secs(1))?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    write!(stream, "GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.get(9..12).and_then(|digits| digits.parse().ok()).unwrap_or(0);
    Ok((status, answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default()))
}

fn cluster_file(shape: Shape, data: PathBuf, ports: &mut FreePorts) -> ClusterConfig {
    let mut endpoints = |role: &str, count: usize| -> Vec<Endpoint> {
        let endpoint = |(n, address): (_, SocketAddr)| Endpoint::new(format!("{role}-{n}"), address.into());
        (1..=count).zip(&mut *ports).map(endpoint).collect()
    };
    ClusterConfig {
        cluster: "test".into(),
        // These tests call the stores with bare clients.
        insecure: true,
        data,
        customer: endpoints("customer", shape.nodes),
        product: endpoints("product", shape.nodes),
        buyer: endpoints("buyer", shape.frontends),
        seller: endpoints("seller", shape.frontends),
        financial: Financial {
            members: vec![Endpoint::new("financial", ports.next().unwrap().into())],
            approval_rate: shape.approval_rate,
            seed: 7,
        },
        admission: (shape.admission)(),
        ..ClusterConfig::default()
    }
}
